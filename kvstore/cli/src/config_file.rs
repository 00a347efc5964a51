//! `--config-file`: the same settings in YAML. If it is given, all others are ignored (etcd
//! `embed.ConfigFromFile`).
//!
//! Keys are the names of flags, except for the TLS settings, which are in two groups. Durations are
//! nanoseconds, as etcd writes them, or in the syntax of the flags. The case of keys doesn't matter.

use crate::catalogue;
use crate::flag::{Flag, Kind};
use crate::options::ConfigError;
use crate::settings::{Settings, Source};
use yaml::{Content, Document, Node, Scalar};

/// Each key of `client-transport-security` and `peer-transport-security`, with its client flag and its peer
/// flag. A flag is empty if that side has none.
const SECURITY: [(&str, &str, &str); 12] = [
    ("cert-file", "cert-file", "peer-cert-file"),
    ("key-file", "key-file", "peer-key-file"),
    ("client-cert-file", "client-cert-file", "peer-client-cert-file"),
    ("client-key-file", "client-key-file", "peer-client-key-file"),
    ("client-cert-auth", "client-cert-auth", "peer-client-cert-auth"),
    ("trusted-ca-file", "trusted-ca-file", "peer-trusted-ca-file"),
    ("auto-tls", "auto-tls", "peer-auto-tls"),
    ("allowed-cn", "client-cert-allowed-cn", "peer-cert-allowed-cn"),
    (
        "allowed-hostname",
        "client-cert-allowed-hostname",
        "peer-cert-allowed-hostname",
    ),
    ("crl-file", "client-crl-file", "peer-crl-file"),
    ("client-crl-file", "client-crl-file", "peer-crl-file"),
    (
        "skip-client-san-verification",
        "",
        "peer-skip-client-san-verification",
    ),
];

/// Flags of the kind [`Kind::Text`] whose parts are separated by commas. In the file, they may be YAML lists.
const JOINED: [&str; 3] = ["initial-cluster", "auth-token", "log-package-levels"];

/// A value in the file.
struct Entry<'a> {
    /// The key in lower case.
    key: String,
    /// The group and the key as they are written in the file, for messages.
    path: String,
    value: &'a Node,
}

/// Parses settings from YAML.
///
/// # Errors
/// When the text isn't YAML, or a value is invalid.
pub fn parse(text: impl AsRef<[u8]>) -> Result<Settings, ConfigError> {
    let mut settings = Settings::default();
    let document = Document::parse(text.as_ref())?;
    for part in document.ignored() {
        settings.remark(format!("a part of the configuration file is ignored: {part}"));
    }
    for entry in entries("", &document.root)? {
        let flag_of: fn(&str) -> Option<String> = match entry.key.as_str() {
            "client-transport-security" => |key| security(key).map(|(client, _)| client.to_owned()),
            "peer-transport-security" => |key| security(key).map(|(_, peer)| peer.to_owned()),
            "socket-options" => |key| Some(format!("socket-{key}")),
            "discovery-config" => |key| Some(format!("discovery-{}", key.trim_start_matches("discovery-"))),
            "config-file" | "version" => continue,
            name => {
                put(Some(name), &entry, &mut settings)?;
                continue;
            }
        };
        for member in entries(&entry.path, entry.value)? {
            put(flag_of(&member.key).as_deref(), &member, &mut settings)?;
        }
    }
    Ok(settings)
}

impl From<yaml::Error> for ConfigError {
    fn from(error: yaml::Error) -> Self {
        Self(format!("error unmarshaling YAML: {error}"))
    }
}

/// The client flag and the peer flag that a key of a security group sets.
fn security(key: &str) -> Option<(&'static str, &'static str)> {
    let found = SECURITY.iter().find(|(name, ..)| *name == key);
    found.map(|&(_, client, peer)| (client, peer))
}

fn entries<'a>(group: &str, map: &'a Node) -> Result<Vec<Entry<'a>>, ConfigError> {
    let mut entries = map.entries(group)?;
    // Sort lower-case keys last: if a key occurs in two spellings, etcd uses the lower-case one.
    entries.sort_by_key(|(key, _)| !key.contains(char::is_uppercase));
    let dot = if group.is_empty() { "" } else { "." };
    let entries = entries.into_iter().map(|(key, value)| Entry {
        key: key.to_lowercase(),
        path: format!("{group}{dot}{key}"),
        value,
    });
    Ok(entries.collect())
}

fn put(name: Option<&str>, entry: &Entry<'_>, settings: &mut Settings) -> Result<(), ConfigError> {
    let Entry { path, value, .. } = entry;
    let Some(flag) = name.and_then(catalogue::find) else {
        // etcd ignores unknown keys silently; here they cause a warning.
        settings.remark(format!("{path} in the configuration file is unknown"));
        return Ok(());
    };
    let single = |node: &Node| match node.as_scalar() {
        Some(scalar) => Ok(argument(scalar, flag)),
        None => Err(node.mismatch(path, "a single value")),
    };
    let text = match &value.content {
        Content::List(items) if takes_list(flag) => {
            items.iter().map(single).collect::<Result<Vec<_>, _>>()?.join(",")
        }
        _ => single(value)?,
    };
    // As in etcd, an empty string in the configuration file leaves the flag unset.
    if text.is_empty() {
        return Ok(());
    }
    settings
        .set(flag, &text, Source::File)
        .map_err(|reason| ConfigError(format!("invalid value {text:?} for {path}: {reason}")))
}

fn takes_list(flag: &Flag) -> bool {
    match flag.kind {
        Kind::Urls | Kind::Origins | Kind::List | Kind::Set | Kind::Gates | Kind::Ignored => true,
        Kind::Text => JOINED.contains(&flag.name),
        Kind::Bool | Kind::Int | Kind::Uint | Kind::Uint32 | Kind::Duration | Kind::Choice(_) => false,
    }
}

/// Converts a value to the syntax of a flag.
fn argument(scalar: &Scalar, flag: &Flag) -> String {
    match (flag.kind, scalar.as_bool(), scalar.as_number()) {
        (Kind::Bool, Some(value), _) => value.to_string(),
        (Kind::Int | Kind::Uint | Kind::Uint32, _, Some(number)) => number.to_string(),
        (Kind::Duration, _, Some(number)) => format!("{number}ns"),
        _ => scalar.to_argument(),
    }
}

#[cfg(test)]
mod tests {
    use super::parse;
    use crate::value::Value;

    #[test]
    fn a_file_sets_what_flags_set() {
        let settings = parse(
            "name: m1\n\
             data-dir: /data\n\
             listen-client-urls: https://0.0.0.0:2379,https://0.0.0.0:2380\n\
             heartbeat-interval: 200\n\
             watch-progress-notify-interval: 5000000000\n\
             corrupt-check-time: 1m\n\
             strict-reconfig-check: false\n\
             log-outputs: [stderr, /tmp/log]\n\
             feature-gates: InitialCorruptCheck=true\n\
             client-transport-security:\n  cert-file: c.pem\n  key-file: k.pem\n  client-cert-auth: true\n  \
             allowed-hostname: [a, b]\n\
             peer-transport-security:\n  cert-file: p.pem\n  auto-tls: true\n\
             unheard-of: 1\n",
        )
        .expect("a good file");
        assert_eq!(settings.text("name"), "m1");
        assert_eq!(settings.urls("listen-client-urls").len(), 2);
        assert_eq!(settings.uint("heartbeat-interval"), 200);
        assert_eq!(
            settings.nanoseconds("watch-progress-notify-interval"),
            5_000_000_000
        );
        assert_eq!(
            settings.get("corrupt-check-time"),
            Value::Duration(60_000_000_000)
        );
        assert!(!settings.bool("strict-reconfig-check"));
        assert_eq!(settings.list("log-outputs"), ["/tmp/log", "stderr"]);
        assert!(settings.gate("InitialCorruptCheck"));
        assert_eq!(settings.text("cert-file"), "c.pem");
        assert!(settings.bool("client-cert-auth"));
        assert_eq!(settings.list("client-cert-allowed-hostname"), ["a", "b"]);
        assert_eq!(settings.text("peer-cert-file"), "p.pem");
        assert!(settings.bool("peer-auto-tls"));
        assert_eq!(settings.remarks().len(), 1, "{:?}", settings.remarks());
    }

    #[test]
    fn a_bad_file_is_refused_with_the_key() {
        let error = |text: &str| parse(text).expect_err("a bad file").to_string();
        assert_eq!(
            error("heartbeat-interval: soon"),
            "invalid value \"soon\" for heartbeat-interval: parse error"
        );
        assert_eq!(
            error("peer-transport-security: x"),
            "error unmarshaling YAML: line 1: peer-transport-security: expected a map, found a string"
        );
        assert!(error("name: [").starts_with("error unmarshaling YAML"));
        assert!(parse("").is_ok());
    }

    #[test]
    fn merged_tls_settings_require_client_certificates() {
        let text = "peer-transport-security: &tls {client-cert-auth: true, trusted-ca-file: ca.pem}\n\
                    client-transport-security: {<<: *tls, cert-file: c.pem, key-file: k.pem}\n";
        let settings = parse(text).expect("a good file");
        assert!(settings.bool("client-cert-auth"));
        assert_eq!(settings.text("trusted-ca-file"), "ca.pem");
        assert!(settings.remarks().is_empty(), "{:?}", settings.remarks());
    }

    #[test]
    fn keys_and_values_may_be_spelled_as_for_etcd() {
        let quota = Value::Int(8_000_000_000);
        let text = |text: &str| Value::Text(text.to_owned());
        for (file, flag, value) in [
            ("quota-backend-bytes: 8e+09", "quota-backend-bytes", quota.clone()),
            ("quota-backend-bytes: 8_000_000_000", "quota-backend-bytes", quota),
            (
                "strict-reconfig-check: no",
                "strict-reconfig-check",
                Value::Bool(false),
            ),
            (
                "Client-Transport-Security: {Auto-TLS: yes}",
                "auto-tls",
                Value::Bool(true),
            ),
            ("Data-Dir: data", "data-dir", text("data")),
            ("name: a\nName: b", "name", text("a")),
            ("name: a\nname: b", "name", text("b")),
            ("\u{feff}name: a\ndata-dir: d\n---\n", "name", text("a")),
        ] {
            assert_eq!(parse(file).expect(file).get(flag), value, "{file}");
        }
    }

    #[test]
    fn a_name_that_looks_like_another_type_is_kept() {
        for name in ["no", "on", "0123", "1_000"] {
            assert_eq!(parse(format!("name: {name}")).expect(name).text("name"), name);
        }
    }
}
