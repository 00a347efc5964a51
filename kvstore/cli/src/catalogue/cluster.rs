//! Which members make the cluster.

use super::{no_effect, supported, unsupported};
use crate::flag::{Flag, Kind};

const NO_DISCOVERY: &str = "there is no discovery: name the members with --initial-cluster";
const ONLY_DISCOVERY: &str = "it only concerns discovery, which there is not";

pub const FLAGS: &[Flag] = &[
    supported(
        "initial-advertise-peer-urls",
        Kind::Urls,
        "http://localhost:2380",
        "Where the other members reach this one.",
    ),
    supported(
        "advertise-client-urls",
        Kind::Urls,
        "http://localhost:2379",
        "Where clients reach this member, as shown by `member list`.",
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
        "`new` to found a cluster, `existing` to join one to which this member was added.",
    ),
    supported(
        "initial-cluster-token",
        Kind::Text,
        "etcd-cluster",
        "A word that distinguishes clusters with the same members.",
    ),
    supported(
        "strict-reconfig-check",
        Kind::Bool,
        "true",
        "Refuse changes of members that would endanger the quorum.",
    ),
    supported(
        "max-learners",
        Kind::Int,
        "1",
        "Learners that the cluster may have at a time.",
    ),
    supported(
        "force-new-cluster",
        Kind::Bool,
        "false",
        "Make a cluster of this member alone, with the data it has. Unsafe.",
    ),
    no_effect(
        "pre-vote",
        Kind::Bool,
        "true",
        "members always ask before they call an election",
    ),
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
