//! Flags for bootstrapping and changing the cluster.

use super::{no_effect, supported, unsupported};
use crate::flag::{Flag, Kind};

const NO_DISCOVERY: &str = "discovery isn't implemented: name the members with --initial-cluster";
const ONLY_DISCOVERY: &str = "it only applies to discovery, which isn't implemented";

pub const FLAGS: &[Flag] = &[
    supported(
        "initial-advertise-peer-urls",
        Kind::Urls,
        "http://localhost:2380",
        "URLs at which the other members reach this one.",
    ),
    supported(
        "advertise-client-urls",
        Kind::Urls,
        "http://localhost:2379",
        "URLs at which clients reach this member, as shown by `member list`.",
    ),
    supported(
        "initial-cluster",
        Kind::Text,
        "default=http://localhost:2380",
        "NAME=URL of every member, this one included, separated by commas; for the first start.",
    ),
    supported(
        "initial-cluster-state",
        Kind::Choice(&["new", "existing"]),
        "new",
        "`new` to bootstrap a cluster, `existing` to join one to which this member was added.",
    ),
    supported(
        "initial-cluster-token",
        Kind::Text,
        "etcd-cluster",
        "Token that distinguishes clusters with the same members.",
    ),
    supported(
        "strict-reconfig-check",
        Kind::Bool,
        "true",
        "Reject membership changes that would endanger the quorum.",
    ),
    supported(
        "max-learners",
        Kind::Int,
        "1",
        "Maximum number of learners in the cluster.",
    ),
    supported(
        "force-new-cluster",
        Kind::Bool,
        "false",
        "Force a new single-member cluster with this member's data. Unsafe.",
    ),
    no_effect("pre-vote", Kind::Bool, "true", "pre-vote is always enabled"),
    unsupported("discovery-srv", Kind::Text, "", NO_DISCOVERY),
    unsupported("discovery-srv-name", Kind::Text, "", NO_DISCOVERY),
    unsupported("discovery-endpoints", Kind::Set, "", NO_DISCOVERY),
    unsupported("discovery-token", Kind::Text, "", NO_DISCOVERY),
    no_effect("discovery-dial-timeout", Kind::Duration, "2s", ONLY_DISCOVERY),
    no_effect("discovery-request-timeout", Kind::Duration, "5s", ONLY_DISCOVERY),
    no_effect("discovery-keepalive-time", Kind::Duration, "2s", ONLY_DISCOVERY),
    no_effect(
        "discovery-keepalive-timeout",
        Kind::Duration,
        "6s",
        ONLY_DISCOVERY,
    ),
    no_effect("discovery-insecure-transport", Kind::Bool, "true", ONLY_DISCOVERY),
    no_effect(
        "discovery-insecure-skip-tls-verify",
        Kind::Bool,
        "false",
        ONLY_DISCOVERY,
    ),
    no_effect("discovery-cert", Kind::Text, "", ONLY_DISCOVERY),
    no_effect("discovery-key", Kind::Text, "", ONLY_DISCOVERY),
    no_effect("discovery-cacert", Kind::Text, "", ONLY_DISCOVERY),
    no_effect("discovery-user", Kind::Text, "", ONLY_DISCOVERY),
    no_effect("discovery-password", Kind::Text, "", ONLY_DISCOVERY),
];
