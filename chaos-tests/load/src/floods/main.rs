//! `cargo xtask floods`: one tenant floods a small server, while another namespace rolls out Deployments.
//!
//! Each flood has a new server in network and mount namespaces of its own. At the end the server is killed
//! and started again, while the flood goes on. Then the flood ends, and its namespace is deleted.

mod client;
mod flood;
mod server;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::{Parser, ValueEnum as _};
use client::Client;
use flood::{Kind, Responses};
use http::{Method, StatusCode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use server::Server;
use std::num::NonZeroU8;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

const GOAL: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(300);
const BETWEEN_ROLLOUTS: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// Floods a server that has 2 GiB of memory and 1 GiB of disk. Needs root.
#[derive(Parser)]
struct Options {
    /// A build of trireme.
    #[arg(long)]
    binary: PathBuf,
    /// The length of each flood.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// How many floods run at a time, each with its own server.
    #[arg(long, default_value = "1")]
    jobs: NonZeroU8,
    /// The floods to run. The default is all.
    #[arg(default_values_t = Kind::value_variants().to_vec(), value_enum)]
    kinds: Vec<Kind>,
    /// The index of the one flood to run, in the namespaces that this process already has.
    #[arg(long, hide = true)]
    inside: Option<usize>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    if let Some(&kind) = options.inside.and_then(|index| options.kinds.get(index)) {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current: maximum,
                maximum,
            },
        )?;
        let mut server = Server::create(&options.binary)?;
        let measured = measure(&mut server, kind, Duration::from_secs(options.seconds)).await;
        if measured.is_err() {
            server.print_log()?;
        }
        return measured.with_context(|| format!("the flood {kind:?} failed"));
    }
    let slots = Arc::new(Semaphore::new(options.jobs.get().into()));
    let mut floods = Vec::new();
    for (index, kind) in options.kinds.iter().enumerate() {
        let slot = Arc::clone(&slots).acquire_owned().await?;
        let mut unshare = tokio::process::Command::new("unshare");
        unshare.args(["--net", "--mount"]).arg(std::env::current_exe()?);
        unshare
            .arg(format!("--inside={index}"))
            .args(std::env::args_os().skip(1));
        let flood = tokio::spawn(async move {
            let _slot = slot;
            unshare.status().await
        });
        floods.push((kind, flood));
    }
    let mut failed = Vec::new();
    for (kind, flood) in floods {
        if !flood.await??.success() {
            failed.push(kind);
        }
    }
    ensure!(failed.is_empty(), "these floods failed: {failed:?}");
    Ok(())
}

async fn measure(server: &mut Server, kind: Kind, length: Duration) -> anyhow::Result<()> {
    let admin = &mut server.client(None)?;
    start(server).await?;
    server.start_nodes()?;
    // Each namespace has a node, because a full node is a matter for quotas and priorities.
    let (theirs, ours) = until(server, "two nodes", async || {
        let nodes = admin.get("/api/v1/nodes").await?;
        let name = |index: usize| Some(nodes["items"][index]["metadata"]["name"].as_str()?.to_owned());
        Ok(name(0).zip(name(1)))
    })
    .await?;
    let tenant = server.client(Some(editor(admin, "a").await?))?;
    let neighbour = &mut server.client(Some(editor(admin, "b").await?))?;
    until(server, "the role edit", async || {
        Ok(neighbour.get("/apis/apps/v1/namespaces/b/deployments").await.ok())
    })
    .await?;
    roll_out(server, neighbour, "before", &ours).await?;

    let responses = Responses::default();
    let flood = flood::start(kind, tenant, &theirs, &responses).await?;
    let began = Instant::now();
    let mut rollouts = Vec::new();
    let mut free = u64::MAX;
    while rollouts.is_empty() || began.elapsed() < length {
        sleep(BETWEEN_ROLLOUTS).await;
        rollouts.push(roll_out(server, neighbour, &format!("web{}", rollouts.len()), &ours).await?);
        free = free.min(server.free_disk()?);
    }
    rollouts.sort();
    let median = rollouts[rollouts.len() / 2];
    let slowest = rollouts[rollouts.len() - 1];
    println!(
        "{kind:?}: {} rollouts, median {median:.1?}, slowest {slowest:.1?}; peak {} MiB; at least {free} MiB of disk free; responses {:?}",
        rollouts.len(),
        server.peak_memory()?,
        responses.lock()
    );
    ensure!(
        had_effect(admin, kind, &responses).await?,
        "the flood had no effect"
    );
    let ready = start(server).await?;
    let after = roll_out(server, &mut neighbour.another(), "after", &ours).await?;
    println!(
        "{kind:?}: restart {ready:.1?}, then a rollout in {after:.1?}; peak {} MiB",
        server.peak_memory()?
    );

    drop(flood);
    let began = Instant::now();
    let namespace = "/api/v1/namespaces/a";
    admin.require(Method::DELETE, namespace, Bytes::new()).await?;
    until(server, "the namespace's deletion", async || {
        Ok(
            (admin.send(Method::GET, namespace, Bytes::new()).await?.0 == StatusCode::NOT_FOUND)
                .then_some(()),
        )
    })
    .await?;
    println!(
        "{kind:?}: namespace deleted in {:.1?}; peak {} MiB",
        began.elapsed(),
        server.peak_memory()?
    );
    ensure!(slowest.max(after) <= GOAL, "a rollout took more than {GOAL:?}");
    Ok(())
}

/// Whether the flood has put a load on the server. One whose requests are all wrong would always pass.
async fn had_effect(admin: &Client, kind: Kind, responses: &Responses) -> anyhow::Result<bool> {
    let code = match kind {
        Kind::Replicas => {
            let pods = admin.another().get("/api/v1/namespaces/a/pods?limit=1").await?;
            return Ok(pods["metadata"]["remainingItemCount"].as_u64() >= Some(1000));
        }
        Kind::Sessions => 101,
        Kind::Rewrites | Kind::Lists | Kind::Watches => 200,
        Kind::LargeObjects | Kind::SmallObjects | Kind::Decoded => 201,
    };
    Ok(responses.lock().get(&code).is_some_and(|count| *count >= 10))
}

async fn start(server: &mut Server) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let mut admin = server.client(None)?;
    server.start()?;
    until(server, "readiness", async || {
        Ok(admin.require(Method::GET, "/readyz", Bytes::new()).await.ok())
    })
    .await?;
    Ok(began.elapsed())
}

/// Creates a namespace, and returns a token with the role `edit` in it.
async fn editor(admin: &mut Client, namespace: &str) -> anyhow::Result<String> {
    admin
        .create("/api/v1/namespaces", json!({"metadata": {"name": namespace}}))
        .await?;
    let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
    admin
        .create(&accounts, json!({"metadata": {"name": "edit"}}))
        .await?;
    let binding = json!({"metadata": {"name": "edit"}, "roleRef": {"kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "ServiceAccount", "name": "edit", "namespace": namespace}]});
    admin
        .create(
            &format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings"),
            binding,
        )
        .await?;
    let issued = admin
        .create(
            &format!("{accounts}/edit/token"),
            json!({"spec": {"expirationSeconds": 86_400}}),
        )
        .await?;
    Ok(issued["status"]["token"]
        .as_str()
        .context("no token was issued")?
        .to_owned())
}

/// Returns how long a new Deployment takes to become available. No request of the neighbour may be refused.
async fn roll_out(
    server: &mut Server,
    neighbour: &mut Client,
    name: &str,
    node: &str,
) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let path = "/apis/apps/v1/namespaces/b/deployments";
    server.peak_memory()?;
    let created = neighbour.create(path, flood::deployment(name, 2, node)).await?;
    let path = format!(
        "{path}/{}",
        created["metadata"]["name"].as_str().context("no name")?
    );
    until(server, "a rollout", async || {
        Ok((neighbour.get(&path).await?["status"]["availableReplicas"] == 2).then_some(()))
    })
    .await?;
    let took = began.elapsed();
    neighbour.require(Method::DELETE, &path, Bytes::new()).await?;
    Ok(took)
}

async fn until<T>(
    server: &mut Server,
    what: &str,
    mut probe: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        let found = probe().await;
        // An exit explains a failed request, so it is reported first.
        server.peak_memory()?;
        if let Some(found) = found? {
            return Ok(found);
        }
        ensure!(began.elapsed() < PATIENCE, "timed out waiting for {what}");
        sleep(POLL).await;
    }
}
