//! `trireme debug bundle`: an archive for a bug report.
//!
//! - This file collects. The [`Archive`] decides what may leave the machine.
//! - If an item can't be read, the archive contains the error instead, because the command is needed most
//!   when the cluster doesn't respond.

use super::Bundle;
use super::archive::{Archive, Content};
use super::harmless::Secrets;
use super::mask::Mask;
use super::secret_index::SecretIndex;
use crate::cluster::Cluster;
use anyhow::Context as _;
use futures::{Stream, TryStreamExt as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Command;
use trireme_host::output::explain;
use trireme_host::requests::{bounded, get, with_retries};

/// How much of the end of a log is searched for its last lines.
const WINDOW_BYTES: u64 = 16 << 20;
const OBJECTS_IN_PAGE: u32 = 250;
/// Secrets and CRDs often have hundreds of kilobytes.
const LARGE_OBJECTS_IN_PAGE: u32 = 16;
/// The programs whose versions are recorded, with the arguments that print them.
const PROGRAMS: &[(&str, &[&str])] = &[
    ("containerd", &["--version"]),
    ("runc", &["--version"]),
    // With a context that exists, Google's kubectl would wait for that cluster.
    ("kubectl", &["version", "--client", "--context=trireme:none"]),
    ("nft", &["--version"]),
    ("ip", &["-V"]),
];
/// The file name and API path of each list to include. Secrets and ConfigMaps are deliberately left out.
const OBJECTS: &[(&str, &str)] = &[
    ("nodes", "/api/v1/nodes"),
    ("namespaces", "/api/v1/namespaces"),
    ("pods", "/api/v1/pods"),
    ("events", "/api/v1/events"),
    ("services", "/api/v1/services"),
    ("persistentvolumes", "/api/v1/persistentvolumes"),
    ("persistentvolumeclaims", "/api/v1/persistentvolumeclaims"),
    ("resourcequotas", "/api/v1/resourcequotas"),
    ("endpointslices", "/apis/discovery.k8s.io/v1/endpointslices"),
    ("deployments", "/apis/apps/v1/deployments"),
    ("replicasets", "/apis/apps/v1/replicasets"),
    ("statefulsets", "/apis/apps/v1/statefulsets"),
    ("daemonsets", "/apis/apps/v1/daemonsets"),
    ("jobs", "/apis/batch/v1/jobs"),
    ("cronjobs", "/apis/batch/v1/cronjobs"),
    ("autoscalers", "/apis/autoscaling/v2/horizontalpodautoscalers"),
    ("disruptionbudgets", "/apis/policy/v1/poddisruptionbudgets"),
    ("networkpolicies", "/apis/networking.k8s.io/v1/networkpolicies"),
    ("ingresses", "/apis/networking.k8s.io/v1/ingresses"),
    ("storageclasses", "/apis/storage.k8s.io/v1/storageclasses"),
    ("leases", "/apis/coordination.k8s.io/v1/leases"),
    (
        "customresourcedefinitions",
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    ),
    ("apiservices", "/apis/apiregistration.k8s.io/v1/apiservices"),
    (
        "validatingwebhooks",
        "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    ),
    (
        "mutatingwebhooks",
        "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    ),
];

/// Writes the archive and prints its path.
pub async fn write(options: &Bundle, cluster: &dyn Cluster) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let name = format!("trireme-debug-{}", now.strftime("%Y%m%d-%H%M%S"));
    let path = options
        .file
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let client = cluster.as_administrator();
    // Check once that the API server responds. Otherwise every list request would wait for its timeout.
    let answers = match &client {
        Ok(client) => get(client, "/version").await.map(|_| client),
        Err(error) => Err(anyhow::anyhow!("{error:#}")),
    };
    let mut index = SecretIndex::new()?;
    let unread = match &answers {
        Ok(client) => index_secrets(client, &mut index)
            .await
            .err()
            .as_ref()
            .map(explain),
        Err(error) => Some(explain(error)),
    };
    let secrets = unread.as_ref().map_or(Secrets::Known, |_| Secrets::Unknown);
    let mut archive = Archive::create(&path, name, now, Mask::new(index)?, secrets)?;
    archive.add("about.json", Content::About(about(now, unread.as_deref())))?;
    archive.add(
        "status.json",
        status(cluster).map_or_else(Content::Failure, Content::Status),
    )?;
    match answers {
        Ok(client) => add_cluster(&mut archive, cluster, client).await?,
        Err(error) => archive.add("objects/error.txt", Content::Failure(error))?,
    }
    for (name, log) in logs(options, cluster) {
        archive.add(
            &format!("logs/{name}.log"),
            log.map_or_else(Content::Failure, Content::Log),
        )?;
    }
    archive.finish()?;
    if let Some(why) = unread {
        eprintln!(
            "warning: failed to read all Secrets, so the bundle leaves out labels, messages of objects and some details of logs: {why}"
        );
    }
    println!(
        "wrote {}. It contains no Secrets, but names, addresses and logs: look through it before you publish it",
        path.display()
    );
    Ok(())
}

/// Adds the object lists, and the readiness checks and metrics of each API server.
async fn add_cluster(
    archive: &mut Archive,
    cluster: &dyn Cluster,
    client: &kube::Client,
) -> anyhow::Result<()> {
    for (name, path) in OBJECTS {
        let limit = if *name == "customresourcedefinitions" {
            LARGE_OBJECTS_IN_PAGE
        } else {
            OBJECTS_IN_PAGE
        };
        archive
            .add_list(&format!("objects/{name}.json"), pages(client, path, limit))
            .await?;
    }
    for (server, client) in cluster.api_servers().await.unwrap_or_default() {
        for (file, path) in [("readyz", "/readyz?verbose"), ("metrics", "/metrics")] {
            let content = get(&client, path)
                .await
                .map_or_else(Content::Failure, Content::Figures);
            archive.add(&format!("servers/{server}/{file}.txt"), content)?;
        }
    }
    Ok(())
}

async fn index_secrets(client: &kube::Client, index: &mut SecretIndex) -> anyhow::Result<()> {
    let mut pages = pin!(pages(client, "/api/v1/secrets", LARGE_OBJECTS_IN_PAGE));
    while let Some(mut page) = pages.try_next().await? {
        // The decoder's error would quote the value.
        let secrets: Option<Vec<Secret>> = serde_json::from_value(page["items"].take()).ok();
        for secret in secrets.context("failed to decode a Secret")? {
            index.add(&secret)?;
        }
    }
    Ok(())
}

/// Reads a list page by page, until the first failure. Only a list that has begun is worth a long wait.
fn pages(client: &kube::Client, path: &str, limit: u32) -> impl Stream<Item = anyhow::Result<Value>> {
    futures::stream::try_unfold(Some(ListParams::default().limit(limit)), move |next| async move {
        let Some(params) = next else { return Ok(None) };
        let request = kube::core::Request::new(path).list(&params)?;
        let send = || client.request_text(request.clone());
        let text = match params.continue_token {
            None => bounded(send()).await?,
            Some(_) => with_retries(send).await?,
        };
        let page: Value = serde_json::from_str(&text)?;
        anyhow::ensure!(page.is_object(), "the response isn't a list");
        let token = page["metadata"]["continue"]
            .as_str()
            .filter(|token| !token.is_empty());
        let next = token.map(|token| params.continue_token(token));
        Ok(Some((page, next)))
    })
}

fn about(now: Timestamp, unread: Option<&str>) -> Value {
    let read = |path: &str| {
        std::fs::read_to_string(path)
            .unwrap_or_default()
            .trim()
            .to_owned()
    };
    let version = |(program, arguments): &(&str, &[&str])| {
        let output = Command::new(program).args(*arguments).output();
        let text = output.map_or_else(
            |error| error.to_string(),
            |output| String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        );
        ((*program).to_owned(), Value::from(text))
    };
    json!({
        "trireme": trireme_host::version::get(),
        "time": now.to_string(),
        "kernel": read("/proc/version"),
        "system": read("/etc/os-release"),
        "memory": read("/proc/meminfo").lines().take(3).collect::<Vec<_>>(),
        "load": read("/proc/loadavg"),
        "processors": std::thread::available_parallelism().map_or(0, std::num::NonZero::get),
        "programs": PROGRAMS.iter().map(version).collect::<serde_json::Map<_, _>>(),
        "secretsNotRead": unread,
    })
}

/// The output of `trireme status`.
fn status(cluster: &dyn Cluster) -> anyhow::Result<Value> {
    let program = std::env::current_exe()?;
    let mut command = Command::new(program);
    command.args(["status", "--output", "json"]);
    command
        .args(cluster.names().trireme)
        .env_remove("TRIREME_PROFILE");
    let output = command.output()?;
    serde_json::from_slice(&output.stdout)
        .with_context(|| String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

/// Logs of the components on this machine, by name.
fn logs(options: &Bundle, cluster: &dyn Cluster) -> Vec<(String, anyhow::Result<String>)> {
    if let Some(files) = cluster.log_files() {
        let read = |(name, file): (String, PathBuf)| (name, tail(&file, options.tail));
        return files.into_iter().map(read).collect();
    }
    let journal = |unit: &str| {
        let lines = options.tail.to_string();
        let arguments = [
            "--unit",
            unit,
            "--lines",
            &lines,
            "--no-pager",
            "--output",
            "short-iso",
        ];
        let output = Command::new("journalctl").args(arguments).output();
        let text = output
            .context("failed to run journalctl")
            .map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        (unit.to_owned(), text)
    };
    ["trireme-server", "trireme-agent"].map(journal).into()
}

/// The last lines of a file.
fn tail(path: &Path, lines: usize) -> anyhow::Result<String> {
    let mut file = File::open(path).with_context(|| format!("failed to open {}", path.display()))?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(WINDOW_BYTES)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let all: Vec<&str> = text.lines().collect();
    Ok(all[all.len().saturating_sub(lines)..].join("\n") + "\n")
}
