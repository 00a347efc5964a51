//! The headings under which the help lists flags.
//!
//! They follow a flag's topic, whichever struct declares it. clap's `next_help_heading` can't do that: it
//! also applies to the flags that come after a flattened struct.

use clap::{Arg, Command};

pub(super) struct Heading {
    pub title: &'static str,
    pub commands: &'static [&'static str],
    /// Long names, in the order of the help. A final `*` matches any suffix.
    pub flags: &'static [&'static str],
}

const UP: &[&str] = &["up", "start"];
const CHAOS: &[&str] = &["chaos run", "chaos operator"];
#[rustfmt::skip]
const MACHINES: &[&str] = &[
    "init", "join", "backup restore", "kubeadm import", "doctor", "run server", "run agent", "run apiserver",
    "run controllers",
];

/// In the order of the help. Other flags come first, under "Options".
#[rustfmt::skip]
pub(super) const HEADINGS: &[Heading] = &[
    Heading { title: "Size and topology", commands: UP, flags: &[
        "nodes", "simulated-nodes", "cpus", "memory", "topology", "ha", "servers", "regions", "region-rtt",
    ] },
    Heading { title: "Networking", commands: UP, flags: &["cni", "dual-stack"] },
    Heading { title: "Add-ons and containers", commands: UP, flags: &[
        "addons", "disable", "registry-mirror", "runtime-handler",
    ] },
    Heading { title: "Fault injection", commands: UP, flags: &["store-disk", "volume-disk", "api-faults", "upstream-timings"] },
    Heading { title: "Restoring a backup", commands: UP, flags: &["restore", "key-file"] },
    Heading { title: "Compatibility with minikube", commands: UP, flags: &[
        "kubernetes-version", "container-runtime",
    ] },
    Heading { title: "Operator", commands: CHAOS, flags: &["command", "service-account", "user", "step"] },
    Heading { title: "Faults", commands: CHAOS, flags: &[
        "for", "seed", "faults", "target", "no-overlap", "scenario",
    ] },
    Heading { title: "Checks", commands: CHAOS, flags: &[
        "probe", "check", "invariant", "ignore", "settle",
    ] },
    Heading { title: "Thresholds", commands: CHAOS, flags: &["min-success", "max-*"] },
    Heading { title: "Results", commands: CHAOS, flags: &["report", "shrink", "reset"] },
    Heading { title: "Filters", commands: &["history"], flags: &[
        "namespace", "all-namespaces", "since", "until", "user", "derived", "limit",
    ] },
    Heading { title: "Cluster selection", commands: &[
        "why", "history", "undo", "release", "chaos operator", "apply", "backup schedule", "backup list", "backup verify",
    ], flags: &[
        "profile", "kubeconfig", "context", "pki",
    ] },
    Heading { title: "The original cluster", commands: &["backup restore"], flags: &["take-over", "copy", "replace"] },
    Heading { title: "S3", commands: &["backup schedule", "backup list", "backup verify", "backup restore"], flags: &["s3*"] },
    Heading { title: "Join tokens", commands: &["init"], flags: &["token", "token-hours", "no-tokens"] },
    Heading { title: "Networking", commands: MACHINES, flags: &[
        "external-address", "endpoint", "virtual-ip", "cni", "pod-cidr", "service-cidr", "service-node-port-range",
        "cluster-domain", "cluster-dns", "resolv-conf", "unreserved-ports",
    ] },
    Heading { title: "Directories", commands: MACHINES, flags: &[
        "pki", "data", "run", "server-data", "agent-data", "agent-run",
    ] },
    Heading { title: "Store", commands: MACHINES, flags: &[
        "member", "store-state", "store-only", "store-quota", "heartbeat-interval", "election-timeout",
        "lease-reads",
    ] },
    Heading { title: "External store", commands: &["init", "run server", "run apiserver"], flags: &[
        "store", "store-ca", "store-cert", "store-key", "plain-store",
    ] },
    Heading { title: "Security", commands: MACHINES, flags: &[
        "hardened", "certificate-validity", "encryption-provider-config", "tls-*", "kubelet-insecure-tls",
        "seccomp-default", "allowed-unsafe-sysctls",
    ] },
    Heading { title: "Authentication", commands: MACHINES, flags: &[
        "anonymous-auth", "authentication-*", "oidc-*", "service-account-*", "api-audiences",
    ] },
    Heading { title: "Authorization", commands: MACHINES, flags: &["authorization-*"] },
    Heading { title: "Admission", commands: MACHINES, flags: &[
        "enable-admission-plugins", "disable-admission-plugins", "admission-control-config-file",
    ] },
    Heading { title: "Audit log, history and tracing", commands: MACHINES, flags: &[
        "audit-*", "history-*", "tracing-config-file",
    ] },
    Heading { title: "Control plane", commands: MACHINES, flags: &[
        "dedicated-servers", "disable", "memory-budget", "scheduler-config", "unscheduled-pod-threshold", "api-faults",
    ] },
    Heading { title: "Node heartbeats and failures", commands: MACHINES, flags: &[
        "node-lease-duration-seconds", "node-status-update-frequency", "node-monitor-*",
        "node-startup-grace-period", "default-not-ready-toleration-seconds",
        "default-unreachable-toleration-seconds", "node-eviction-rate", "secondary-node-eviction-rate",
        "large-cluster-size-threshold", "unhealthy-zone-threshold",
    ] },
    Heading { title: "Node", commands: MACHINES, flags: &[
        "node-labels", "register-with-taints", "cloud-provider", "provider-id", "pod-manifest-path",
        "shutdown-*",
    ] },
    Heading { title: "Node resources", commands: MACHINES, flags: &[
        "max-pods", "node-cpus", "node-memory-mib", "system-reserved", "kube-reserved", "pod-max-pids",
    ] },
    Heading { title: "Node-pressure eviction", commands: MACHINES, flags: &["eviction-*", "deleted-volume-retention"] },
    Heading { title: "Container runtime", commands: MACHINES, flags: &[
        "container-runtime-endpoint", "cgroup-driver", "runtime-handler", "container-log-*",
    ] },
    Heading { title: "Images and registries", commands: MACHINES, flags: &[
        "registry-mirror", "private-registry", "image-*", "minimum-image-ttl-duration",
    ] },
];

/// Puts the flags of the command with this path, such as `chaos run`, under their headings.
pub(super) fn add(mut command: Command, path: &str) -> Command {
    for heading in HEADINGS.iter().filter(|heading| heading.commands.contains(&path)) {
        let flags = heading
            .flags
            .iter()
            .flat_map(|pattern| matching(&command, pattern));
        let ids: Vec<_> = flags.map(|flag| flag.get_id().clone()).collect();
        for (order, id) in ids.into_iter().enumerate() {
            // This moves the flag to the end, and clap orders headings by their first flags.
            command = command.mut_arg(id, |flag| flag.help_heading(heading.title).display_order(order));
        }
    }
    command
}

pub(super) fn matching<'a>(command: &'a Command, pattern: &'a str) -> impl Iterator<Item = &'a Arg> {
    command.get_arguments().filter(move |flag| {
        let name = flag.get_long().unwrap_or_default();
        pattern
            .strip_suffix('*')
            .map_or(name == pattern, |prefix| name.starts_with(prefix))
    })
}
