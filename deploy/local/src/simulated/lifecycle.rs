//! Creates, starts, stops and deletes simulated clusters.

use super::settings::{self, Settings};
use super::{Cluster, LOGS, PKI, PROCESS, RUN, STORE, directory, lock, snapshot_store};
use crate::cli::Up;
use crate::profile::{self, Profile};
use crate::snapshot::Subject;
use crate::snapshot_store::SnapshotStore;
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, ServiceAccount};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kuberules::status::node_readiness;
use serde_json::json;
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use support::Random;
use trireme_client::leaders;
use trireme_config::{api, kubeconfig};
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::process::Launch;
use trireme_host::steps::Steps;
use trireme_machines::access::Access;
use trireme_machines::integrity;
use trireme_roles::loopback::Reservation;
use trireme_roles::simulated_cluster::{NodeSize, SimulatedCluster};

const START_TIMEOUT: Duration = Duration::from_mins(3);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// What a cluster creates in its directory, apart from its settings and snapshots.
const ENTRIES: [&str; 4] = [STORE, PKI, LOGS, RUN];

/// Creates the cluster if it doesn't exist, and starts it. A running one starts again if it gets more nodes.
pub async fn up(options: &Up) -> anyhow::Result<()> {
    let name = &options.selected.profile;
    let _guard = lock(name)?;
    let known = Cluster::find(name)?;
    let mut cluster = Cluster {
        name: name.clone(),
        directory: directory(name)?,
        settings: Settings::planned(known.as_ref().map(|known| known.settings), options)?,
    };
    crate::context::refuse_server_file(&cluster.pki())?;
    match known {
        None => cluster.claim()?,
        Some(known) if known.settings != cluster.settings => known.rest().await?,
        Some(_) => {}
    }
    cluster.launch().await
}

pub async fn stop(name: &str) -> anyhow::Result<()> {
    let _guard = lock(name)?;
    Cluster::open(name)?.rest().await?;
    println!("cluster `{name}` is stopped");
    Ok(())
}

/// Stops the cluster and removes all of its state, its snapshots and its kubeconfig context.
pub async fn delete(name: &str, is_at: crate::context::IsAt) -> anyhow::Result<()> {
    let _guard = lock(name)?;
    let cluster = Cluster::open(name)?;
    cluster.rest().await?;
    crate::context::remove(name, &cluster.api_address().to_string(), &cluster.pki(), is_at)?;
    cluster.snapshot_store().remove_all()?;
    for entry in ENTRIES {
        files::remove_tree(&cluster.directory.join(entry))?;
    }
    files::remove(&cluster.directory.join(settings::FILE))?;
    let _has_other_files = std::fs::remove_dir(&cluster.directory);
    for path in files::entries(&cluster.directory)? {
        println!("  kept {}", path.display());
    }
    println!("cluster `{name}` is deleted");
    Ok(())
}

/// Runs the cluster whose state is in `directory`, in this process.
pub fn serve(directory: &Path) -> anyhow::Result<()> {
    let name = directory.file_name().context("the directory has no name")?;
    let cluster = Cluster {
        name: name.to_string_lossy().into_owned(),
        directory: directory.to_owned(),
        settings: Settings::read(&directory.join(settings::FILE))?,
    };
    let _serving = cluster.lock_for_serving()?;
    let size = cluster.settings.node_size;
    let process = SimulatedCluster {
        pki: directory.join(PKI),
        store: directory.join(STORE),
        api_address: cluster.api_address(),
        api_faults: cluster.settings.api_faults,
        nodes: cluster.nodes(),
        node_size: NodeSize {
            cpus: size.cpus,
            memory_bytes: size.memory_mib.map(|mebibytes| i64::from(mebibytes) << 20),
        },
    };
    process.run()
}

impl Cluster {
    /// Creates the directory of a new cluster, unless its name or its files are another's.
    fn claim(&self) -> anyhow::Result<()> {
        let name = &self.name;
        ensure!(
            profile::is_hidden(name) || Profile::load(name)?.is_none(),
            "cluster `{name}` exists, with another driver; {}",
            profile::ways_out(name)
        );
        for path in ENTRIES.map(|entry| self.directory.join(entry)) {
            ensure!(
                path.symlink_metadata().is_err(),
                "{} exists, but {} is missing beside it; restore that file, or move the directory away",
                path.display(),
                settings::FILE
            );
        }
        files::private_directory(&self.directory)
    }

    /// The process has this lock while it runs. Unlike its id, the lock also shows in other PID namespaces.
    fn lock_for_serving(&self) -> anyhow::Result<File> {
        files::private_directory(&self.directory.join(RUN))?;
        let directory = File::open(self.directory.join(RUN))?;
        directory.try_lock().with_context(|| {
            format!(
                "cluster `{}` runs outside of this container; run the command there",
                self.name
            )
        })?;
        Ok(directory)
    }

    async fn stop_within(&self, time_limit: Duration) -> anyhow::Result<()> {
        if self.process().is_none() {
            self.lock_for_serving()?;
        }
        self.processes().stop(PROCESS, time_limit).await
    }

    /// Starts the process unless it runs, and waits until the cluster is ready.
    async fn launch(&mut self) -> anyhow::Result<()> {
        let steps = Steps::begin_quietly(&format!("starting simulated cluster `{}`", self.name));
        let since = self.process().is_none().then(Timestamp::now);
        let _port = since.map(|now| self.start(now)).transpose()?;
        self.write_kubeconfig()?;
        let processes = self.processes();
        let failure = || {
            format!(
                "failed to start cluster `{}`{}",
                self.name,
                processes.log_tail(PROCESS)
            )
        };
        let client = Access::remote(&self.entry().with_context(failure)?)?.client;
        let ready = api::wait_for(START_TIMEOUT, || async {
            ensure!(self.process().is_some(), "its process has ended");
            Ok(self
                .check_ready(&client, since)
                .await
                .map_err(|error| explain(&error)))
        });
        ready.await.with_context(failure)?;
        self.publish_endpoint(&client).await?;
        steps.finish(&format!(
            "cluster `{}` is ready; kubectl uses it as context `{}` of {}",
            self.name,
            profile::context(&self.name),
            kubeconfig::paths()?[0].display()
        ));
        Ok(())
    }

    /// Returns the API server's port, which must stay reserved until the server listens.
    fn start(&mut self, now: Timestamp) -> anyhow::Result<Reservation> {
        self.lock_for_serving()?;
        let port = Reservation::preferring(self.settings.port)?;
        self.settings.port = port.address.port();
        self.settings.save(&self.directory)?;
        integrity::check_before_bootstrap(&self.directory.join(PKI), &self.directory.join(STORE))?;
        self.pki().ensure(&[port.address.ip()], &Random::from_os(), now)?;
        self.processes().start(&Launch {
            name: PROCESS,
            entrance: Vec::new(),
            program: &std::env::current_exe().context("failed to find the path of the running executable")?,
            args: vec![
                "simulated-cluster".to_owned(),
                self.directory.to_string_lossy().into_owned(),
            ],
            environment: Vec::new(),
        })?;
        Ok(port)
    }

    /// Gives the Service `kubernetes` an endpoint, or `trireme why` would report it.
    /// An EndpointSlice can't have a loopback address, but it can have a name that stands for one (RFC 6761).
    async fn publish_endpoint(&self, client: &kube::Client) -> anyhow::Result<()> {
        const NAME: &str = "kubernetes-loopback";
        let slice = Patch::Apply(json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": NAME, "labels": {"kubernetes.io/service-name": "kubernetes"}},
            "addressType": "FQDN",
            "endpoints": [{"addresses": ["api.localhost"]}],
            "ports": [{"name": "https", "port": self.settings.port}],
        }));
        let slices = Api::<EndpointSlice>::namespaced(client.clone(), "default");
        let applying = PatchParams::apply("trireme").force();
        let applied = api::with_retries(|| slices.patch(NAME, &applying, &slice)).await;
        applied
            .map(drop)
            .context("failed to publish the API server's endpoint")
    }

    /// Checks that a pod could be created and run. `since` is the time at which the process was started.
    async fn check_ready(&self, client: &kube::Client, since: Option<Timestamp>) -> anyhow::Result<()> {
        api::ready(client).await?;
        let nodes = api::bounded(Api::<Node>::all(client.clone()).list(&ListParams::default())).await?;
        for name in self.nodes() {
            let node = nodes
                .iter()
                .find(|node| node.metadata.name.as_ref() == Some(&name));
            let is_ready = node.and_then(node_readiness).is_some_and(|ready| {
                ready.status == "True"
                    && since.is_none_or(|since| api::is_reported(ready, since, Timestamp::now()))
            });
            ensure!(is_ready, "node {name} isn't ready");
        }
        api::bounded(Api::<ServiceAccount>::namespaced(client.clone(), "default").get("default")).await?;
        leaders::wait(client, Duration::ZERO).await
    }
}

impl Subject for Cluster {
    fn snapshot_store(&self) -> SnapshotStore {
        snapshot_store(&self.directory)
    }

    fn is_running(&self) -> bool {
        self.process().is_some()
    }

    fn accept(&self, description: &Path) -> anyhow::Result<()> {
        Settings::read(description).map(drop)
    }

    async fn rest(&self) -> anyhow::Result<()> {
        self.stop_within(STOP_TIMEOUT).await
    }

    async fn abandon(&self) -> anyhow::Result<()> {
        self.stop_within(Duration::ZERO).await
    }

    async fn resume(&self) -> anyhow::Result<()> {
        let mut restored = Self::open(&self.name)?;
        // Clients know the latest port.
        restored.settings.port = self.settings.port;
        restored.launch().await
    }
}
