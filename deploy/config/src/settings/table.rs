//! The row of each setting.
//!
//! A setting has exactly one, with its scope, its range, and what restores and twins do with it. So no command has a
//! list of its own that could miss a new setting.

use super::Mutability::{self, ByCommand, Fixed, Free, Growing, Guarded, Kept, Merged};
use super::Range::{
    self, Address, Any, Folder, Host, Https, Log, Number, OffOr, OneOf, Reservation, Size, Threshold, Time,
    TrustedFolder, Usually,
};
use super::Restored::{self, Anew, Backup, Dropped, Machine};
use super::Scope::{self, Both, Directory, Nodes, Own, Servers};
use super::Twin::{self, LeftOut, Replaced, Same};
use super::{Section, Setting};
use crate::machine::Part;

const LISTED: &[Section] = &[Section::Machines];
const SERVER: &[Section] = &[Section::Servers];
const MEMBER: &[Section] = &[Section::Servers, Section::Machines];
const NODE: &[Section] = &[Section::Nodes, Section::Machines];

const NAME: &str = "a machine keeps its name until `trireme leave`";
const MOVE: &str = "stop the machine, move the directory and edit its configuration";
const STORE: &str = "edit server.yaml if the same store has other addresses";
const RUNTIME: &str = "its pods would stay in the former runtime; run `trireme leave` first";
const NETWORK: &str = "all machines of a cluster share it, and it is chosen when the cluster is created";

/// At most other paths, the machines of a local cluster would share the host's file.
const AUDIT_LOG: &str = "/var/lib/trireme-server/audit.log";
const REVIEW: Range = OneOf(&["v1", "v1beta1"]);
const CACHE: Range = Usually(&Time("0s", "24h"));

/// All settings. The columns are key, scope, mutability, successor, copy, twin and range.
#[rustfmt::skip]
pub const TABLE: &[Setting] = &[
    // A machine and its store member
    row("config", Own(&[]), ByCommand, Anew, Anew, Twin::Anew, Any),
    row("name", Own(&[]), Fixed(NAME), Anew, Anew, Twin::Anew, Any),
    row("address", Own(LISTED), Free, Anew, Anew, Twin::Anew, Any),
    row("external-address", Own(LISTED), Free, Machine, Dropped, LeftOut, Address),
    row("listen", Own(&[]), Free, Backup, Backup, Same, Any),
    row("region", Own(NODE), Free, Machine, Machine, Same, Any),
    row("zone", Own(NODE), Free, Machine, Machine, Same, Any),
    row("no-node", Own(LISTED), ByCommand, Anew, Anew, Twin::Anew, Any),
    row("pki", Own(LISTED), ByCommand, Anew, Anew, Twin::Anew, Any),
    row("data", Own(&[]), Fixed(MOVE), Anew, Anew, Twin::Anew, Any),
    row("run", Own(&[]), Fixed(MOVE), Anew, Anew, Twin::Anew, Any),
    row("server-data", Directory(Part::Server, "data"), Fixed(MOVE), Anew, Anew, Twin::Anew, Any),
    row("agent-data", Directory(Part::Agent, "data"), Fixed(MOVE), Anew, Anew, Twin::Anew, Any),
    row("agent-run", Directory(Part::Agent, "run"), Fixed(MOVE), Anew, Anew, Twin::Anew, Any),
    row("server", Own(&[]), Free, Anew, Anew, Twin::Anew, Any),
    row("ca", Own(&[]), Free, Anew, Anew, Twin::Anew, Any),
    row("token-file", Own(&[]), Free, Anew, Anew, Twin::Anew, Any),
    row("member", Own(&[]), Free, Anew, Anew, Twin::Anew, Any),
    row("store-state", Own(&[]), Free, Anew, Anew, Twin::Anew, Any),
    row("store-only", Own(&[]), Free, Anew, Anew, Twin::Anew, Any),
    row("store", Own(SERVER), Fixed(STORE), Anew, Anew, LeftOut, Any),
    row("store-ca", Own(SERVER), ByCommand, Anew, Anew, LeftOut, Any),
    row("store-cert", Own(SERVER), ByCommand, Anew, Anew, LeftOut, Any),
    row("store-key", Own(SERVER), ByCommand, Anew, Anew, LeftOut, Any),
    row("heartbeat-interval", Own(MEMBER), Free, Backup, Backup, Same, Usually(&Number(10.0, 5e3))),
    row("election-timeout", Own(MEMBER), Free, Backup, Backup, Same, Usually(&Number(100.0, 5e4))),
    row("lease-reads", Own(MEMBER), Free, Backup, Backup, Same, Any),
    row("history-directory", Own(SERVER), Free, Machine, Machine, LeftOut, Usually(&Folder)),
    row("memory-budget", Own(SERVER), Free, Machine, Machine, Same, Usually(&Size("128Mi", "64Ti"))),
    row("provider-id", Own(LISTED), Free, Machine, Dropped, LeftOut, Any),
    row("container-runtime-endpoint", Own(NODE), Fixed(RUNTIME), Machine, Machine, LeftOut, Any),

    // The cluster's addresses
    row("endpoint", Servers, Growing, Backup, Dropped, LeftOut, Host),
    row("virtual-ip", Servers, Guarded, Backup, Dropped, LeftOut, Address),
    row("service-cidr", Servers, Fixed(NETWORK), Backup, Backup, LeftOut, Any),
    row("pod-cidr", Servers, Fixed(NETWORK), Backup, Backup, LeftOut, Any),
    row("cni", Servers, Fixed(NETWORK), Backup, Backup, LeftOut, Any),
    row("cluster-domain", Servers, Fixed(NETWORK), Backup, Backup, LeftOut, Any),
    row("service-node-port-range", Servers, Free, Backup, Backup, Same, Any),

    // Lost nodes
    row("default-not-ready-toleration-seconds", Servers, Free, Backup, Backup, Same,
        Usually(&Number(1.0, 86_400.0))),
    row("default-unreachable-toleration-seconds", Servers, Free, Backup, Backup, Same,
        Usually(&Number(1.0, 86_400.0))),
    row("node-monitor-period", Servers, Free, Backup, Backup, Same, Usually(&Time("100ms", "1m"))),
    row("node-monitor-grace-period", Servers, Free, Backup, Backup, Same, Usually(&Time("4s", "1h"))),
    row("node-startup-grace-period", Servers, Free, Backup, Backup, Same, Usually(&Time("10s", "1h"))),
    row("node-eviction-rate", Servers, Free, Backup, Backup, Same, Usually(&Number(0.0, 100.0))),
    row("secondary-node-eviction-rate", Servers, Free, Backup, Backup, Same, Usually(&Number(0.0, 100.0))),
    row("large-cluster-size-threshold", Servers, Free, Backup, Backup, Same, Any),
    row("unhealthy-zone-threshold", Servers, Free, Backup, Backup, Same, Usually(&Number(0.1, 1.0))),
    row("node-lease-duration-seconds", Nodes, Free, Backup, Backup, Same, Usually(&Number(4.0, 600.0))),
    row("node-status-update-frequency", Nodes, Free, Backup, Backup, Same, Usually(&Time("1s", "5m"))),

    // The control plane
    row("disable", Servers, Kept, Backup, Backup, Same, Any),
    row("dedicated-servers", Servers, Free, Backup, Dropped, Same, Any),
    row("api-faults", Servers, Free, Backup, Backup, Same, Any),
    row("scheduler-config", Servers, Guarded, Backup, Backup, Same, Any),
    row("unscheduled-pod-threshold", Servers, Free, Backup, Backup, Same, Usually(&Number(10.0, 1e9))),
    row("store-quota", Servers, Guarded, Backup, Backup, Same, Usually(&Size("128Mi", "64Ti"))),
    row("history-retention", Servers, Guarded, Backup, Backup, Same, Usually(&OffOr(&Time("5m", "3650d")))),
    row("history-max-size", Servers, Guarded, Backup, Backup, Same, Usually(&OffOr(&Size("10M", "1Ti")))),
    row("tracing-config-file", Servers, Free, Backup, Dropped, LeftOut, Any),

    // Protection
    row("hardened", Both, Guarded, Backup, Backup, Same, Any),
    row("certificate-validity", Servers, Free, Backup, Backup, Same, Usually(&Time("24h", "36500d"))),
    row("tls-min-version", Servers, Guarded, Backup, Backup, Same, Any),
    row("tls-cipher-suites", Servers, Free, Backup, Backup, Same, Any),
    row("kubelet-insecure-tls", Servers, Free, Backup, Backup, Same, Any),
    row("encryption-provider-config", Servers, Guarded, Backup, Backup, Same, Any),
    row("enable-admission-plugins", Servers, Guarded, Backup, Backup, Same, Any),
    row("admission-control-config-file", Servers, Guarded, Backup, Backup, Same, Any),
    row("disable-admission-plugins", Servers, Free, Backup, Backup, Same, Any),
    row("audit-policy-file", Servers, Guarded, Backup, Backup, Same, Any),
    row("audit-log-path", Servers, Guarded, Backup, Backup, Replaced(AUDIT_LOG), Usually(&Log)),
    row("audit-log-maxage", Servers, Free, Backup, Backup, Same, Any),
    row("audit-log-maxbackup", Servers, Free, Backup, Backup, Same, Any),
    row("audit-log-maxsize", Servers, Free, Backup, Backup, Same, Usually(&Number(0.0, 1e5))),

    // Authentication and authorization. A copy keeps its webhooks, because they protect the original's data.
    row("service-account-issuer", Servers, Guarded, Backup, Dropped, Same, Any),
    row("service-account-jwks-uri", Servers, Guarded, Backup, Dropped, Same, Any),
    row("api-audiences", Servers, Guarded, Backup, Backup, Same, Any),
    row("anonymous-auth", Servers, Guarded, Backup, Backup, Same, Any),
    row("oidc-issuer-url", Servers, Guarded, Backup, Backup, Same, Usually(&Https)),
    row("oidc-client-id", Servers, Guarded, Backup, Backup, Same, Any),
    row("oidc-ca-file", Servers, Guarded, Backup, Backup, Same, Any),
    row("oidc-username-claim", Servers, Guarded, Backup, Backup, Same, Any),
    row("oidc-username-prefix", Servers, Guarded, Backup, Backup, Same, Any),
    row("oidc-groups-claim", Servers, Guarded, Backup, Backup, Same, Any),
    row("oidc-groups-prefix", Servers, Guarded, Backup, Backup, Same, Any),
    row("oidc-required-claim", Servers, Guarded, Backup, Backup, Same, Any),
    row("authentication-config", Servers, Guarded, Backup, Backup, Same, Any),
    row("authentication-token-webhook-config-file", Servers, Guarded, Backup, Backup, Same, Any),
    row("authentication-token-webhook-version", Servers, Free, Backup, Backup, Same, REVIEW),
    row("authentication-token-webhook-cache-ttl", Servers, Free, Backup, Backup, Same, CACHE),
    row("authorization-mode", Servers, Guarded, Backup, Backup, Same, Any),
    row("authorization-config", Servers, Guarded, Backup, Backup, Same, Any),
    row("authorization-webhook-config-file", Servers, Guarded, Backup, Backup, Same, Any),
    row("authorization-webhook-version", Servers, Free, Backup, Backup, Same, REVIEW),
    row("authorization-webhook-cache-authorized-ttl", Servers, Free, Backup, Backup, Same, CACHE),
    row("authorization-webhook-cache-unauthorized-ttl", Servers, Free, Backup, Backup, Same, CACHE),

    // Nodes
    row("node-labels", Nodes, Merged, Backup, Backup, Same, Any),
    row("register-with-taints", Nodes, Free, Backup, Backup, Same, Any),
    row("cloud-provider", Nodes, Guarded, Backup, Dropped, LeftOut, Any),
    row("unreserved-ports", Nodes, Guarded, Backup, Backup, Same, Any),
    row("cluster-dns", Nodes, Free, Backup, Dropped, LeftOut, Address),
    row("resolv-conf", Nodes, Free, Backup, Backup, Same, Any),
    row("pod-manifest-path", Nodes, Guarded, Backup, Dropped, LeftOut, TrustedFolder),
    row("shutdown-grace-period", Nodes, Free, Backup, Backup, Same, Usually(&Time("0s", "2h"))),
    row("shutdown-grace-period-critical-pods", Nodes, Free, Backup, Backup, Same, Usually(&Time("0s", "2h"))),

    // Resources and evictions
    row("max-pods", Nodes, Free, Backup, Backup, Same, Usually(&Number(5.0, 5e3))),
    row("node-cpus", Nodes, Free, Machine, Machine, Same, Any),
    row("node-memory-mib", Nodes, Free, Machine, Machine, Same, Usually(&Number(512.0, 1e8))),
    row("pod-max-pids", Nodes, Free, Backup, Backup, Same, Usually(&OffOr(&Number(64.0, 4_194_304.0)))),
    row("system-reserved", Nodes, Free, Backup, Backup, Same, Reservation),
    row("kube-reserved", Nodes, Free, Backup, Backup, Same, Reservation),
    row("eviction-hard", Nodes, Free, Backup, Backup, Same, Threshold),
    row("eviction-soft", Nodes, Free, Backup, Backup, Same, Threshold),
    row("eviction-minimum-reclaim", Nodes, Free, Backup, Backup, Same, Threshold),
    row("eviction-soft-grace-period", Nodes, Free, Backup, Backup, Same, Any),
    row("eviction-max-pod-grace-period", Nodes, Free, Backup, Backup, Same, Any),
    row("eviction-pressure-transition-period", Nodes, Free, Backup, Backup, Same, Usually(&Time("0s", "1h"))),
    row("deleted-volume-retention", Nodes, Guarded, Backup, Backup, Same, Any),

    // Containers and images
    row("cgroup-driver", Nodes, Free, Machine, Machine, LeftOut, Any),
    row("runtime-handler", Nodes, Guarded, Backup, Backup, Same, Any),
    row("allowed-unsafe-sysctls", Nodes, Guarded, Backup, Backup, Same, Any),
    row("seccomp-default", Nodes, Guarded, Backup, Backup, Same, Any),
    row("container-log-max-size", Nodes, Free, Backup, Backup, Same, Size("10Ki", "100Gi")),
    row("container-log-max-files", Nodes, Free, Backup, Backup, Same, Any),
    row("registry-mirror", Nodes, Free, Backup, Backup, Same, Any),
    row("private-registry", Nodes, Guarded, Backup, Backup, Same, Any),
    row("image-credential-provider-config", Nodes, Guarded, Backup, Backup, Same, Any),
    row("image-credential-provider-bin-dir", Nodes, Guarded, Backup, Backup, Same, Any),
    row("image-gc-high-threshold", Nodes, Free, Backup, Backup, Same, Usually(&Number(30.0, 100.0))),
    row("image-gc-low-threshold", Nodes, Free, Backup, Backup, Same, Usually(&Number(10.0, 100.0))),
    row("minimum-image-ttl-duration", Nodes, Free, Backup, Backup, Same, Usually(&Time("0s", "365d"))),
];

const fn row(
    key: &'static str,
    scope: Scope,
    mutability: Mutability,
    successor: Restored,
    copy: Restored,
    twin: Twin,
    range: Range,
) -> Setting {
    Setting {
        key,
        scope,
        mutability,
        successor,
        copy,
        twin,
        range,
    }
}
