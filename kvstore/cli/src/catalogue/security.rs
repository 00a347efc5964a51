//! Flags for TLS and authentication.

use super::{no_effect, supported};
use crate::flag::{Flag, Kind};

pub const FLAGS: &[Flag] = &[
    supported(
        "pki",
        Kind::Text,
        "",
        "Directory with keys from `trireme keys`, instead of the client and peer TLS file flags.",
    ),
    supported(
        "cert-file",
        Kind::Text,
        "",
        "Server certificate for client connections, reloaded when it changes.",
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
        "Require a certificate from clients.",
    ),
    supported(
        "trusted-ca-file",
        Kind::Text,
        "",
        "CA certificates that verify clients.",
    ),
    supported(
        "client-crl-file",
        Kind::Text,
        "",
        "Certificate revocation list for clients.",
    ),
    supported(
        "client-cert-allowed-cn",
        Kind::List,
        "",
        "Allowed common names of client certificates.",
    ),
    supported(
        "client-cert-allowed-hostname",
        Kind::List,
        "",
        "Allowed host names of client certificates.",
    ),
    supported(
        "auto-tls",
        Kind::Bool,
        "false",
        "Serve clients with a generated self-signed certificate.",
    ),
    supported(
        "peer-cert-file",
        Kind::Text,
        "",
        "Certificate for connections between members, reloaded when it changes.",
    ),
    supported("peer-key-file", Kind::Text, "", "Key of --peer-cert-file."),
    supported(
        "peer-client-cert-file",
        Kind::Text,
        "",
        "Client certificate for connections to other members; --peer-cert-file when not given.",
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
        "Require a certificate from other members.",
    ),
    supported(
        "peer-trusted-ca-file",
        Kind::Text,
        "",
        "CA certificates that verify other members.",
    ),
    supported(
        "peer-crl-file",
        Kind::Text,
        "",
        "Certificate revocation list for other members.",
    ),
    supported(
        "peer-cert-allowed-cn",
        Kind::List,
        "",
        "Allowed common names of other members' certificates.",
    ),
    supported(
        "peer-cert-allowed-hostname",
        Kind::List,
        "",
        "Allowed host names of other members' certificates.",
    ),
    no_effect(
        "peer-skip-client-san-verification",
        Kind::Bool,
        "false",
        "the names in a member's certificate are never compared with its IP address",
    ),
    supported(
        "peer-auto-tls",
        Kind::Bool,
        "false",
        "Serve other members with a generated self-signed certificate.",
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
        "Cipher suites of TLS 1.2; all secure ones when not given.",
    ),
    supported(
        "tls-min-version",
        Kind::Text,
        "TLS1.2",
        "Minimum TLS version: TLS1.2 or TLS1.3.",
    ),
    supported(
        "tls-max-version",
        Kind::Text,
        "",
        "Maximum TLS version: TLS1.2 or TLS1.3; the newest when not given.",
    ),
    supported("cors", Kind::Origins, "*", "Allowed CORS origins."),
    supported(
        "host-whitelist",
        Kind::Set,
        "*",
        "Allowed Host headers of HTTP requests without TLS.",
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
    supported("bcrypt-cost", Kind::Uint, "10", "bcrypt cost of password hashes."),
];
