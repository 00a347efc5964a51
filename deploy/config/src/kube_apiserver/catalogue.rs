//! The flags of kube-apiserver 1.36 that don't work here as they do there.

use Support::{Fixed, NoEffect, Only, Refused};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// Any value is accepted and logged as having no effect.
    NoEffect,
    /// The server always behaves as with this value. Another one is accepted like [`NoEffect`], but an
    /// operator may rely on it, so an import counts it as a loss.
    Fixed(&'static str),
    /// Only this value is accepted, because the server always behaves like that.
    Only(&'static str),
    /// No value is accepted.
    Refused,
}

/// Flags that are treated alike for one reason.
pub struct Group {
    pub support: Support,
    /// The names, separated by spaces. One that ends in `*` is a prefix.
    pub names: &'static str,
    pub reason: &'static str,
}

const fn group(support: Support, names: &'static str, reason: &'static str) -> Group {
    Group {
        support,
        names,
        reason,
    }
}

pub const GROUPS: &[Group] = &[
    group(
        NoEffect,
        "proxy-client-cert-file proxy-client-key-file",
        "the server has its own CA for aggregated servers",
    ),
    group(
        NoEffect,
        "kubelet-preferred-address-types",
        "the order is InternalIP, InternalDNS, Hostname, ExternalIP",
    ),
    group(
        NoEffect,
        "v vmodule logging-format log-*",
        "TRIREME_LOG sets the level of the log",
    ),
    group(
        NoEffect,
        "audit-log-compress audit-log-batch-* audit-log-truncate-*",
        "each audit event is written at once, in full and without compression",
    ),
    group(
        Fixed("blocking"),
        "audit-log-mode",
        "a request waits for its audit event, and is served even if that can't be written",
    ),
    group(
        NoEffect,
        "profiling contention-profiling debug-socket-path",
        "there is no profiler",
    ),
    group(
        NoEffect,
        "allow-metric-labels allow-metric-labels-manifest disabled-metrics show-hidden-metrics-for-version",
        "the set of metrics is fixed",
    ),
    group(
        NoEffect,
        "storage-media-type watch-cache watch-cache-sizes default-watch-cache-size delete-collection-workers event-ttl \
         lease-reuse-duration-seconds storage-initialization-timeout etcd-compaction-interval \
         etcd-count-metric-poll-period etcd-db-metric-poll-interval etcd-healthcheck-timeout etcd-readycheck-timeout",
        "the server chooses how it uses the store",
    ),
    group(
        NoEffect,
        "goaway-chance livez-grace-period shutdown-* http2-max-streams-per-connection kubelet-timeout \
         max-connection-bytes-per-sec permit-address-sharing permit-port-sharing enable-aggregator-routing \
         external-hostname apiserver-count",
        "the server chooses how it handles connections",
    ),
    group(
        Only("true"),
        "allow-privileged enable-bootstrap-token-auth enable-garbage-collector enable-priority-and-fairness \
         service-account-lookup service-account-extend-token-expiration",
        "this is always on",
    ),
    group(
        Only("false"),
        "enable-logs-handler disable-http2-serving encryption-provider-config-automatic-reload",
        "this is always off",
    ),
    group(Only("/registry"), "etcd-prefix", "the prefix is fixed"),
    group(Only("etcd3"), "storage-backend", "there is no other backend"),
    group(Only("json"), "audit-log-format", "there is no other format"),
    group(
        Only("audit.k8s.io/v1"),
        "audit-log-version",
        "there is no other version",
    ),
    group(
        Only("0"),
        "kubernetes-service-node-port",
        "the Service has no node port",
    ),
    group(
        Refused,
        "runtime-config",
        "no API can be added, and only apps/v1, autoscaling/v1 and batch/v1 can be disabled",
    ),
    group(
        Refused,
        "feature-gates runtime-config-emulation-forward-compatible emulated-version \
         emulation-forward-compatible min-compatibility-version",
        "the features and APIs are fixed",
    ),
    group(
        Refused,
        "admission-control aggregator-reject-forwarding-redirect audit-webhook-* \
         coordinated-leadership-* cors-allowed-origins egress-selector-config-file \
         etcd-servers-overrides oidc-signing-algs peer-* service-account-max-token-expiration \
         service-account-signing-endpoint tls-curve-preferences \
         tls-sni-cert-key",
        "this isn't implemented",
    ),
];

pub fn find(flag: &str) -> Option<&'static Group> {
    let is_flag = |name: &str| {
        name.strip_suffix('*')
            .map_or(name == flag, |prefix| flag.starts_with(prefix))
    };
    GROUPS.iter().find(|group| group.names.split(' ').any(is_flag))
}

/// Lists the groups for `--help`.
pub fn help() -> String {
    let paragraph = |group: &Group| {
        let verdict = match group.support {
            NoEffect | Fixed(_) => "Without effect".to_owned(),
            Only(value) => format!("Only with the value {value}"),
            Refused => "Refused".to_owned(),
        };
        format!(
            "{verdict}, because {}:\n--{}\n",
            group.reason,
            group.names.replace(' ', ", --")
        )
    };
    GROUPS.iter().map(paragraph).collect::<Vec<_>>().join("\n")
}
