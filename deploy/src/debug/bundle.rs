//! `trireme debug bundle`: an archive for a bug report.
//!
//! - Everything is filtered through the [`Mask`] before it is written to the archive.
//! - If an item can't be read, the archive contains the error instead, because the command is needed most
//!   when the cluster doesn't respond.

use super::Bundle;
use super::harmless::keep_harmless;
use super::mask::Mask;
use anyhow::Context as _;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;
use trireme_config::api::{bounded, get};
use trireme_host::files;
use trireme_host::output::explain;
use trireme_local::access;
use trireme_local::cluster::Cluster;
use trireme_machines::access::Access;
use trireme_machines::cli::{Cluster as Which, Target};

/// How much of the end of a log is searched for its last lines.
const WINDOW_BYTES: u64 = 16 << 20;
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
pub async fn write(options: &Bundle) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let name = format!("trireme-debug-{}", now.strftime("%Y%m%d-%H%M%S"));
    let path = options
        .file
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let access = access::open(&options.target);
    let secrets = match &access {
        Ok(access) => secrets(access).await,
        Err(error) => Err(anyhow::anyhow!("{error:#}")),
    };
    let mut archive = Archive::create(
        &path,
        name,
        now,
        Mask::new(secrets.as_deref().unwrap_or_default())?,
    )?;
    archive.add("about.json", &pretty(&about(now, secrets.err().as_ref())))?;
    archive.add("status.json", &status(&options.target))?;
    // Check once that the API server responds. Otherwise every list request would wait for its timeout.
    let answers = match &access {
        Ok(access) => get(&access.client, "/version").await.map(|_| access),
        Err(error) => Err(anyhow::anyhow!("{error:#}")),
    };
    match answers {
        Ok(access) => add_cluster(&mut archive, access).await?,
        Err(error) => archive.add("objects/error.txt", &format!("{error:#}\n"))?,
    }
    for (name, text) in logs(options) {
        archive.add(&format!("logs/{name}.log"), &text)?;
    }
    archive.finish()?;
    println!(
        "wrote {}. It contains no Secrets, but names, addresses and logs: look through it before you publish it",
        path.display()
    );
    Ok(())
}

/// Adds the object lists, and the readiness checks and metrics of each API server.
async fn add_cluster(archive: &mut Archive, access: &Access) -> anyhow::Result<()> {
    for (name, path) in OBJECTS {
        let text = get(&access.client, path).await.map(|text| cleaned(&text));
        archive.add(&format!("objects/{name}.json"), &or_error(text))?;
    }
    for server in access.api_servers().await.unwrap_or_default() {
        let client = access.client_of(&server)?;
        for (file, path) in [("readyz", "/readyz?verbose"), ("metrics", "/metrics")] {
            let text = get(&client, path).await;
            archive.add(&format!("servers/{server}/{file}.txt"), &or_error(text))?;
        }
    }
    Ok(())
}

fn or_error(text: anyhow::Result<String>) -> String {
    text.unwrap_or_else(|error| format!("{error:#}\n"))
}

struct Archive {
    tar: tar::Builder<GzEncoder<File>>,
    directory: String,
    time: u64,
    mask: Mask,
}

impl Archive {
    fn create(path: &Path, directory: String, now: Timestamp, mask: Mask) -> anyhow::Result<Self> {
        let file = files::create_secret(path)?;
        Ok(Self {
            tar: tar::Builder::new(GzEncoder::new(file, Compression::default())),
            directory,
            time: u64::try_from(now.as_second()).unwrap_or_default(),
            mask,
        })
    }

    fn add(&mut self, name: &str, text: &str) -> anyhow::Result<()> {
        let text = self.mask.apply(text);
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_mtime(self.time);
        header.set_size(text.len() as u64);
        let path = format!("{}/{name}", self.directory);
        self.tar
            .append_data(&mut header, path, text.as_bytes())
            .with_context(|| format!("failed to add {name} to the archive"))
    }

    fn finish(self) -> anyhow::Result<()> {
        let file = self.tar.into_inner()?.finish()?;
        file.sync_all().context("failed to write the archive")
    }
}

/// Lists all Secrets, so that their values can be masked in the archive.
async fn secrets(access: &Access) -> anyhow::Result<Vec<Secret>> {
    let secrets: Api<Secret> = Api::all(access.client.clone());
    Ok(bounded(secrets.list(&ListParams::default())).await?.items)
}

fn about(now: Timestamp, unread: Option<&anyhow::Error>) -> Value {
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
        "trireme": crate::version::VERSION,
        "time": now.to_string(),
        "kernel": read("/proc/version"),
        "system": read("/etc/os-release"),
        "memory": read("/proc/meminfo").lines().take(3).collect::<Vec<_>>(),
        "load": read("/proc/loadavg"),
        "processors": std::thread::available_parallelism().map_or(0, std::num::NonZero::get),
        "programs": PROGRAMS.iter().map(version).collect::<serde_json::Map<_, _>>(),
        // If the Secrets couldn't be read, only text that looks like a credential was masked.
        "secretsNotRead": unread.map(explain),
    })
}

/// The output of `trireme status`.
fn status(target: &Target) -> String {
    let Ok(program) = std::env::current_exe() else {
        return String::new();
    };
    let mut command = Command::new(program);
    command.args(["status", "--output", "json"]);
    command
        .args(target.cluster().flags())
        .env_remove("TRIREME_PROFILE");
    match command.output() {
        Ok(output) => format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        ),
        Err(error) => error.to_string(),
    }
}

/// Logs of the components on this machine, by name.
fn logs(options: &Bundle) -> Vec<(String, String)> {
    if let Which::Local(name) = options.target.cluster() {
        let Ok(cluster) = Cluster::open(&name) else {
            return Vec::new();
        };
        let names = cluster.components().into_iter().map(|(name, _)| name);
        return names
            .map(|name| {
                let text = tail(&cluster.processes.log(&name), options.tail);
                (name, or_error(text))
            })
            .collect();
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
        let text = output.map_or_else(
            |error| format!("journalctl: {error}\n"),
            |output| String::from_utf8_lossy(&output.stdout).into_owned(),
        );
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

fn pretty(value: &Value) -> String {
    // Serializing a `Value` can't fail.
    serde_json::to_string_pretty(value).unwrap_or_default()
}

/// Removes sensitive and unhelpful fields from a JSON list of objects.
fn cleaned(text: &str) -> String {
    match serde_json::from_str::<Value>(text) {
        Ok(mut value) => {
            keep_harmless(&mut value);
            pretty(&value)
        }
        Err(error) => format!("{error}\n"),
    }
}
