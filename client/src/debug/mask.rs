//! Removes secrets from text that leaves the machine.
//!
//! There are two filters. The first replaces the values of the cluster's Secrets with the Secret's name,
//! wherever they appear. The second removes anything that looks like a key, token or password, whether or not
//! a Secret contains it.

use super::secret_index::SecretIndex;
use regex::Regex;

/// Patterns for private keys, JWTs, join tokens, HTTP credentials, flags and headers whose name suggests a
/// secret, packed data, and the command in a container runtime's or a hook's error.
const PATTERNS: [&str; 9] = [
    r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
    r"\beyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*",
    r"\b[a-z0-9]{6}\.[a-z0-9]{16}(?:\.[0-9a-f]{64}(?:\.[a-z0-9]{26})?)?\b",
    r"(?i)\b(?:bearer|basic) +[\w.~+/=-]{8,}",
    r#"(?i)-*\b[\w-]*(?:password|passwd|passphrase|pwd|token|secret|credentials?|(?:api|access|secret)[_-]?key)=(?:'[^'"\n]*'|\\"[^"\n]*\\"|[^\s"',;&]+)"#,
    r#"(?i)\b(?:authorization|cookie|api-?key|x-[\w-]*(?:key|token|secret)): *[^"'\\\n]+"#,
    r"[A-Za-z0-9+/]{160,}=*",
    r#"exec: \\*"[^\n]*"|with command \[[^\n]*\]"#,
    r"lifecycle hook \([^\n]*",
];
/// Matches the user and password in a URL or in a Go MySQL DSN.
/// The user is masked too, because it may be a token.
const USER_INFO: &str = r#"://([^\s"/:@]*:[^\s"]*|[^\s"/]+)@|([\w.-]+:[^\s"]+)@(?:tcp|unix)\("#;
const REMOVED: &str = "(removed)";

pub struct Mask {
    secrets: SecretIndex,
    user_info: Regex,
    patterns: Regex,
}

impl Mask {
    pub fn new(secrets: SecretIndex) -> anyhow::Result<Self> {
        Ok(Self {
            secrets,
            user_info: Regex::new(USER_INFO)?,
            patterns: Regex::new(&PATTERNS.map(|pattern| format!("(?:{pattern})")).join("|"))?,
        })
    }

    /// All filters see the original text, so that one replacement can't hide a secret from another filter.
    pub fn apply(&self, text: &str) -> String {
        let mut found = self.secrets.find(text.as_bytes());
        let users = self.user_info.captures_iter(text);
        let users = users.filter_map(|groups| groups.iter().flatten().nth(1));
        found.extend(
            users
                .chain(self.patterns.find_iter(text))
                .map(|one| (one.range(), REMOVED)),
        );
        found.sort_by_key(|(range, _)| range.start);
        let mut masked = Vec::new();
        let mut copied = 0;
        for (range, replacement) in found {
            if let Some(between) = text.as_bytes().get(copied..range.start) {
                masked.extend_from_slice(between);
                masked.extend_from_slice(replacement.as_bytes());
            }
            copied = copied.max(range.end);
        }
        masked.extend_from_slice(&text.as_bytes()[copied..]);
        String::from_utf8_lossy(&masked).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::{Mask, SecretIndex};
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::json;

    fn mask() -> Mask {
        let secret = |name: &str, kind: &str, data: serde_json::Value| -> Secret {
            serde_json::from_value(json!({
                "metadata": {"namespace": "shop", "name": name}, "type": kind, "stringData": {}, "data": data
            }))
            .expect("a secret")
        };
        let file = br#"{"db": {"password": "open \"sesame\"", "in": "kube-system", "x": "k3j9xqpz"}}
            url: postgres://app:swordfish@db
            requirepass letmein"#;
        let secrets = [
            secret("db", "Opaque", json!({"file": ByteString(file.to_vec())})),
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
        ];
        let mut index = SecretIndex::new().expect("an index");
        secrets.iter().for_each(|secret| index.add(secret).expect("room"));
        Mask::new(index).expect("a mask")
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
            r#"open "sesame""#,
            "k3j9xqpz",
            "swordfish",
            "letmein",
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
            "lifecycle hook ([login abc]) failed: abc",
            "Bearer abc-swordfish-def",
            r#"exec: \"redis-cli -a abc\""#,
            &"H4sI".repeat(50),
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
