//! Starts, resizes and removes the machines that run simulated nodes.
//!
//! The machine `sim-1` runs the nodes `PROFILE-sim-1-1`, `PROFILE-sim-1-2` and so on. A zone that grows keeps
//! running, and one that shrinks restarts. A cluster that is created with simulated nodes has the pod CIDR
//! 10.160.0.0/11, for 8,192 nodes. Load balancers leave these nodes out. A node's `/metrics` has the bytes
//! that it has received from API servers.

use super::halt::STOP_TIMEOUT;
use super::{Cluster, START_TIMEOUT};
use crate::machine;
use crate::profile::{Machine, Role};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use kuberules::status::node_readiness;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use trireme_config::api;
use trireme_config::simulated_nodes::{COUNT_FILE, REQUEST_EXTENSION, SIMULATED_LABEL, node_name};
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::process::Launch;
use trireme_host::steps::Steps;

/// How much each node adds to the pause between two lists of all nodes.
const POLL_DELAY_PER_NODE: Duration = Duration::from_millis(2);
/// How long a simulator may take to accept more nodes. After that, it is restarted.
const SCALE_UP_TIMEOUT: Duration = Duration::from_secs(5);
const PARALLEL_DELETIONS: usize = 16;
const LOG: &str = "TRIREME_LOG";

/// The names of the nodes that should exist. A node whose process was just started has the time
/// of that start.
type Wanted = BTreeMap<String, Option<Timestamp>>;

/// How many nodes aren't ready at most, and why.
struct Late {
    count: usize,
    reason: String,
}

impl Cluster {
    /// Stops and forgets the simulators that have no nodes.
    pub(super) async fn retire_simulators(&mut self) -> anyhow::Result<()> {
        while let Some(last) = self.profile.simulators.last()
            && self.profile.share_of(last) == 0
        {
            self.halt_machine(last).await?;
            self.forget_machine(last)?;
            self.profile.simulators.pop();
            self.profile.save()?;
        }
        Ok(())
    }

    /// Runs the profile's simulated nodes, deletes those that it doesn't have, and waits until all are ready.
    pub(super) async fn launch_simulators(&self, steps: &Steps) -> anyhow::Result<()> {
        let mut wanted = Wanted::new();
        for simulator in &self.profile.simulators {
            let count = self.profile.share_of(simulator);
            if !self.grow_simulator(simulator, count).await? {
                self.processes.stop(&simulator.name, STOP_TIMEOUT).await?;
            }
            let since = self
                .processes
                .find(&simulator.name)
                .is_none()
                .then(Timestamp::now);
            self.start_simulator(simulator)?;
            wanted.extend((1..=count).map(|number| (node_name(&simulator.name, number), since)));
        }
        let nodes = Api::all(self.client()?);
        self.delete_others(&nodes, &wanted).await?;
        if wanted.is_empty() {
            return Ok(());
        }
        let what = format!("waiting for {} simulated nodes to be ready", wanted.len());
        steps.step(&what, self.wait_for_simulated(&nodes, &wanted)).await
    }

    /// Asks a running simulator for the nodes that it lacks, because a restart would start all its pods
    /// again. Returns whether its size is now `count`.
    async fn grow_simulator(&self, simulator: &Machine, count: u16) -> anyhow::Result<bool> {
        let file = self.count_file(simulator);
        let size = || files::read(&file).ok().and_then(|text| text.parse::<u16>().ok());
        if size().is_none_or(|size| size >= count) || self.processes.find(&simulator.name).is_none() {
            return Ok(size() == Some(count));
        }
        let request = file.with_extension(REQUEST_EXTENSION);
        files::write(&request, count.to_string().as_bytes(), files::PUBLIC)?;
        let accepted = || async { Ok(size().filter(|size| *size == count).ok_or_else(String::new)) };
        Ok(api::wait_for(SCALE_UP_TIMEOUT, accepted).await.is_ok())
    }

    /// Starts a simulator's process unless it is running.
    pub(super) fn start_simulator(&self, simulator: &Machine) -> anyhow::Result<()> {
        let profile = &self.profile;
        let count = self.profile.share_of(simulator);
        if count == 0 || self.processes.find(&simulator.name).is_some() {
            return Ok(());
        }
        let mut flags = vec![
            ("--count", count.to_string()),
            ("--prefix", simulator.name.clone()),
            ("--address", profile.address_of(simulator).to_string()),
            ("--pki", profile.pki().to_string_lossy().into_owned()),
            ("--zone", profile.zone_of(simulator)),
        ];
        flags.extend(
            profile
                .region_of(simulator)
                .map(|region| ("--region", region.to_owned())),
        );
        flags.extend(
            profile
                .all_of(Role::Server)
                .map(|server| ("--server", profile.api_of(server))),
        );
        let flags = flags
            .into_iter()
            .flat_map(|(flag, value)| [flag.to_owned(), value]);
        files::private_directory(&profile.run_directory_of(simulator))?;
        let count_file = self.count_file(simulator);
        files::remove(&count_file.with_extension(REQUEST_EXTENSION))?;
        files::write(&count_file, count.to_string().as_bytes(), files::PUBLIC)?;
        self.processes.start(&Launch {
            name: &simulator.name,
            entrance: machine::entrance(profile, simulator),
            program: &self.program,
            environment: vec![
                // The usual lines about each pod of each node would fill the disk.
                (LOG, std::env::var(LOG).unwrap_or_else(|_| "warn".to_owned())),
                (COUNT_FILE, count_file.to_string_lossy().into_owned()),
            ],
            args: std::iter::once("simulated-nodes".to_owned())
                .chain(flags)
                .collect(),
        })?;
        Ok(())
    }

    /// The file that says how many nodes a simulator's process runs.
    fn count_file(&self, simulator: &Machine) -> PathBuf {
        self.profile.run_directory_of(simulator).join("count")
    }

    /// Deletes the Nodes of this cluster's simulators that aren't wanted, and their pods.
    async fn delete_others(&self, nodes: &Api<Node>, wanted: &Wanted) -> anyhow::Result<()> {
        let listed = api::with_retries(|| async { nodes.list_metadata(&simulated()).await }).await?;
        let names = listed.items.iter().map(|node| node.name_any());
        let others =
            names.filter(|name| self.profile.names_simulated_node(name) && !wanted.contains_key(name));
        let delete = |name: String| async move {
            let params = DeleteParams::default();
            match api::with_retries(|| nodes.delete(&name, &params)).await {
                Err(error) if !api::is_status(&error, 404) => {
                    Err(error.context(format!("failed to delete node {name}")))
                }
                _ => Ok(name),
            }
        };
        // All Nodes go first, so that no replacement of a pod is scheduled to one of them.
        let deletions = stream::iter(others)
            .map(delete)
            .buffer_unordered(PARALLEL_DELETIONS);
        let deleted: Vec<String> = deletions.try_collect().await?;
        let client = self.client()?;
        let deletions = stream::iter(deleted)
            .map(|node| delete_pods(&client, node))
            .buffer_unordered(PARALLEL_DELETIONS);
        deletions.try_collect().await
    }

    async fn wait_for_simulated(&self, nodes: &Api<Node>, wanted: &Wanted) -> anyhow::Result<()> {
        let count = u32::try_from(wanted.len())?;
        wait_while_progressing(START_TIMEOUT, || async {
            for simulator in &self.profile.simulators {
                self.must_run(&simulator.name)?;
            }
            let state = match api::with_retries(|| async { nodes.list(&simulated()).await }).await {
                Ok(listed) => all_ready(listed.items, wanted, Timestamp::now()),
                Err(error) => Err(Late {
                    count: usize::MAX,
                    reason: explain(&error),
                }),
            };
            if state.is_err() {
                tokio::time::sleep(POLL_DELAY_PER_NODE * count).await;
            }
            Ok(state)
        })
        .await
        .map_err(|error| {
            let simulators = self.profile.simulators.iter();
            let ended = simulators.filter(|simulator| self.processes.find(&simulator.name).is_none());
            self.failed_wait(
                "the simulated nodes",
                &error,
                &ended.into_iter().collect::<Vec<_>>(),
            )
        })
    }
}

/// Repeats `check` until no node is late. The `time_limit` begins anew whenever fewer are late than ever
/// before.
async fn wait_while_progressing<F>(time_limit: Duration, check: impl Fn() -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<Result<(), Late>>>,
{
    let mut fewest = usize::MAX;
    while fewest > 0 {
        let before = fewest;
        fewest = api::wait_for(time_limit, || async {
            Ok(match check().await? {
                Ok(()) => Ok(0),
                Err(late) if late.count < before => Ok(late.count),
                Err(late) => Err(late.reason),
            })
        })
        .await?;
    }
    Ok(())
}

/// Deletes the pods of a removed node without a grace period, because no agent is left to end them.
/// The pod garbage collector does the same, but only after a delay.
async fn delete_pods(client: &kube::Client, node: String) -> anyhow::Result<()> {
    let all = Api::<Pod>::all(client.clone());
    let here = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let listed = api::with_retries(|| all.list(&here)).await?;
    for pod in listed.items {
        let namespace = pod.namespace().unwrap_or_default();
        let name = pod.name_any();
        let pods = Api::<Pod>::namespaced(client.clone(), &namespace);
        // The UID protects a StatefulSet's replacement, which has the same name.
        let params = DeleteParams::default()
            .grace_period(0)
            .preconditions(Preconditions {
                uid: pod.uid(),
                resource_version: None,
            });
        match api::with_retries(|| pods.delete(&name, &params)).await {
            Err(error) if !api::is_status(&error, 404) && !api::is_status(&error, 409) => {
                return Err(error.context(format!("failed to delete pod {namespace}/{name}")));
            }
            _ => {}
        }
    }
    Ok(())
}

fn simulated() -> ListParams {
    ListParams::default().labels(SIMULATED_LABEL)
}

/// Checks that each wanted node is ready. A report from before the start of the node's process doesn't count.
fn all_ready(listed: Vec<Node>, wanted: &Wanted, now: Timestamp) -> Result<(), Late> {
    let condition = |node: Node| {
        let ready = node_readiness(&node).cloned();
        Some((node.metadata.name?, ready?))
    };
    let mut conditions: BTreeMap<_, _> = listed.into_iter().filter_map(condition).collect();
    let mut late = wanted.iter().filter_map(|(name, since)| {
        let ready = conditions.remove(name);
        let reason = match ready.filter(|ready| since.is_none_or(|since| api::is_reported(ready, since, now)))
        {
            Some(ready) => api::is_true(ready).err()?,
            None => api::NotReady::Unreported,
        };
        Some((name, reason))
    });
    let Some((name, reason)) = late.next() else {
        return Ok(());
    };
    let count = late.count() + 1;
    let reason = format!("{count} nodes aren't ready, such as {name}: {reason}");
    Err(Late { count, reason })
}

#[cfg(test)]
mod tests {
    use super::{Duration, Late, wait_while_progressing};
    use parking_lot::Mutex;

    #[tokio::test]
    async fn only_a_wait_without_progress_times_out() {
        for (counts, succeeds) in [([3, 2, 1], true), ([3, 2, 2], false), ([2, 3, 1], false)] {
            let counts = Mutex::new(counts.into_iter());
            let check = || {
                let reason = String::new();
                let late = counts.lock().next().map(|count| Late { count, reason });
                std::future::ready(anyhow::Ok(late.map_or(Ok(()), Err)))
            };
            let waited = wait_while_progressing(Duration::ZERO, check).await;
            assert_eq!(waited.is_ok(), succeeds);
        }
    }
}
