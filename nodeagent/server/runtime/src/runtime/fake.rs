//! An in-memory runtime: containers "run" until their scripted end.
//! Nothing is slow or lost unless the simulation causes it.
//!
//! The name of the image determines what a container does: `fake/exit-<code>-after-<seconds>` ends by itself,
//! all others run until they are stopped. On a simulated node, containers that are meant to complete also do
//! so, at once. The state survives the agent, as with a real runtime, if the `Arc` is kept.

use super::cri::REQUEST_TIMEOUT;
use super::{
    ContainerUsage, ExecOutput, ImageInfo, PodSummary, RegistryAuth, Result, Runtime, RuntimeError,
    RuntimeHealth, StreamOptions,
};
use async_trait::async_trait;
use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};
use nodeagent_core::{
    ContainerConfig, ContainerState, LinuxResources, NamespaceMode, ObservedContainer, ObservedSandbox,
    PodObservation, SandboxConfig, annotation,
};
use nodeagent_server_host::host::FakeHost;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use support::WallClock;
use tokio::sync::Notify;

/// The user of every image on a simulated node, so that `runAsNonRoot` holds, and of images with
/// the tag `nobody`.
const NOBODY: i64 = 65534;

/// How often, and how many times, a new sandbox looks for the node's pod CIDRs.
const RANGE_POLL_INTERVAL: Duration = Duration::from_millis(250);
const RANGE_POLLS: usize = 120;

/// How the fake runtime misbehaves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FakeBehaviour {
    /// Every call fails as if the runtime were down.
    pub down: bool,
    /// No call returns until this is unset, or until the CRI client's timeout.
    pub hung: bool,
    /// The runtime reports that it is healthy, but no sandbox or container starts.
    pub starts_fail: bool,
    /// Exec probes fail.
    pub exec_fails: bool,
    /// How long creating a sandbox and starting a container takes.
    pub latency: Duration,
    /// How long a registry takes to respond.
    pub pull: Duration,
    /// How long a container takes to stop, limited by its grace period.
    pub stop: Duration,
}

struct FakePod {
    namespace: String,
    name: String,
    observation: PodObservation,
}

#[derive(Default)]
struct State {
    behaviour: FakeBehaviour,
    next_id: u64,
    /// Counts the calls that may have changed `pods`.
    edits: u64,
    /// The offset in the pod CIDR at which the search for a free address begins.
    next_ip: u32,
    pods: BTreeMap<String, FakePod>,
    /// The scripted exit time and exit code of each container, by ID.
    ends: BTreeMap<String, (Timestamp, i32)>,
    /// The containers that will succeed as soon as they are started, by ID.
    completing: BTreeSet<String>,
    /// The most recent configuration of each container, by name.
    #[cfg(feature = "simulation")]
    configurations: BTreeMap<String, ContainerConfig>,
}

pub struct FakeRuntime {
    clock: Arc<dyn WallClock>,
    /// Returns the node's pod CIDRs, which are empty until they are known.
    pod_ranges: Box<dyn Fn() -> Vec<IpNet> + Send + Sync>,
    /// Whether the runtime must make the pods of real workloads succeed.
    runs_any_pod: bool,
    state: Mutex<State>,
    behaviour_changed: Notify,
}

#[cfg(feature = "simulation")]
impl FakeRuntime {
    /// Creates a runtime whose pods get addresses that begin with the three octets `pod_prefix`,
    /// such as `10.244.1`.
    pub fn new(clock: Arc<dyn WallClock>, pod_prefix: &str) -> Self {
        let range = format!("{pod_prefix}.0/24").parse::<IpNet>().ok();
        Self {
            clock,
            pod_ranges: Box::new(move || range.into_iter().collect::<Vec<_>>()),
            runs_any_pod: false,
            behaviour_changed: Notify::new(),
            state: Mutex::new(State::default()),
        }
    }

    /// Returns the configuration with which a container of this name was last created.
    pub fn configuration(&self, container: &str) -> Option<ContainerConfig> {
        self.state.lock().configurations.get(container).cloned()
    }

    pub fn set_behaviour(&self, behaviour: FakeBehaviour) {
        self.state.lock().behaviour = behaviour;
        self.behaviour_changed.notify_waiters();
    }

    pub fn behaviour(&self) -> FakeBehaviour {
        self.state.lock().behaviour.clone()
    }

    /// Simulates a power loss, which stops all sandboxes and containers.
    pub fn crash(&self) {
        let now = self.clock.now();
        let mut state = self.state.lock();
        for pod in state.pods.values_mut() {
            for sandbox in &mut pod.observation.sandboxes {
                sandbox.ready = false;
            }
            for container in &mut pod.observation.containers {
                end(container, now, 255);
            }
        }
        state.ends.clear();
        state.edits += 1;
    }

    /// Returns the namespace, pod name and container name of each running container.
    pub fn running(&self) -> Vec<(String, String, String)> {
        let now = self.clock.now();
        let mut state = self.state.lock();
        state.settle(now);
        let pods = state.pods.values();
        pods.flat_map(|pod| {
            let running = pod.observation.containers.iter().filter(|c| c.is_running());
            running.map(|c| (pod.namespace.clone(), pod.name.clone(), c.name.clone()))
        })
        .collect()
    }
}

impl FakeRuntime {
    /// Creates the runtime of a simulated node. Its pods get addresses from the CIDRs that the agent
    /// configures on `host`.
    pub fn for_simulated_node(clock: Arc<dyn WallClock>, host: Arc<FakeHost>) -> Self {
        Self {
            clock,
            pod_ranges: Box::new(move || host.pod_ranges()),
            runs_any_pod: true,
            behaviour_changed: Notify::new(),
            state: Mutex::new(State::default()),
        }
    }

    async fn hang(&self) {
        loop {
            let changed = self.behaviour_changed.notified();
            if !self.state.lock().behaviour.hung {
                return;
            }
            changed.await;
        }
    }

    async fn enter(&self) -> Result<parking_lot::MutexGuard<'_, State>> {
        if self.state.lock().behaviour.hung {
            let resumed = tokio::time::timeout(REQUEST_TIMEOUT, self.hang()).await;
            resumed.map_err(|_| RuntimeError::TimedOut)?;
        }
        let mut state = self.state.lock();
        if state.behaviour.down {
            return Err(RuntimeError::Unavailable("fake runtime is down".to_owned()));
        }
        state.settle(self.clock.now());
        Ok(state)
    }

    async fn edit(&self) -> Result<parking_lot::MutexGuard<'_, State>> {
        let mut state = self.enter().await?;
        state.edits += 1;
        Ok(state)
    }

    async fn delay(&self) {
        let latency = self.state.lock().behaviour.latency;
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
    }
}

impl State {
    fn check_start(&self) -> Result<()> {
        if self.behaviour.starts_fail {
            return Err(RuntimeError::Failed("failed to create shim task".to_owned()));
        }
        Ok(())
    }

    fn settle(&mut self, now: Timestamp) {
        let due: Vec<(String, (Timestamp, i32))> = self
            .ends
            .iter()
            .filter(|(_, (at, _))| *at <= now)
            .map(|(id, end)| (id.clone(), *end))
            .collect();
        for (id, (at, code)) in due {
            self.ends.remove(&id);
            if let Ok(container) = self.container(&id) {
                end(container, at, code);
            }
        }
    }

    fn container(&mut self, id: &str) -> Result<&mut ObservedContainer> {
        self.pods
            .values_mut()
            .flat_map(|p| &mut p.observation.containers)
            .find(|c| c.id == id)
            .ok_or_else(|| RuntimeError::NotFound(format!("container {id}")))
    }

    /// Returns one free address of each range. Like the `host-local` plugin, it goes round the range, and
    /// leaves out the addresses of the network, the gateway and the broadcast.
    fn addresses(&mut self, ranges: &[IpNet]) -> Option<Vec<String>> {
        let host_bits = ranges
            .iter()
            .map(|range| range.max_prefix_len() - range.prefix_len());
        let usable = (1_u32 << host_bits.min()?.min(16)).saturating_sub(3);
        (0..usable).find_map(|_| {
            let offset = self.next_ip % usable;
            self.next_ip = offset + 1;
            let address = |range: &IpNet| match range.network() {
                IpAddr::V4(first) => Ipv4Addr::from_bits(first.to_bits() + offset + 2).to_string(),
                IpAddr::V6(first) => {
                    Ipv6Addr::from_bits(first.to_bits() + u128::from(offset + 2)).to_string()
                }
            };
            let addresses: Vec<String> = ranges.iter().map(address).collect();
            let mut sandboxes = self.pods.values().flat_map(|pod| &pod.observation.sandboxes);
            let is_taken = sandboxes.any(|sandbox| sandbox.ready && sandbox.ips == addresses);
            (!is_taken).then_some(addresses)
        })
    }

    fn id(&mut self, prefix: &str) -> String {
        self.next_id += 1;
        format!("{prefix}{:08x}", self.next_id)
    }
}

fn end(container: &mut ObservedContainer, at: Timestamp, code: i32) {
    if container.state == ContainerState::Running {
        container.state = ContainerState::Exited;
        container.exit_code = code;
        container.finished_at = Some(at);
    }
}

/// Parses the exit code and run time from an image name: `fake/exit-3-after-10` exits with 3 after 10 s.
fn script(image: &str) -> Option<(i32, SignedDuration)> {
    let (_, rest) = image.split_once("exit-")?;
    let (code, seconds) = rest.split_once("-after-")?;
    let seconds = seconds.split([':', '@']).next()?;
    Some((
        code.parse().ok()?,
        SignedDuration::from_secs(seconds.parse().ok()?),
    ))
}

#[async_trait]
impl Runtime for FakeRuntime {
    async fn health(&self) -> Result<RuntimeHealth> {
        let _state = self.enter().await?;
        let network_ready = !(self.pod_ranges)().is_empty();
        let message = if network_ready {
            ""
        } else {
            "the node has no pod CIDR; the cluster's pod range may be used up"
        };
        Ok(RuntimeHealth {
            name: "fake".to_owned(),
            version: "1".to_owned(),
            network_ready,
            message: message.to_owned(),
            handlers: BTreeMap::new(),
            strict_groups: false,
        })
    }

    async fn list_pods(&self) -> Result<BTreeMap<String, PodSummary>> {
        let state = self.enter().await?;
        let summary = |pod: &FakePod| PodSummary {
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            sandboxes: pod
                .observation
                .sandboxes
                .iter()
                .map(|s| (s.id.clone(), s.ready))
                .collect(),
            containers: pod
                .observation
                .containers
                .iter()
                .map(|c| (c.id.clone(), c.state))
                .collect(),
        };
        let pods = state.pods.iter().filter(|(_, p)| !p.observation.is_empty());
        Ok(pods.map(|(uid, pod)| (uid.clone(), summary(pod))).collect())
    }

    fn revision(&self) -> Option<u64> {
        let state = self.state.lock();
        // Tests poll as with a real runtime. A scripted end comes without a call.
        (self.runs_any_pod && state.ends.is_empty()).then_some(state.edits)
    }

    async fn observe(&self, pod_uid: &str) -> Result<PodObservation> {
        let state = self.enter().await?;
        let pod = state.pods.get(pod_uid);
        Ok(pod.map(|p| p.observation.clone()).unwrap_or_default())
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String> {
        // A node that has just started gets its pods before it knows its pod CIDRs.
        for _ in (0..RANGE_POLLS).take_while(|_| (self.pod_ranges)().is_empty()) {
            tokio::time::sleep(RANGE_POLL_INTERVAL).await;
        }
        self.delay().await;
        let mut state = self.edit().await?;
        let now = self.clock.now();
        state.check_start()?;
        let id = state.id("s");
        let ips = state.addresses(&(self.pod_ranges)());
        let ips = ips.or_else(|| (config.namespaces.network == NamespaceMode::Node).then(Vec::new));
        let ips = ips.ok_or_else(|| RuntimeError::Failed("no IP addresses available".to_owned()))?;
        let pod = state.pods.entry(config.uid.clone()).or_insert_with(|| FakePod {
            namespace: config.namespace.clone(),
            name: config.name.clone(),
            observation: PodObservation::default(),
        });
        pod.observation.sandboxes.push(ObservedSandbox {
            id: id.clone(),
            attempt: config.attempt,
            ready: true,
            created_at: now,
            ips,
        });
        Ok(id)
    }

    async fn stop_sandbox(&self, id: &str) -> Result<()> {
        let mut state = self.edit().await?;
        let now = self.clock.now();
        for pod in state.pods.values_mut() {
            for sandbox in pod.observation.sandboxes.iter_mut().filter(|s| s.id == id) {
                sandbox.ready = false;
            }
            let inside = pod.observation.containers.iter_mut();
            inside
                .filter(|c| c.sandbox_id == id)
                .for_each(|c| end(c, now, 137));
        }
        Ok(())
    }

    async fn remove_sandbox(&self, id: &str) -> Result<()> {
        let mut state = self.edit().await?;
        for pod in state.pods.values_mut() {
            pod.observation.sandboxes.retain(|s| s.id != id);
            pod.observation.containers.retain(|c| c.sandbox_id != id);
        }
        state.pods.retain(|_, pod| !pod.observation.is_empty());
        Ok(())
    }

    async fn sandbox_pid(&self, id: &str) -> Result<u32> {
        Err(RuntimeError::NotFound(format!("sandbox {id} has no process")))
    }

    async fn create_container(
        &self,
        sandbox_id: &str,
        config: &ContainerConfig,
        sandbox: &SandboxConfig,
    ) -> Result<String> {
        let mut state = self.edit().await?;
        let now = self.clock.now();
        let id = state.id("c");
        let pod = state
            .pods
            .get_mut(&sandbox.uid)
            .filter(|p| {
                p.observation
                    .sandboxes
                    .iter()
                    .any(|s| s.id == sandbox_id && s.ready)
            })
            .ok_or_else(|| RuntimeError::NotFound(format!("sandbox {sandbox_id}")))?;
        let mut taken = pod.observation.containers.iter();
        if taken.any(|c| c.name == config.name && c.attempt == config.attempt) {
            let text = format!("name {}_{} is reserved", config.name, config.attempt);
            return Err(RuntimeError::Failed(text));
        }
        pod.observation.containers.push(ObservedContainer {
            id: id.clone(),
            sandbox_id: sandbox_id.to_owned(),
            name: config.name.clone(),
            attempt: config.attempt,
            state: ContainerState::Created,
            created_at: now,
            started_at: None,
            finished_at: None,
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
            image: config.image_name.clone(),
            image_id: config.image.clone(),
            user: None,
            spec_hash: config
                .annotations
                .get(annotation::HASH)
                .cloned()
                .unwrap_or_default(),
        });
        if self.runs_any_pod && config.runs_to_completion {
            state.completing.insert(id.clone());
        }
        #[cfg(feature = "simulation")]
        state.configurations.insert(config.name.clone(), config.clone());
        Ok(id)
    }

    async fn start_container(&self, id: &str) -> Result<()> {
        self.delay().await;
        let mut state = self.edit().await?;
        let now = self.clock.now();
        state.check_start()?;
        let completion = state.completing.remove(id).then_some((0, SignedDuration::ZERO));
        let container = state.container(id)?;
        container.state = ContainerState::Running;
        container.started_at = Some(now);
        if let Some((code, after)) = script(&container.image).or(completion) {
            let at = now.checked_add(after).unwrap_or(now);
            state.ends.insert(id.to_owned(), (at, code));
        }
        Ok(())
    }

    async fn stop_container(&self, id: &str, grace_seconds: i64) -> Result<()> {
        let grace = Duration::from_secs(u64::try_from(grace_seconds).unwrap_or(0));
        let stop = self.enter().await?.behaviour.stop.min(grace);
        if !stop.is_zero() {
            tokio::time::sleep(stop).await;
        }
        let mut state = self.edit().await?;
        let now = self.clock.now();
        if let Ok(container) = state.container(id) {
            end(container, now, 143);
        }
        state.ends.remove(id);
        Ok(())
    }

    async fn remove_container(&self, id: &str) -> Result<()> {
        let mut state = self.edit().await?;
        for pod in state.pods.values_mut() {
            pod.observation.containers.retain(|c| c.id != id);
        }
        state.completing.remove(id);
        Ok(())
    }

    async fn update_resources(&self, id: &str, _resources: &LinuxResources) -> Result<()> {
        self.enter().await?.container(id).map(|_| ())
    }

    async fn log_path(&self, id: &str) -> Result<String> {
        self.enter().await?.container(id)?;
        Ok(format!("/fake/{id}.log"))
    }

    async fn reopen_log(&self, _id: &str) -> Result<()> {
        Ok(())
    }

    async fn exec(&self, id: &str, command: &[String], _timeout: Duration) -> Result<ExecOutput> {
        let mut state = self.edit().await?;
        let fails = state.behaviour.exec_fails;
        let container = state.container(id)?;
        if container.state != ContainerState::Running {
            return Err(RuntimeError::Failed(format!("container {id} is not running")));
        }
        Ok(ExecOutput {
            stdout: command.join(" ").into_bytes(),
            stderr: Vec::new(),
            exit_code: i32::from(fails),
        })
    }

    async fn exec_url(&self, _id: &str, _command: &[String], _options: &StreamOptions) -> Result<String> {
        Err(RuntimeError::Failed("streaming is not simulated".to_owned()))
    }

    async fn attach_url(&self, _id: &str, _options: &StreamOptions) -> Result<String> {
        Err(RuntimeError::Failed("streaming is not simulated".to_owned()))
    }

    async fn image(&self, name: &str) -> Result<Option<ImageInfo>> {
        let _state = self.enter().await?;
        // Every image exists, unless its name contains "missing".
        if name.contains("missing") {
            return Ok(None);
        }
        Ok(Some(ImageInfo {
            id: format!("sha256:{name}"),
            tags: vec![name.to_owned()],
            uid: (self.runs_any_pod || name.ends_with(":nobody")).then_some(NOBODY),
            ..ImageInfo::default()
        }))
    }

    async fn pull_image(
        &self,
        name: &str,
        _auth: Option<RegistryAuth>,
        _sandbox: &SandboxConfig,
    ) -> Result<String> {
        let pull = self.state.lock().behaviour.pull;
        self.delay().await;
        tokio::time::sleep(pull).await;
        let _state = self.enter().await?;
        if name.contains("missing") {
            return Err(RuntimeError::NotFound(format!("{name}: not found")));
        }
        Ok(format!("sha256:{name}"))
    }

    async fn list_images(&self) -> Result<Vec<ImageInfo>> {
        self.enter().await.map(|_| Vec::new())
    }

    async fn remove_image(&self, _id: &str) -> Result<()> {
        Ok(())
    }

    async fn mount_image(&self, _id: &str, _dir: &Path) -> Result<()> {
        self.enter().await.map(drop)
    }

    async fn usage(&self) -> Result<Vec<ContainerUsage>> {
        self.enter().await.map(|_| Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::{FakeHost, FakeRuntime, Runtime as _};
    use nodeagent_core::{ContainerConfig, SandboxConfig};
    use nodeagent_server_host::host::NodeHost as _;
    use std::sync::Arc;
    use support::SystemClock;

    async fn runtime(ranges: &[&str]) -> FakeRuntime {
        let host = Arc::new(FakeHost::new(1, 1 << 30));
        let ranges: Vec<_> = ranges.iter().map(|range| range.parse().unwrap()).collect();
        host.configure_pod_network(&ranges, 1500).await.unwrap();
        FakeRuntime::for_simulated_node(Arc::new(SystemClock), host)
    }

    fn pod(uid: &str) -> SandboxConfig {
        SandboxConfig {
            uid: uid.to_owned(),
            ..SandboxConfig::default()
        }
    }

    #[tokio::test]
    async fn no_two_pods_have_one_address() {
        assert!(!runtime(&[]).await.health().await.unwrap().network_ready);
        let runtime = runtime(&["10.1.0.8/29", "fd00::/64"]).await;
        let mut ids = Vec::new();
        for uid in ["a", "b", "c", "d", "e"] {
            ids.push(runtime.run_sandbox(&pod(uid)).await.unwrap());
        }
        assert!(runtime.run_sandbox(&pod("f")).await.is_err());
        runtime.stop_sandbox(&ids[2]).await.unwrap();
        runtime.run_sandbox(&pod("f")).await.unwrap();
        let observed = runtime.observe("f").await.unwrap();
        assert_eq!(observed.sandboxes[0].ips, ["10.1.0.12", "fd00::4"]);
    }

    #[tokio::test]
    async fn the_revision_changes_with_the_pods_and_not_with_reads() {
        let runtime = runtime(&["10.1.0.0/24"]).await;
        let empty = runtime.revision();
        let sandbox = runtime.run_sandbox(&pod("a")).await.unwrap();
        let started = runtime.revision();
        runtime.health().await.unwrap();
        runtime.list_pods().await.unwrap();
        assert_eq!(runtime.revision(), started);
        runtime.stop_sandbox(&sandbox).await.unwrap();
        assert!(empty < started && started < runtime.revision());
    }

    #[tokio::test]
    async fn only_containers_that_are_meant_to_complete_end() {
        let runtime = runtime(&["10.1.0.0/24"]).await;
        let sandbox = runtime.run_sandbox(&pod("a")).await.unwrap();
        for (name, runs_to_completion) in [("init", true), ("server", false)] {
            let config = ContainerConfig {
                name: name.to_owned(),
                runs_to_completion,
                ..ContainerConfig::default()
            };
            let id = runtime
                .create_container(&sandbox, &config, &pod("a"))
                .await
                .unwrap();
            runtime.start_container(&id).await.unwrap();
        }
        let containers = runtime.observe("a").await.unwrap().containers;
        let states: Vec<_> = containers.iter().map(|c| (c.is_running(), c.exit_code)).collect();
        assert_eq!(states, [(false, 0), (true, 0)]);
    }
}
