//! What signs the requests to a bucket: an access key, or a role. The variables are those of Amazon's SDKs.

use anyhow::{Context as _, ensure};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use trireme_host::files;

pub(super) const NEEDED: &str =
    "the bucket needs a credentials file, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a role";

type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// It holds secrets, so it doesn't implement `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Credentials {
    Key {
        id: String,
        secret: String,
        token: Option<String>,
    },
    Role(Role),
}

/// A source of temporary keys, which the client renews before they expire.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum Role {
    WebIdentity {
        arn: String,
        token_file: String,
        session: Option<String>,
        endpoint: Option<String>,
    },
    Task {
        path: String,
    },
    Container {
        url: String,
        token_file: Option<String>,
    },
    Instance {
        endpoint: Option<String>,
    },
}

pub(super) fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Credentials {
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        Self::parse(&files::read(file)?).with_context(|| {
            format!(
                "{} lacks aws_access_key_id or aws_secret_access_key in [default]",
                file.display()
            )
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let mut values = BTreeMap::new();
        let mut is_default = true;
        for line in text.lines().map(str::trim) {
            if line.starts_with('[') {
                is_default = line == "[default]";
            } else if is_default && let Some((name, value)) = line.split_once('=') {
                values.insert(name.trim().to_uppercase(), value.trim().to_owned());
            }
        }
        Self::key(&|name| values.get(name).cloned())
    }

    fn key(value: Variables<'_>) -> Option<Self> {
        Some(Self::Key {
            id: value("AWS_ACCESS_KEY_ID")?,
            secret: value("AWS_SECRET_ACCESS_KEY")?,
            token: value("AWS_SESSION_TOKEN"),
        })
    }

    /// Returns what the variables name. The instance's role is the default only for Amazon's own servers,
    /// because no other should see its token.
    pub(super) fn named(value: Variables<'_>, is_amazon: bool) -> anyhow::Result<Self> {
        if value("AWS_ACCESS_KEY_ID")
            .or(value("AWS_SECRET_ACCESS_KEY"))
            .is_some()
        {
            return Self::key(value).context(NEEDED);
        }
        if let Some(role) = Role::named(value)? {
            return Ok(Self::Role(role));
        }
        let endpoint =
            value("AWS_EC2_METADATA_SERVICE_ENDPOINT").map(|url| url.trim_end_matches('/').to_owned());
        let is_disabled =
            value("AWS_EC2_METADATA_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true"));
        ensure!(!is_disabled && (is_amazon || endpoint.is_some()), NEEDED);
        Ok(Self::Role(Role::Instance { endpoint }))
    }

    /// Returns the credentials for this process. A role in its environment replaces a stored role, because a
    /// container's address for it changes with each start.
    pub fn for_this_process(&self) -> anyhow::Result<Self> {
        Ok(match self {
            Self::Role(stored) => Self::Role(Role::named(&environment)?.unwrap_or_else(|| stored.clone())),
            Self::Key { .. } => self.clone(),
        })
    }

    pub fn expires(&self) -> bool {
        matches!(self, Self::Key { token: Some(_), .. })
    }

    pub(super) fn configure(&self, builder: AmazonS3Builder) -> AmazonS3Builder {
        let settings = match self.clone() {
            Self::Key { id, secret, token } => vec![
                (Setting::AccessKeyId, Some(id)),
                (Setting::SecretAccessKey, Some(secret)),
                (Setting::Token, token),
            ],
            Self::Role(Role::WebIdentity {
                arn,
                token_file,
                session,
                endpoint,
            }) => vec![
                (Setting::RoleArn, Some(arn)),
                (Setting::WebIdentityTokenFile, Some(token_file)),
                (Setting::RoleSessionName, session),
                (Setting::StsEndpoint, endpoint),
            ],
            Self::Role(Role::Task { path }) => vec![(Setting::ContainerCredentialsRelativeUri, Some(path))],
            Self::Role(Role::Container { url, token_file }) => vec![
                (Setting::ContainerCredentialsFullUri, Some(url)),
                // Without a file, the library would take the instance's role instead.
                (
                    Setting::ContainerAuthorizationTokenFile,
                    token_file.or(Some("/dev/null".to_owned())),
                ),
            ],
            Self::Role(Role::Instance { endpoint }) => vec![(Setting::MetadataEndpoint, endpoint)],
        };
        let given = settings
            .into_iter()
            .filter_map(|(setting, value)| Some((setting, value?)));
        given.fold(builder, |builder, (setting, value)| {
            builder.with_config(setting, value)
        })
    }
}

impl Role {
    fn named(value: Variables<'_>) -> anyhow::Result<Option<Self>> {
        if let Some(token_file) = value("AWS_WEB_IDENTITY_TOKEN_FILE") {
            return Ok(Some(Self::WebIdentity {
                arn: value("AWS_ROLE_ARN").context("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?,
                token_file,
                session: value("AWS_ROLE_SESSION_NAME"),
                endpoint: value("AWS_ENDPOINT_URL_STS"),
            }));
        }
        if let Some(path) = value("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
            return Ok(Some(Self::Task { path }));
        }
        let token_file = value("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        ensure!(
            token_file.is_some() || value("AWS_CONTAINER_AUTHORIZATION_TOKEN").is_none(),
            "AWS_CONTAINER_AUTHORIZATION_TOKEN isn't supported; use AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
        );
        Ok(value("AWS_CONTAINER_CREDENTIALS_FULL_URI").map(|url| Self::Container { url, token_file }))
    }
}

#[cfg(test)]
mod tests {
    use super::Credentials;

    #[test]
    fn the_default_profile_is_read_and_stored_as_earlier_releases_do() {
        let text =
            "[default]\naws_access_key_id = a\naws_secret_access_key = b=\n[other]\naws_access_key_id = c";
        let stored = r#"{"id":"a","secret":"b=","token":null}"#;
        let found = Credentials::parse(text).expect("credentials");
        assert_eq!(serde_json::to_string(&found).expect("JSON"), stored);
        assert!(found == serde_json::from_str(stored).expect("valid"));
        assert!(Credentials::parse(&text.replace("default", "mine")).is_none());
    }

    #[test]
    fn the_instances_role_is_no_substitute_for_a_mistake_or_for_another_providers_key() {
        let works = |set: &str, is_amazon| {
            Credentials::named(&|name| (name == set).then(|| "true".to_owned()), is_amazon).is_ok()
        };
        assert!(works("", true) && !works("", false));
        for name in [
            "AWS_ACCESS_KEY_ID",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_EC2_METADATA_DISABLED",
        ] {
            assert!(!works(name, true), "{name}");
        }
    }
}
