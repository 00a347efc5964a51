//! Runs a node on this Linux machine: the agent, with its own containerd or the machine's runtime.

use crate::NodeAgent;
use crate::migrations::check_takeover;
use crate::node::SandboxReport;
use anyhow::Context as _;
use futures::future::BoxFuture;
use nodeagent_core::Registries;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::{Cgroups, LinuxHost, NodeHost as _, protect_directories};
use nodeagent_server_host::migrations::route_new_pods;
use nodeagent_server_host::tasks;
use nodeagent_server_host::{daemon, foreign_files, known_servers, programs, registries};
use nodeagent_server_network::{disabled_parts, network_policy};
use nodeagent_server_runtime::containerd::{self, Containerd, Importer, Preload};
use nodeagent_server_runtime::image_records;
use nodeagent_server_runtime::runtime::{CriRuntime, external};
use std::io;
use std::path::Path;
use std::sync::Arc;
use support::Env;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The `oom_score_adj` that the kubelet also uses.
/// It makes the kernel OOM-kill any pod before the agent or its containerd.
const OOM_SCORE_ADJUSTMENT: &str = "-999";

/// The variable that gives a node of a local cluster its data directory as the host sees it. Hard links to
/// the shared images need that path, because they can't cross the node's bind mounts.
pub const DATA_ON_HOST: &str = "TRIREME_DATA_ON_HOST";
/// The variable with [`NodeAgentConfig::own_paths`].
pub const OWN_PATHS: &str = "TRIREME_OWN_PATHS";
const LOCAL_CLUSTERS: &str = "/var/lib/trireme";
/// The directory beside the local clusters with the images that their nodes share. No cluster has this name.
pub const SHARED_IMAGES: &str = ".images";

/// Runs a node in this process's network namespace until cancelled. The future is boxed like that of
/// [`NodeAgent::run`].
///
/// # Errors
/// When [`check_takeover`] refuses the node, the registry settings are invalid,
/// containerd can't be started, or [`NodeAgent::run`] fails.
pub fn run_on_linux(
    config: NodeAgentConfig,
    env: Env,
    report: Option<SandboxReport>,
    cancel: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        // This comes first, so that a refused upgrade can be rolled back.
        check_takeover(&config).await?;
        let host = LinuxHost::new(&config, &env);
        let data_dir = config.data_dir.clone();
        live(config, env, report, cancel).await?;
        // The daemons would keep the machine from unmounting its disks.
        if host.shutdown().await.is_some() {
            daemon::stop_all(&data_dir)
                .await
                .context("failed to stop the node's daemons")?;
        }
        Ok(())
    })
}

async fn live(
    mut config: NodeAgentConfig,
    env: Env,
    report: Option<SandboxReport>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    for program in programs::missing(&config.needs()) {
        tracing::warn!(
            package = program.package,
            effect = program.loss,
            "failed to find {program}"
        );
    }
    if let Some(warning) = config.lack_of_addresses() {
        tracing::warn!("{warning}");
    }
    if !Cgroups::are_available() {
        tracing::warn!("no cgroup is delegated to this user, so the limits of pods aren't enforced");
    }
    config.own_paths = std::env::var_os(OWN_PATHS).map(Into::into);
    let is_external = config.external_runtime.is_some();
    let (current, settings) = watch::channel(config.registries.load(is_external)?);
    // The node of a local cluster leaves the host's configuration alone.
    if std::env::var_os(DATA_ON_HOST).is_none() {
        containerd::se_linux::label_paths(&config).await;
    }
    protect_directories(&config).context("failed to set the modes of the agent's directories")?;
    keep_foreign_state(&config.data_dir)?;
    std::fs::create_dir_all(&config.run_dir).context("failed to create the agent's run directory")?;
    let protected = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJUSTMENT);
    if let Err(error) = &protected {
        tracing::info!(%error, "the agent and critical pods aren't protected from the OOM killer");
    }
    let sources = config.registries.clone();
    let _reloading = AbortOnDropHandle::new(support::spawn(async move {
        tasks::supervise("registry settings", || {
            registries::reload(&sources, is_external, &current)
        })
        .await;
    }));
    if is_external {
        containerd::stop(&config.data_dir)
            .await
            .context("failed to stop the private containerd")?;
        return on_external_runtime(config, env, settings, report, cancel).await;
    }
    containerd::keep_later_program(&mut config)
        .await
        .context("failed to examine the running containerd")?;
    let snapshotter = containerd::snapshotter::choose(&config.runtime_dir());
    config.containerd.snapshotter = snapshotter.context("failed to choose containerd's snapshotter")?;
    let se_linux = containerd::se_linux::choose(&config);
    config.containerd.applies_se_linux = se_linux.context("failed to set up SELinux for containerd")?;
    let containerd = Containerd::new(&mut config, settings.clone(), protected.is_ok());
    let containerd = containerd.context("failed to configure containerd")?;
    route_new_pods(&config).context("failed to convert the CNI configuration")?;
    let mut runtime =
        CriRuntime::new(&config.runtime_socket()).with_snapshotter(config.containerd.snapshotter);
    if let Some(data) = std::env::var_os(DATA_ON_HOST) {
        let root = Path::new(&data).join(config.runtime_dir().strip_prefix(&config.data_dir)?);
        runtime = runtime.with_shared_pulls(&Path::new(LOCAL_CLUSTERS).join(SHARED_IMAGES), &root);
    }
    let ready = Arc::new(Notify::new());
    let (images, _preloading) = preload(
        &config,
        &runtime,
        Importer::Containerd(config.runtime_socket()),
        Arc::clone(&ready),
    );
    // The agent must not see a containerd that is about to be replaced, or it would report the node as unready.
    let Some(adopted) = cancel.run_until_cancelled(containerd.adopt()).await else {
        return Ok(());
    };
    let mut first = Some(adopted.context("failed to run containerd")?);
    let supervisor = AbortOnDropHandle::new(support::spawn(async move {
        let (containerd, ready) = (&containerd, &ready);
        let run = || {
            let first = first.take();
            async move {
                let adopted = match first {
                    Some(adopted) => adopted,
                    None => containerd.adopt().await?,
                };
                containerd.supervise(adopted, || ready.notify_one()).await
            }
        };
        tasks::supervise("runtime supervisor", run).await
    }));
    let agent = agent(config, env, runtime, settings, report).with_preload(images);
    tokio::select! {
        biased;
        ended = supervisor => {
            let Err(error) = ended.context("the task that supervises containerd failed")?;
            Err(error).context("failed to run containerd")
        }
        result = agent.run(cancel) => result,
    }
}

/// The agent rebuilds these files if it can't use them.
fn keep_foreign_state(data_dir: &Path) -> io::Result<()> {
    foreign_files::keep_state(&image_records::file(data_dir))?;
    foreign_files::keep_state(&disabled_parts::file(data_dir))?;
    foreign_files::keep_state(&known_servers::file(data_dir))?;
    foreign_files::keep_state(&known_servers::replaced_stores(data_dir))?;
    foreign_files::keep_state(&network_policy::scopes::file(data_dir))
}

async fn on_external_runtime(
    mut config: NodeAgentConfig,
    env: Env,
    settings: watch::Receiver<Registries>,
    report: Option<SandboxReport>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let runtime = CriRuntime::shared(&config.runtime_socket(), &config.node_name);
    let adopting = external::adopt(&runtime, &mut config);
    let Some(name) = cancel.run_until_cancelled(adopting).await else {
        return Ok(());
    };
    route_new_pods(&config).context("failed to convert the CNI configuration")?;
    let Some(importer) = Importer::for_runtime(&name, config.runtime_socket()) else {
        tracing::info!(
            "{name} must pull all images: the agent can import images only into containerd and CRI-O"
        );
        return agent(config, env, runtime, settings, report).run(cancel).await;
    };
    let ready = Arc::new(Notify::new());
    ready.notify_one();
    let (images, _preloading) = preload(&config, &runtime, importer, ready);
    agent(config, env, runtime, settings, report)
        .with_preload(images)
        .run(cancel)
        .await
}

fn agent(
    config: NodeAgentConfig,
    env: Env,
    runtime: CriRuntime,
    settings: watch::Receiver<Registries>,
    report: Option<SandboxReport>,
) -> NodeAgent {
    let host = Arc::new(LinuxHost::new(&config, &env));
    NodeAgent::new(config, env, Arc::new(runtime), host)
        .with_machine_network()
        .with_registries(settings)
        .with_sandbox_report(report)
}

/// Spawns a task that imports images once the runtime is `ready`.
/// Dropping the returned handle aborts the task.
fn preload(
    config: &NodeAgentConfig,
    runtime: &CriRuntime,
    importer: Importer,
    ready: Arc<Notify>,
) -> (watch::Receiver<Preload>, AbortOnDropHandle<()>) {
    let (progress, images) = watch::channel(Preload::Nothing);
    let config = config.clone();
    let runtime = runtime.clone();
    let task = support::spawn(async move {
        ready.notified().await;
        tasks::supervise("image import", || {
            containerd::preload(&config, &runtime, &importer, &progress)
        })
        .await;
    });
    (images, AbortOnDropHandle::new(task))
}
