//! The section `backups` of the cluster file. `trireme backup schedule` says the same with flags.

use anyhow::Context as _;
use serde_json::{Value, json};
use trireme_formats::backup_policy::KEEP;
pub use trireme_formats::backup_policy::{Policy, S3};
use yaml::Node;

pub(super) fn parse(node: &Node) -> anyhow::Result<Policy> {
    let policy: Policy = node.read("backups")?;
    let checked = policy.check();
    checked.with_context(|| format!("line {}: backups", node.line))?;
    Ok(policy)
}

/// Returns the JSON schema of the section.
pub(super) fn schema() -> Value {
    let text = |description: &str| json!({"type": "string", "description": description});
    let path = |description: &str| json!({"type": "string", "pattern": "^/", "description": description});
    json!({
        "type": ["object", "null"],
        "description": "When backups are saved, and where. Without this section, the cluster keeps its policy",
        "additionalProperties": false,
        "properties": {
            "disabled": {"type": "boolean", "description": "Take no scheduled backups"},
            "every": text("Interval between full backups [default: 6h]"),
            "keep": {"type": "integer", "minimum": 1, "default": KEEP, "description": "Number of full backups to keep"},
            "folder": path("Directory for the backups, on each server [default without `s3`: `backups` in its data directory]"),
            "key-file": path("File that contains the passphrase [default: the cluster keeps the one that it has]"),
            "s3": {
                "type": "object",
                "description": "Bucket for the backups and all changes between them",
                "required": ["url"],
                "additionalProperties": false,
                "properties": {
                    "url": {"type": "string", "pattern": "^s3://", "description": "s3://BUCKET/PREFIX"},
                    "endpoint": text("S3 endpoint of the bucket [default: Amazon S3]"),
                    "region": text("Region of the bucket [default: us-east-1]"),
                    "credentials-file": path("File like ~/.aws/credentials [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a role]"),
                    "ca-file": path("CA certificates of the S3 endpoint [default: those of the system]"),
                },
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::{Policy, S3, schema};
    use crate::config_file::cluster::ClusterFile;
    use serde_json::Value;

    fn parse(section: &str) -> anyhow::Result<Option<Policy>> {
        let text = format!("apiVersion: trireme.io/v1\nkind: Cluster\nbackups: {section}");
        Ok(ClusterFile::parse(&text)?.expect("a cluster file").backups)
    }

    #[test]
    fn numbers_and_booleans_may_be_quoted() {
        for text in ["{keep: '7', disabled: 'true'}", "{keep: 7, disabled: yes}"] {
            let policy = parse(text).expect(text).expect("a policy");
            assert_eq!((policy.keep, policy.disabled), (Some(7), true));
        }
    }

    #[test]
    fn a_mistake_is_named_with_its_line_and_quotes_no_secret() {
        for (text, words) in [
            ("{every: often}", "`every`"),
            ("{keep: 0}", "`keep`"),
            ("{keep: many}", "keep"),
            ("{folder: 's3://bucket'}", "`folder`"),
            ("{key-file: here}", "`key-file`"),
            (
                "{s3: {url: 's3://bucket', credentials-file: here}}",
                "`credentials-file`",
            ),
            ("{s3: {region: here}}", "url"),
            ("{passphrase: hunter2}", "passphrase"),
            ("{s3: {url: 's3://bucket', secret-key: hunter2}}", "secret-key"),
        ] {
            let error = format!("{:#}", parse(text).expect_err(text));
            assert!(
                error.contains(words) && error.contains("line 3"),
                "{text}: {error}"
            );
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn the_schema_has_every_key() {
        let policy = Policy {
            disabled: true,
            every: Some("1h".into()),
            keep: Some(3),
            folder: Some("/b".into()),
            key_file: Some("/k".into()),
            s3: Some(S3 {
                url: "s3://bucket/a".into(),
                endpoint: Some("https://s3.example.com".into()),
                region: Some("here".into()),
                credentials_file: Some("/c".into()),
                ca_file: Some("/a".into()),
            }),
        };
        let all = serde_json::to_value(&policy).expect("JSON");
        let schema = schema();
        assert_eq!(parse(&all.to_string()).expect("valid"), Some(policy));
        let keys = |map: &Value| {
            map.as_object()
                .expect("a map")
                .keys()
                .cloned()
                .collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(keys(&all), keys(&schema["properties"]));
        assert_eq!(keys(&all["s3"]), keys(&schema["properties"]["s3"]["properties"]));
    }
}
