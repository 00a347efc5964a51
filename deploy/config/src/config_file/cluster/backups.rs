//! The section `backups` of the cluster file. `trireme backup schedule` says the same with flags.

use crate::flags::duration;
use anyhow::{Context as _, ensure};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use yaml::Node;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const KEEP: usize = 28;

/// The cluster's scheduled backups. It holds no secret, only the paths of files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Policy {
    /// Take no scheduled backups. It isn't called `off`, which YAML 1.1 reads as `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "maybe_quoted")]
    pub disabled: bool,
    /// The interval between full backups. The default is `6h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// How many full backups are kept, in the bucket and by each server. The default is 28.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "maybe_quoted")]
    pub keep: Option<usize>,
    /// The absolute path in which each server saves backups.
    /// Without `s3`, the default is `backups` in its data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
    /// A bucket that gets full backups and all changes between them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// A file with the passphrase. Without it, the cluster keeps its passphrase, or generates one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// A place in an S3 bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct S3 {
    /// `s3://BUCKET/PREFIX`. The bucket must exist.
    pub url: String,
    /// The server's URL, such as `https://s3.example.com`. The default is Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The bucket's region. The default is `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// A file like `~/.aws/credentials`. The default is `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` in
    /// the environment, or a role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// A file with the authorities of the server's certificate. The default is those of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

impl Policy {
    pub(super) fn parse(node: &Node) -> anyhow::Result<Self> {
        let policy: Self = node.read("backups")?;
        let checked = policy.check();
        checked.with_context(|| format!("line {}: backups", node.line))?;
        Ok(policy)
    }

    /// Checks everything but the files and the bucket.
    ///
    /// # Errors
    /// Names the first field that is wrong.
    pub fn check(&self) -> anyhow::Result<()> {
        self.interval()?;
        ensure!(self.keep != Some(0), "`keep` must be at least 1");
        let s3 = self.s3.clone().unwrap_or_default();
        for (key, path) in [
            ("folder", &self.folder),
            ("key-file", &self.key_file),
            ("credentials-file", &s3.credentials_file),
            ("ca-file", &s3.ca_file),
        ] {
            ensure!(
                path.as_ref().is_none_or(|path| path.is_absolute()),
                "`{key}` must be an absolute path"
            );
        }
        Ok(())
    }

    pub fn interval(&self) -> anyhow::Result<Duration> {
        let every = self.every.as_deref().map_or(Ok(DEFAULT_INTERVAL), duration);
        Ok(every
            .context("`every` isn't a duration such as 6h")?
            .max(Duration::from_secs(1)))
    }

    pub fn kept(&self) -> usize {
        self.keep.unwrap_or(KEEP).max(1)
    }

    pub fn uses_folder(&self) -> bool {
        !self.disabled && (self.folder.is_some() || self.s3.is_none())
    }

    pub fn bucket(&self) -> Option<&S3> {
        self.s3.as_ref().filter(|_| !self.disabled)
    }
}

/// Reads a number or a boolean that may be in quotes, as in the other sections.
fn maybe_quoted<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(input: D) -> Result<T, D::Error> {
    let value = match Value::deserialize(input)? {
        Value::Null => return Ok(T::default()),
        Value::String(text) => text.parse().unwrap_or(Value::String(text)),
        value => value,
    };
    T::deserialize(value).map_err(D::Error::custom)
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
            std::collections::BTreeSet::from_iter(map.as_object().expect("a map").keys().cloned())
        };
        assert_eq!(keys(&all), keys(&schema["properties"]));
        assert_eq!(keys(&all["s3"]), keys(&schema["properties"]["s3"]["properties"]));
    }
}
