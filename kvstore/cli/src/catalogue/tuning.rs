//! Flags for logs, compaction, consistency checks, metrics and tracing.

use super::{no_effect, supported, unsupported};
use crate::flag::{Flag, Kind};

pub const FLAGS: &[Flag] = &[
    supported(
        "config-file",
        Kind::Text,
        "",
        "A YAML file with the configuration; flags and environment variables are then ignored.",
    ),
    supported("version", Kind::Bool, "false", "Print the version and exit."),
    supported(
        "log-level",
        Kind::Text,
        "info",
        "debug, info, warn, error, panic or fatal.",
    ),
    supported("log-format", Kind::Text, "json", "json or console."),
    supported(
        "log-outputs",
        Kind::Set,
        "default",
        "Where to log: stderr, stdout, systemd/journal, or a file; several are separated by commas.",
    ),
    supported("logger", Kind::Text, "zap", "Only zap."),
    unsupported(
        "enable-log-rotation",
        Kind::Bool,
        "false",
        "use logrotate or a similar tool to rotate log files",
    ),
    no_effect(
        "log-rotation-config-json",
        Kind::Text,
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        "use logrotate or a similar tool to rotate log files",
    ),
    supported(
        "auto-compaction-mode",
        Kind::Text,
        "periodic",
        "What --auto-compaction-retention counts: periodic (time) or revision.",
    ),
    supported(
        "auto-compaction-retention",
        Kind::Text,
        "0",
        "How much history is kept: hours or a duration, or revisions; 0: all of it.",
    ),
    supported(
        "watch-progress-notify-interval",
        Kind::Duration,
        "10m",
        "How often idle watchers that request it get a progress notification.",
    ),
    supported(
        "corrupt-check-time",
        Kind::Duration,
        "0",
        "How often the members compare their data; 0: every minute.",
    ),
    supported(
        "compact-hash-check-time",
        Kind::Duration,
        "1m",
        "How often the leader compares the members' hashes of compacted data.",
    ),
    supported(
        "compaction-batch-limit",
        Kind::Int,
        "0",
        "Versions that one step of a compaction visits; 1000 when 0.",
    ),
    supported(
        "compaction-sleep-interval",
        Kind::Duration,
        "0",
        "Pause between two steps of a compaction; 5ms when not given.",
    ),
    supported(
        "feature-gates",
        Kind::Gates,
        "",
        "NAME=true or NAME=false, separated by commas: InitialCorruptCheck, CompactHashCheck.",
    ),
    supported(
        "enable-grpc-gateway",
        Kind::Bool,
        "true",
        "Serve JSON under /v3/.",
    ),
    supported(
        "metrics",
        Kind::Text,
        "basic",
        "'basic', or 'extensive' to also measure the duration of gRPC calls.",
    ),
    no_effect(
        "enable-pprof",
        Kind::Bool,
        "false",
        "there is no Go runtime to profile",
    ),
    supported(
        "enable-distributed-tracing",
        Kind::Bool,
        "false",
        "Export traces by OTLP over gRPC. OTEL_EXPORTER_OTLP_ENDPOINT enables it as well.",
    ),
    supported(
        "distributed-tracing-address",
        Kind::Text,
        "localhost:4317",
        "Address of the collector.",
    ),
    supported(
        "distributed-tracing-service-name",
        Kind::Text,
        "etcd",
        "The name of this service in traces; the same for all members.",
    ),
    supported(
        "distributed-tracing-instance-id",
        Kind::Text,
        "",
        "The name of this member in traces.",
    ),
    supported(
        "distributed-tracing-sampling-rate",
        Kind::Int,
        "0",
        "Samples per million requests that aren't already part of a trace.",
    ),
    no_effect(
        "downgrade-check-time",
        Kind::Duration,
        "5s",
        "downgrades are only checked on request",
    ),
    no_effect(
        "warning-apply-duration",
        Kind::Duration,
        "100ms",
        "slow applies are counted, not logged",
    ),
    supported(
        "warning-unary-request-duration",
        Kind::Duration,
        "300ms",
        "Requests that take longer are logged, as \"request stats\"; 0: none.",
    ),
    no_effect(
        "memory-mlock",
        Kind::Bool,
        "false",
        "the data are not mapped into memory",
    ),
    no_effect(
        "bootstrap-defrag-threshold-megabytes",
        Kind::Uint,
        "0",
        "Skipping defragmentation: free space is given back while the member runs",
    ),
    no_effect(
        "unsafe-no-fsync",
        Kind::Bool,
        "false",
        "every acknowledged write is always synced",
    ),
];
