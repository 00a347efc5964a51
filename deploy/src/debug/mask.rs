//! Removes secrets from text that leaves the machine.
//!
//! There are two filters. The first replaces the values of the cluster's Secrets with the Secret's name,
//! wherever they appear. The second removes anything that looks like a key, token or password, whether or not
//! a Secret contains it.

use aho_corasick::{AhoCorasick, MatchKind};
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use regex::Regex;
use std::collections::BTreeMap;

/// Values shorter than this aren't masked, because they would match unrelated text.
const SHORTEST: usize = 6;
/// Long Secret values are split into pieces of at most this size, which keeps the Aho-Corasick
/// automaton small.
const PIECE: usize = 64;
/// For each type of Secret, the data keys whose values are public and so aren't masked.
const PUBLIC: &[(&str, &[&str])] = &[
    ("kubernetes.io/service-account-token", &["ca.crt", "namespace"]),
    ("kubernetes.io/tls", &["tls.crt", "ca.crt"]),
    (
        "bootstrap.kubernetes.io/token",
        &[
            "token-id",
            "description",
            "expiration",
            "auth-extra-groups",
            "usage-bootstrap-authentication",
            "usage-bootstrap-signing",
        ],
    ),
];
/// Patterns for private keys, JWTs, join tokens, HTTP credentials, and flags and headers whose
/// name suggests a secret.
const PATTERNS: [&str; 6] = [
    r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
    r"\beyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*",
    r"\b[a-z0-9]{6}\.[a-z0-9]{16}(?:\.[0-9a-f]{64}(?:\.[a-z0-9]{26})?)?\b",
    r"(?i)\b(?:bearer|basic) +[\w.~+/=-]{8,}",
    r#"(?i)-*\b[\w-]*(?:password|passwd|passphrase|pwd|token|secret|credentials?|(?:api|access|secret)[_-]?key)=(?:'[^'"\n]*'|\\"[^"\n]*\\"|[^\s"',;&]+)"#,
    r#"(?i)\b(?:authorization|cookie|api-?key|x-[\w-]*(?:key|token|secret)): *[^"'\\\n]+"#,
];
/// Matches the user and password in a URL or in a Go MySQL DSN.
/// The user is masked too, because it may be a token.
const USER_INFO: &str =
    r#"(?<scheme>://)(?:[^\s"/:@]*:[^\s"]*|[^\s"/]+)@|[\w.-]+:[^\s"]+@(?<network>(?:tcp|unix)\()"#;
const WITHOUT_USER_INFO: &str = "${scheme}(removed)@${network}";
const REMOVED: &str = "(removed)";

pub struct Mask {
    values: AhoCorasick,
    /// The replacement text for each pattern in `values`.
    names: Vec<String>,
    user_info: Regex,
    patterns: Regex,
}

impl Mask {
    /// # Errors
    /// When the Secrets are too large to search for.
    pub fn new(secrets: &[Secret]) -> anyhow::Result<Self> {
        let mut values: BTreeMap<Vec<u8>, String> = BTreeMap::new();
        for secret in secrets {
            let metadata = &secret.metadata;
            let kind = secret.type_.as_deref().unwrap_or_default();
            let public = PUBLIC.iter().find(|(type_, _)| *type_ == kind);
            let name = format!(
                "(content of Secret {}/{})",
                metadata.namespace.as_deref().unwrap_or_default(),
                metadata.name.as_deref().unwrap_or_default()
            );
            for (key, value) in secret.data.iter().flatten() {
                if public.is_some_and(|(_, keys)| keys.contains(&key.as_str())) {
                    continue;
                }
                for form in forms(&value.0) {
                    values.entry(form).or_insert_with(|| name.clone());
                }
            }
        }
        let (values, names): (Vec<_>, Vec<_>) = values.into_iter().unzip();
        let values = AhoCorasick::builder()
            .match_kind(MatchKind::LeftmostLongest)
            .build(values)
            .context("failed to build the matcher that masks the values of Secrets")?;
        Ok(Self {
            values,
            names,
            user_info: Regex::new(USER_INFO)?,
            patterns: Regex::new(&PATTERNS.map(|pattern| format!("(?:{pattern})")).join("|"))?,
        })
    }

    pub fn apply(&self, text: &str) -> String {
        let without_values = self.values.replace_all_bytes(text.as_bytes(), &self.names);
        let text = String::from_utf8_lossy(&without_values);
        let text = self.user_info.replace_all(&text, WITHOUT_USER_INFO);
        self.patterns.replace_all(&text, REMOVED).into_owned()
    }
}

/// Returns the byte strings to search for: each line of the value, both raw and JSON-escaped, and
/// the value in base64.
fn forms(value: &[u8]) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    if let Ok(text) = std::str::from_utf8(value) {
        for line in text.lines().map(str::trim) {
            let escaped = serde_json::Value::from(line).to_string();
            forms.push(line.as_bytes().to_owned());
            // Strip the surrounding quotes.
            forms.push(escaped.as_bytes()[1..escaped.len() - 1].to_owned());
        }
    }
    forms.push(STANDARD.encode(value).into_bytes());
    let pieces = forms.iter().flat_map(|form| {
        // Split into pieces of about equal length, because a short last piece would be filtered out below.
        let count = form.len().div_ceil(PIECE).max(1);
        form.chunks(form.len().div_ceil(count).max(1))
    });
    pieces
        .filter(|piece| piece.len() >= SHORTEST)
        .map(<[u8]>::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::Mask;
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::json;

    fn mask() -> Mask {
        let secret = |name: &str, kind: &str, data: serde_json::Value| -> Secret {
            serde_json::from_value(json!({
                "metadata": {"namespace": "shop", "name": name}, "type": kind, "stringData": {}, "data": data
            }))
            .expect("a secret")
        };
        Mask::new(&[
            // The values decode to `hunter2 "quoted"`, two lines of text, and `a`.
            secret(
                "db",
                "Opaque",
                json!({"password": "aHVudGVyMiAicXVvdGVkIg==", "file": "Zmlyc3QgbGluZQpzZWNvbmQgbGluZQ==", "short": "YQ=="}),
            ),
            // The namespace, "kube-system", isn't secret.
            secret(
                "account",
                "kubernetes.io/service-account-token",
                json!({"namespace": "a3ViZS1zeXN0ZW0="}),
            ),
        ])
        .expect("a mask")
    }

    #[test]
    fn content_of_secrets_is_replaced_by_their_name_in_every_form() {
        let mask = mask();
        let name = "(content of Secret shop/db)";
        for form in [
            r#"hunter2 "quoted""#,
            r#"hunter2 \"quoted\""#,
            "aHVudGVyMiAicXVvdGVkIg==",
            "second line",
        ] {
            assert_eq!(
                mask.apply(&format!("it is <{form}>, a fact")),
                format!("it is <{name}>, a fact")
            );
        }
        assert_eq!(mask.apply("a pod of kube-system"), "a pod of kube-system");
    }

    #[test]
    fn keys_and_tokens_that_no_secret_holds_are_removed() {
        let mask = mask();
        for text in [
            "-----BEGIN EC PRIVATE KEY-----\nabc\n-----END EC PRIVATE KEY-----",
            "-----BEGIN PRIVATE KEY-----\\nabc that ends with the text",
            "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJ4In0xxxx.c2lnbmF0dXJl",
            "abcdef.0123456789abcdef",
            "Bearer abcdefghijkl",
            "--db-password=abc",
        ] {
            assert_eq!(mask.apply(text), "(removed)", "{text}");
        }
        let harmless = "the token expired at 10.0.0.1:6443, node-1.example.com";
        assert_eq!(mask.apply(harmless), harmless);
    }

    #[test]
    fn credentials_in_urls_and_command_lines_are_removed() {
        let mask = mask();
        for (text, masked) in [
            ("--db=postgres://u:abc@db/x", "--db=postgres://(removed)@db/x"),
            ("redis://:a@b/c@cache:6379", "redis://(removed)@cache:6379"),
            ("https://abc@git.example/x", "https://(removed)@git.example/x"),
            ("--dsn=u:abc@tcp(db)/x", "--dsn=(removed)@tcp(db)/x"),
            ("curl -H 'X-Api-Key: abc' web", "curl -H '(removed)' web"),
            ("run --password='a b' web", "run (removed) web"),
            (r#"run --password=\"a b\" web"#, "run (removed) web"),
        ] {
            assert_eq!(mask.apply(text), masked);
        }
        let harmless = "https://web:8443/x by me@example.com, docker://example.com/web@sha256:00";
        assert_eq!(mask.apply(harmless), harmless);
    }
}
