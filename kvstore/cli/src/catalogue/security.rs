//! TLS and users.

use super::{no_effect, supported};
use crate::flag::{Flag, Kind};

pub const FLAGS: &[Flag] = &[
    supported(
        "pki",
        Kind::Text,
        "",
        "Folder with keys made by `trireme keys`, instead of the files of both TLS sides.",
    ),
    supported(
        "cert-file",
        Kind::Text,
        "",
        "Certificate for clients, reloaded when it changes.",
    ),
    supported("key-file", Kind::Text, "", "Key of --cert-file."),
    no_effect(
        "client-cert-file",
        Kind::Text,
        "",
        "a member makes no connections to its own client port",
    ),
    no_effect(
        "client-key-file",
        Kind::Text,
        "",
        "a member makes no connections to its own client port",
    ),
    supported(
        "client-cert-auth",
        Kind::Bool,
        "false",
        "Clients must show a certificate.",
    ),
    supported(
        "trusted-ca-file",
        Kind::Text,
        "",
        "Authorities of the clients' certificates.",
    ),
    supported(
        "client-crl-file",
        Kind::Text,
        "",
        "Clients' certificates that are revoked.",
    ),
    supported(
        "client-cert-allowed-cn",
        Kind::List,
        "",
        "Common names of which a client's certificate must have one.",
    ),
    supported(
        "client-cert-allowed-hostname",
        Kind::List,
        "",
        "Names of which a client's certificate must have one.",
    ),
    supported(
        "auto-tls",
        Kind::Bool,
        "false",
        "Serve clients with a certificate made for it.",
    ),
    supported(
        "peer-cert-file",
        Kind::Text,
        "",
        "Certificate between members, reloaded when it changes.",
    ),
    supported("peer-key-file", Kind::Text, "", "Key of --peer-cert-file."),
    supported(
        "peer-client-cert-file",
        Kind::Text,
        "",
        "Certificate to show to other members, when not --peer-cert-file.",
    ),
    supported(
        "peer-client-key-file",
        Kind::Text,
        "",
        "Key of --peer-client-cert-file.",
    ),
    supported(
        "peer-client-cert-auth",
        Kind::Bool,
        "false",
        "Members must show a certificate.",
    ),
    supported(
        "peer-trusted-ca-file",
        Kind::Text,
        "",
        "Authorities of the members' certificates.",
    ),
    supported(
        "peer-crl-file",
        Kind::Text,
        "",
        "Members' certificates that are revoked.",
    ),
    supported(
        "peer-cert-allowed-cn",
        Kind::List,
        "",
        "Common names of which a member's certificate must have one.",
    ),
    supported(
        "peer-cert-allowed-hostname",
        Kind::List,
        "",
        "Names of which a member's certificate must have one.",
    ),
    no_effect(
        "peer-skip-client-san-verification",
        Kind::Bool,
        "false",
        "the names in a member's certificate are never compared with where it calls from",
    ),
    supported(
        "peer-auto-tls",
        Kind::Bool,
        "false",
        "Serve members with a certificate made for it.",
    ),
    supported(
        "self-signed-cert-validity",
        Kind::Uint,
        "1",
        "Years for which the certificates of --auto-tls and --peer-auto-tls are valid.",
    ),
    supported(
        "cipher-suites",
        Kind::List,
        "",
        "Cipher suites of TLS 1.2; all sound ones when not given.",
    ),
    supported("tls-min-version", Kind::Text, "TLS1.2", "TLS1.2 or TLS1.3."),
    supported(
        "tls-max-version",
        Kind::Text,
        "",
        "TLS1.2 or TLS1.3; the newest when not given.",
    ),
    supported(
        "cors",
        Kind::Origins,
        "*",
        "Origins from which browsers may call.",
    ),
    supported(
        "host-whitelist",
        Kind::Set,
        "*",
        "Host names under which plain HTTP without TLS is answered.",
    ),
    supported(
        "auth-token",
        Kind::Text,
        "simple",
        "Kind of the users' tokens: simple, or jwt,OPTIONS.",
    ),
    supported(
        "auth-token-ttl",
        Kind::Uint,
        "300",
        "Seconds that a simple token lives after its last use.",
    ),
    supported(
        "bcrypt-cost",
        Kind::Uint,
        "10",
        "Strength of the hashes of passwords.",
    ),
];
