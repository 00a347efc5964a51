//! Agent flags that `init` and `join` also accept: labels, resources, runtime, registries and cloud provider.
//!
//! Unset flags aren't saved. After a rollback, the previous release would reject a key that it doesn't know.

use super::containers::Containers;
use super::eviction::Evictions;
use crate::machine::absolute;
use anyhow::{Context as _, bail, ensure};
use clap::{Args, ValueEnum};
use nodeagent_server::programs::Need;
use nodeagent_server::{
    CgroupDriver, ExternalRuntime, LinuxHost, NetworkPlugin, NodeAgentConfig, NodeResources, NodeSize,
    RuntimeHandler, SettingError, node_labels, node_taints, unsafe_sysctls,
};
use serde::{Serialize, Serializer};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

const REGISTRIES_FILE: &str = "/etc/trireme/registries.yaml";
const CONTAINERD_DROP_INS: &str = "/etc/trireme/containerd.d";
/// This directory exists if the machine was booted with systemd (see `sd_booted`).
const SYSTEMD: &str = "/run/systemd/system";

/// What a node is like, and how it runs its pods.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AgentRuntime {
    /// Labels of the node, separated by commas; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = entry(node_labels))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_labels: Vec<String>,
    /// Taints that the node gets when it first registers, separated by commas; repeatable
    #[arg(long, value_name = "KEY=VALUE:EFFECT", value_delimiter = ',', value_parser = entry(node_taints))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub register_with_taints: Vec<String>,
    /// Number of pods that the node can run [default: 110]
    #[arg(long, value_name = "PODS", value_parser = clap::value_parser!(u32).range(1..=i64::from(i32::MAX)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pods: Option<u32>,
    /// Reserved ports that Services and pods may use anyway, separated by commas; `0.0.0.0:22` is that port
    /// at all addresses
    #[arg(long, value_name = "ADDRESS:PORT", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreserved_ports: Vec<SocketAddr>,
    /// Number of CPUs that the node reports, and that its pods may use together [default: all]
    #[arg(long, value_name = "CPUS", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_cpus: Option<u32>,
    /// Memory that the node reports, and that its pods may use together [default: all]
    #[arg(long, value_name = "MEBIBYTES", value_parser = clap::value_parser!(u32).range(1..))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_memory_mib: Option<u32>,
    /// Resources reserved for the operating system, such as
    /// `cpu=200m,memory=500Mi,ephemeral-storage=1Gi,pid=1000`
    #[arg(long, value_name = "RESOURCE=QUANTITY", value_delimiter = ',', value_parser = entry(NodeResources::parse))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub system_reserved: Vec<String>,
    /// Resources reserved for Trireme and the container runtime [default: `memory=256Mi` on a server,
    /// otherwise nothing]
    #[arg(long, value_name = "RESOURCE=QUANTITY", value_delimiter = ',', value_parser = entry(NodeResources::parse))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kube_reserved: Vec<String>,
    #[command(flatten)]
    #[serde(flatten)]
    pub evictions: Evictions,
    #[command(flatten)]
    #[serde(flatten)]
    pub containers: Containers,
    /// Sysctls that pods may set besides the safe ones, such as `net.core.somaxconn,kernel.msg*`
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', value_parser = entry(unsafe_sysctls))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// CRI socket of the machine's own runtime, such as `unix:///run/containerd/containerd.sock` [default: a
    /// private containerd]
    #[arg(long, value_name = "URL", value_parser = endpoint)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_runtime_endpoint: Option<String>,
    /// The cgroup driver, unless the machine's own runtime reports its driver [default: cgroupfs]
    #[arg(long, value_name = "DRIVER", value_parser = ["cgroupfs", "systemd"])]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cgroup_driver: Option<String>,
    /// Additional handler for RuntimeClasses, such as `crun`; the program is an OCI runtime or a containerd
    /// shim; repeatable
    #[arg(long = "runtime-handler", value_name = "NAME[=PROGRAM]", value_parser = handler)]
    #[serde(rename = "runtime-handler", skip_serializing_if = "Vec::is_empty")]
    pub runtime_handlers: Vec<String>,
    /// Pull the images of a registry from a mirror; `_default` stands for all other registries; repeatable
    #[arg(long = "registry-mirror", value_name = "REGISTRY=URL")]
    #[serde(rename = "registry-mirror", skip_serializing_if = "Vec::is_empty")]
    pub registry_mirrors: Vec<String>,
    /// File with mirrors, CAs, credentials and proxies for registries [default: /etc/trireme/registries.yaml]
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub private_registry: Option<PathBuf>,
    /// Let a cloud controller manager initialise the node and write its addresses
    #[arg(long, value_enum, value_name = "PROVIDER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cloud_provider: Option<CloudProvider>,
    /// The machine's id in its cloud, for the node's `spec.providerID`
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CloudProvider {
    External,
}

impl AgentRuntime {
    /// Whether the node uses an external container runtime, so that the agent doesn't run its own containerd.
    pub fn is_external(&self) -> bool {
        self.container_runtime_endpoint.is_some()
    }

    /// Validates the flags without applying them.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::apply`].
    pub fn check(&self) -> anyhow::Result<()> {
        self.apply(&mut blank())
    }

    /// Runs those checks of [`Self::apply`] that don't depend on a machine's files, programs or size.
    pub(crate) fn check_for_any_machine(&self) -> [anyhow::Result<()>; 4] {
        let config = &mut blank();
        let containers = Containers {
            resolv_conf: None,
            image_credential_provider_config: None,
            ..self.containers.clone()
        };
        [
            node_taints(&self.register_with_taints)
                .map(drop)
                .context("--register-with-taints"),
            self.evictions.apply(config),
            containers.apply(config),
            self.apply_mirrors(config).and_then(|()| {
                config
                    .registries
                    .load(self.is_external())
                    .map(drop)
                    .context("--registry-mirror")
            }),
        ]
    }

    /// Returns `--max-pods` or its default.
    pub(crate) fn pod_limit(&self) -> u32 {
        self.max_pods.unwrap_or_else(|| blank().max_pods)
    }

    /// Returns a warning if `--max-pods` is too high for the built-in network.
    pub fn lack_of_addresses(&self) -> Option<String> {
        let mut config = blank();
        config.max_pods = self.max_pods?;
        config.lack_of_addresses()
    }

    /// Returns what a node with these flags needs programs for.
    pub fn needs(&self) -> Vec<Need> {
        let mut config = blank();
        self.locate(&mut config);
        config.needs()
    }

    /// Checks that the external container runtime responds, if one is configured. Returns its name and version.
    pub async fn reach(&self) -> anyhow::Result<Option<String>> {
        match self.external() {
            Some(runtime) => nodeagent_server::reach_runtime(&runtime).await.map(Some),
            None => Ok(None),
        }
    }

    /// Applies the flags to an agent's configuration.
    ///
    /// # Errors
    /// Fails if the flags conflict or don't fit this machine, or if the registries file is invalid.
    pub fn apply(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        for (key, value) in node_labels(&self.node_labels).context("--node-labels")? {
            let other = config.labels.insert(key.clone(), value.clone());
            ensure!(
                other.is_none_or(|other| other == value),
                "--node-labels: {key} differs from --region or --zone"
            );
        }
        config.taints = node_taints(&self.register_with_taints).context("--register-with-taints")?;
        config.max_pods = self.max_pods.unwrap_or(config.max_pods);
        config.unreserved_ports.clone_from(&self.unreserved_ports);
        config.allowed_unsafe_sysctls =
            unsafe_sysctls(&self.allowed_unsafe_sysctls).context("--allowed-unsafe-sysctls")?;
        config.provider_id.clone_from(&self.provider_id);
        config.has_cloud_provider = self.cloud_provider.is_some();
        self.apply_resources(config)?;
        self.containers.apply(config)?;
        self.apply_runtime(config)?;
        self.apply_registries(config)
    }

    /// Sets only the container runtime and the cgroup driver, which is enough to find the node's pods. Unlike
    /// [`Self::apply`], it validates nothing.
    pub fn locate(&self, config: &mut NodeAgentConfig) {
        config.external_runtime = self.external();
        config.containerd.shared_cni = Some(NetworkPlugin::default());
        config.containerd.shares_namespaces = true;
        config.containerd.drop_ins = Some(CONTAINERD_DROP_INS.into());
        let driver = self.cgroup_driver.as_deref().and_then(|name| name.parse().ok());
        config.cgroup_driver = driver.unwrap_or_default();
    }

    fn apply_resources(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        let system = NodeResources::parse(&self.system_reserved).context("--system-reserved")?;
        config.reserved = system.plus(NodeResources::parse(&self.kube_reserved).context("--kube-reserved")?);
        self.evictions.apply(config)?;
        config.size = NodeSize {
            cpus: self.node_cpus,
            memory_bytes: self.node_memory_mib.map(|mebibytes| i64::from(mebibytes) << 20),
        };
        let capacity = config.size.part_of(LinuxHost::capacity());
        if let Some(resource) = capacity.exhausted_by(config.reserved, &config.eviction) {
            bail!(
                "--system-reserved, --kube-reserved and --eviction-hard leave pods none of this machine's {resource}"
            );
        }
        Ok(())
    }

    fn apply_runtime(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        self.locate(config);
        if config.cgroup_driver == CgroupDriver::Systemd && !Path::new(SYSTEMD).is_dir() {
            bail!("--cgroup-driver=systemd: systemd doesn't run on this machine");
        }
        if self.is_external() && !self.runtime_handlers.is_empty() {
            bail!(
                "--runtime-handler applies only to the agent's own containerd; \
                 with --container-runtime-endpoint, add the handler to that runtime's configuration"
            );
        }
        config.containerd.handlers = runtime_handlers(&self.runtime_handlers)?;
        Ok(())
    }

    fn apply_mirrors(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        let sources = &mut config.registries;
        for mirror in &self.registry_mirrors {
            let parts = mirror.split_once('=');
            let (registry, url) =
                parts.with_context(|| format!("--registry-mirror {mirror}: expected REGISTRY=URL"))?;
            sources.mirrors.insert(registry.to_owned(), url.to_owned());
        }
        Ok(())
    }

    fn apply_registries(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        self.apply_mirrors(config)?;
        let sources = &mut config.registries;
        if let Some(file) = self.private_registry.as_ref().filter(|file| !file.exists()) {
            bail!("--private-registry: there is no file {}", file.display());
        }
        sources.file = Some(
            self.private_registry
                .clone()
                .unwrap_or_else(|| REGISTRIES_FILE.into()),
        );
        sources.load(self.is_external())?;
        Ok(())
    }

    fn external(&self) -> Option<ExternalRuntime> {
        let endpoint = self.container_runtime_endpoint.as_deref()?;
        Some(ExternalRuntime::new(socket(endpoint).into()))
    }
}

fn blank() -> NodeAgentConfig {
    NodeAgentConfig::new(
        "",
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        PathBuf::new(),
        PathBuf::new(),
    )
}

/// Returns a parser that validates one list entry with `parse` and keeps the entry's text.
pub(super) fn entry<T: 'static>(
    parse: fn(&[String]) -> Result<T, SettingError>,
) -> impl Fn(&str) -> Result<String, SettingError> + Clone {
    move |text| parse(&[text.to_owned()]).map(|_| text.to_owned())
}

pub(super) fn period_text<S: Serializer>(
    period: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    super::milliseconds(&period.unwrap_or_default(), serializer)
}

/// Reads the values of `--runtime-handler`.
///
/// # Errors
/// When a value is invalid, a name is repeated, or a program isn't installed.
pub fn runtime_handlers(texts: &[String]) -> anyhow::Result<Vec<RuntimeHandler>> {
    let mut handlers = Vec::new();
    let mut names = BTreeSet::new();
    for text in texts {
        let flag = || format!("--runtime-handler {text}");
        let handler: RuntimeHandler = text.parse().with_context(flag)?;
        ensure!(
            names.insert(handler.name.clone()),
            "{}: the name is taken by another handler",
            flag()
        );
        handler.check().with_context(flag)?;
        handlers.push(handler);
    }
    Ok(handlers)
}

fn handler(text: &str) -> Result<String, nodeagent_server::HandlerError> {
    text.parse::<RuntimeHandler>().map(|_| text.to_owned())
}

#[derive(Debug, thiserror::Error)]
#[error("expected a socket like unix:///run/containerd/containerd.sock")]
struct InvalidSocket;

fn endpoint(text: &str) -> Result<String, InvalidSocket> {
    if socket(text).starts_with('/') {
        return Ok(text.to_owned());
    }
    Err(InvalidSocket)
}

fn socket(endpoint: &str) -> &str {
    endpoint.strip_prefix("unix://").unwrap_or(endpoint)
}

#[cfg(test)]
mod tests {
    use crate::configuration;
    use crate::saved::agent_of;
    use nodeagent_server::{NodeAgentConfig, Signal, Thresholds};

    const AGENT: &str = "name: n\naddress: 10.0.0.2\nserver: s:1\nca: /dev/null\n";

    fn configured(more: &str) -> anyhow::Result<NodeAgentConfig> {
        let agent = agent_of(&format!("{AGENT}{more}"))?;
        let saved = agent_of(&yaml::to_string(&agent)?)?;
        assert_eq!(saved.runtime, agent.runtime);
        configuration::agent(&saved)
    }

    #[test]
    fn the_kubelets_flags_are_saved_and_reach_the_agent() {
        let text = "zone: z\nnode-labels: a=b,c=d\nregister-with-taints: [x=y:NoSchedule]\nmax-pods: 250\n\
                    system-reserved: cpu=100m,memory=1Mi\nkube-reserved: [memory=2Mi, pid=10]\neviction-hard: ''\n\
                    container-runtime-endpoint: unix:///run/x.sock\ncloud-provider: external\nprovider-id: a://b\n";
        let config = configured(text).expect("valid");
        assert_eq!(
            (config.labels.len(), config.taints.len(), config.max_pods),
            (3, 1, 250)
        );
        let reserved = config.reserved;
        assert_eq!(
            (reserved.cpu_milli, reserved.memory_bytes, reserved.pids),
            (100, 3 << 20, 10)
        );
        assert_eq!(config.eviction, Thresholds::NONE);
        assert_eq!(config.runtime_socket().to_str(), Some("/run/x.sock"));
        assert!(config.has_cloud_provider && config.provider_id.is_some());
        let unset = yaml::to_string(&super::AgentRuntime::default()).expect("text");
        assert_eq!(unset.trim(), "{}");
    }

    #[test]
    fn soft_evictions_and_sysctls_are_saved_and_reach_the_agent() {
        let text = "eviction-soft: memory.available<1Ki,pid.available<0%\n\
                    eviction-soft-grace-period: memory.available=1m30s\neviction-max-pod-grace-period: -1\n\
                    eviction-minimum-reclaim: memory.available=0Mi,nodefs.available=50%\n\
                    eviction-pressure-transition-period: 0s\nallowed-unsafe-sysctls: kernel.msg*,net/ipv4/conf/a.1/*\n";
        let config = configured(text).expect("valid");
        assert_eq!(config.eviction_soft.minimum(Signal::Memory, 9999), 1024);
        assert_eq!(config.eviction_soft_grace[&Signal::Memory].as_secs(), 90);
        assert_eq!(config.eviction_max_pod_grace_seconds, -1);
        assert_eq!(
            config.eviction_minimum_reclaim.minimum(Signal::NodeFsSpace, 10),
            5
        );
        assert!(config.eviction_pressure_transition.is_zero());
        assert_eq!(
            config.allowed_unsafe_sysctls,
            ["kernel.msg*", "net.ipv4.conf.a/1.*"]
        );
    }

    #[test]
    fn the_kubelets_zero_values_are_accepted_and_too_many_pods_cause_a_warning() {
        let text = "shutdown-grace-period: 0s\nshutdown-grace-period-critical-pods: 0s\ncloud-provider: ''\nprovider-id: ''";
        let config = configured(text).expect("valid");
        assert!(
            config.shutdown_grace.is_zero() && !config.has_cloud_provider && config.provider_id.is_none()
        );
        for (text, warns) in [
            ("max-pods: 253", false),
            ("max-pods: 254", true),
            ("max-pods: 254\ncni: none", false),
        ] {
            assert_eq!(
                configured(text).expect("valid").lack_of_addresses().is_some(),
                warns,
                "{text}"
            );
        }
    }

    #[test]
    fn unreserved_ports_are_saved_and_reach_the_agent() {
        let config = configured("unreserved-ports: 0.0.0.0:22,10.0.0.9:6443").expect("valid");
        assert_eq!(
            format!("{:?}", config.unreserved_ports),
            "[0.0.0.0:22, 10.0.0.9:6443]"
        );
    }

    #[test]
    fn a_value_that_cannot_work_is_refused_with_its_flag() {
        for (text, said) in [
            ("node-labels: a", "node-labels: `a`: expected KEY=VALUE"),
            (
                "zone: a\nnode-labels: topology.kubernetes.io/zone=b",
                "differs from",
            ),
            (
                "register-with-taints: a:NoExecute,a:NoExecute",
                "same key and effect",
            ),
            ("cpu-manager-policy: static", "doesn't pin pods"),
            ("podPidsLimit: 1", "this setting is `pod-max-pids`"),
            ("image-gc-high-threshold: 70", "(80) must be less"),
            ("container-log-max-size: 10MB", "a positive quantity"),
            ("resolv-conf: /no/such", "there is no file"),
            (
                "image-credential-provider-config: /no/such\nimage-credential-provider-bin-dir: /bin",
                "failed to read /no/such",
            ),
            ("max-pods: 0", "max-pods"),
            ("node-cpus: 0", "node-cpus"),
            (
                "node-memory-mib: 512\nkube-reserved: memory=512Mi",
                "none of this machine's memory",
            ),
            ("kube-reserved: memory=8Ei", "none of this machine's memory"),
            ("eviction-hard: memory.available=1Gi", "expected SIGNAL<QUANTITY"),
            ("eviction-soft: memory.available<1Gi", "needs an entry"),
            ("eviction-soft-grace-period: memory=1m", "must be one of"),
            ("eviction-soft-grace-period: pid.available=-1s", "negative"),
            ("allowed-unsafe-sysctls: kernel.*", "known to be namespaced"),
            ("allowed-unsafe-sysctls: net.*.a", "a sysctl's name"),
            ("container-runtime-endpoint: tcp://a:1", "expected a socket"),
            ("cgroup-driver: v2", "cgroupfs, systemd"),
            ("runtime-handler: a=/no/such", "/no/such isn't installed"),
            ("runtime-handler: [a=sh, a=sh]", "the name is taken"),
            (
                "container-runtime-endpoint: /s\nruntime-handler: sh",
                "own containerd",
            ),
            (
                "container-runtime-endpoint: /s\nregistry-mirror: a.io=http://b",
                "own containerd",
            ),
            ("private-registry: /no/such", "there is no file /no/such"),
            ("cloud-provider: aws", "external"),
        ] {
            let error = format!("{:#}", configured(text).expect_err(text));
            assert!(error.contains(said), "{text}: {error}");
        }
    }

    #[test]
    fn a_servers_node_reserves_memory_for_it_unless_told_otherwise() {
        let pki = tempfile::tempdir().expect("a directory");
        let ca = pki.path().join("ca.crt");
        let reserved = |more: &str| {
            let text = AGENT.replace("/dev/null", &ca.to_string_lossy()) + more;
            let config = configuration::agent(&agent_of(&text).expect("valid"));
            config.expect("valid").reserved.memory_bytes
        };
        std::fs::write(&ca, "").expect("a file");
        assert_eq!(reserved(""), 0);
        std::fs::write(pki.path().join("server.yaml"), "").expect("a file");
        assert_eq!(reserved(""), 256 << 20);
        assert_eq!(reserved("kube-reserved: memory=0"), 0);
    }
}
