//! The authorizers and their order: upstream's `--authorization-mode`, or an `AuthorizationConfiguration`.
//!
//! An unknown field in the file is an error, because a misspelt restriction must not be ignored.
//!
//! Follows `apis/apiserver/validation` of `k8s.io/apiserver` 1.36.

use super::{AuthorizationWebhookConfig, Authorizers, ChainEntry, WebhookAuthorizer};
use anyhow::{Context as _, ensure};
use apiserver_core::authorization::AbacPolicy;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use support::Env;

const GROUP: &str = "apiserver.config.k8s.io/";
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const AUTHORIZED_TTL: Duration = Duration::from_secs(300);
const UNAUTHORIZED_TTL: Duration = Duration::from_secs(30);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    authorizers: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    webhook: Option<Webhook>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Webhook {
    #[serde(default, rename = "authorizedTTL")]
    authorized_ttl: String,
    #[serde(default = "yes")]
    cache_authorized_requests: bool,
    #[serde(default, rename = "unauthorizedTTL")]
    unauthorized_ttl: String,
    #[serde(default = "yes")]
    cache_unauthorized_requests: bool,
    timeout: String,
    subject_access_review_version: String,
    #[serde(default)]
    match_condition_subject_access_review_version: String,
    failure_policy: FailurePolicy,
    connection_info: ConnectionInfo,
    #[serde(default)]
    match_conditions: Vec<MatchCondition>,
}

fn yes() -> bool {
    true
}

#[derive(Deserialize, PartialEq)]
enum FailurePolicy {
    NoOpinion,
    Deny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConnectionInfo {
    #[serde(rename = "type")]
    kind: ConnectionKind,
    #[serde(rename = "kubeConfigFile")]
    path: PathBuf,
}

#[derive(Deserialize)]
enum ConnectionKind {
    KubeConfigFile,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MatchCondition {
    expression: String,
}

/// The configuration of one authorizer. The variants have upstream's names.
#[derive(Debug, Clone)]
pub enum AuthorizerConfig {
    Node,
    Rbac,
    Abac(AbacPolicy),
    AlwaysAllow,
    AlwaysDeny,
    Webhook(AuthorizationWebhookConfig),
}

impl AuthorizerConfig {
    /// Returns the authorizer with this name. Returns `None` for unknown names, and for `ABAC` and `Webhook`, which need
    /// further settings.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "Node" => Some(Self::Node),
            "RBAC" => Some(Self::Rbac),
            "AlwaysAllow" => Some(Self::AlwaysAllow),
            "AlwaysDeny" => Some(Self::AlwaysDeny),
            _ => None,
        }
    }

    /// Reads an `AuthorizationConfiguration`.
    ///
    /// # Errors
    /// When the document is invalid. The error names the field.
    pub fn read_all(text: &str) -> anyhow::Result<Vec<Self>> {
        let document: Document = yaml::from_slice_strict(text.as_bytes())?;
        let version = &document.api_version;
        let kind = &document.kind;
        ensure!(
            kind == "AuthorizationConfiguration" && version.starts_with(GROUP),
            "{version:?} {kind:?} isn't an AuthorizationConfiguration of apiserver.config.k8s.io"
        );
        ensure!(!document.authorizers.is_empty(), "authorizers: Required value");
        let mut names = BTreeSet::new();
        let mut kinds = BTreeSet::new();
        let read = document.authorizers.into_iter().enumerate().map(|(i, entry)| {
            let Entry { kind, name, webhook } = entry;
            ensure!(!name.is_empty(), "authorizers[{i}].name: Required value");
            ensure!(
                names.insert(name.clone()),
                "authorizers[{i}].name: duplicate value {name:?}"
            );
            if kind == "Webhook" {
                let field_path = || format!("authorizers[{i}].webhook");
                let webhook = webhook.context("Required value when type is Webhook");
                return webhook
                    .and_then(|webhook| webhook.read(name))
                    .with_context(field_path);
            }
            ensure!(
                webhook.is_none(),
                "authorizers[{i}].webhook: may only be set when type is Webhook"
            );
            let known = Self::named(&kind);
            let known = known.with_context(|| format!("authorizers[{i}].type: {kind:?} isn't supported"))?;
            ensure!(
                kinds.insert(kind.clone()),
                "authorizers[{i}].type: duplicate value {kind:?}"
            );
            Ok(known)
        });
        read.collect()
    }
}

impl Webhook {
    fn read(&self, name: String) -> anyhow::Result<AuthorizerConfig> {
        let timeout = duration("timeout", &self.timeout)?;
        ensure!(
            timeout > Duration::ZERO && timeout <= MAX_TIMEOUT,
            "timeout: must be more than 0s and at most 30s"
        );
        ensure!(
            self.match_conditions.is_empty() || self.match_condition_subject_access_review_version == "v1",
            "matchConditionSubjectAccessReviewVersion: must be v1 when matchConditions are set"
        );
        let ttl = |field: &str, given: &str, cached: bool, default| match (cached, given) {
            (false, _) => Ok(Duration::ZERO),
            (true, "") => Ok(default),
            (true, given) => duration(field, given),
        };
        let ConnectionInfo {
            kind: ConnectionKind::KubeConfigFile,
            path,
        } = &self.connection_info;
        let conditions = self.match_conditions.iter();
        Ok(AuthorizerConfig::Webhook(AuthorizationWebhookConfig {
            name,
            config_file: path.clone(),
            version: self.subject_access_review_version.clone(),
            authorized_ttl: ttl(
                "authorizedTTL",
                &self.authorized_ttl,
                self.cache_authorized_requests,
                AUTHORIZED_TTL,
            )?,
            unauthorized_ttl: ttl(
                "unauthorizedTTL",
                &self.unauthorized_ttl,
                self.cache_unauthorized_requests,
                UNAUTHORIZED_TTL,
            )?,
            timeout,
            denies_on_failure: self.failure_policy == FailurePolicy::Deny,
            match_conditions: conditions.map(|condition| condition.expression.clone()).collect(),
        }))
    }
}

fn duration(field: &str, text: &str) -> anyhow::Result<Duration> {
    let parsed =
        duration::parse_setting(text).with_context(|| format!("{field}: {text:?} isn't a duration"))?;
    Duration::try_from(parsed).with_context(|| format!("{field}: {text:?} is negative"))
}

impl Authorizers {
    pub(crate) fn from_configs(configs: &[AuthorizerConfig], env: &Env) -> anyhow::Result<Self> {
        ensure!(!configs.is_empty(), "at least one authorizer is needed");
        let entries = configs.iter().map(|config| {
            Ok(match config {
                AuthorizerConfig::Node => ChainEntry::Node,
                AuthorizerConfig::Rbac => ChainEntry::Rbac,
                AuthorizerConfig::Abac(policy) => ChainEntry::Abac(policy.clone()),
                AuthorizerConfig::AlwaysAllow => ChainEntry::AlwaysAllow,
                AuthorizerConfig::AlwaysDeny => ChainEntry::AlwaysDeny,
                AuthorizerConfig::Webhook(config) => {
                    let webhook = WebhookAuthorizer::new(config, env)
                        .with_context(|| format!("failed to configure the authorizer {:?}", config.name))?;
                    ChainEntry::Webhook(Box::new(webhook))
                }
            })
        });
        Ok(Self::new(entries.collect::<anyhow::Result<_>>()?))
    }
}

#[cfg(test)]
mod tests {
    use super::AuthorizerConfig;
    use std::time::Duration;

    const GOOD: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers:
- {type: Node, name: node}
- type: Webhook
  name: company
  webhook:
    timeout: 3s
    authorizedTTL: 1m
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    failurePolicy: Deny
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: /etc/company.yaml}
    matchConditions: [{expression: has(request.resourceAttributes)}]
- {type: RBAC, name: rbac}
";

    #[test]
    fn a_configuration_lists_authorizers_in_their_order() {
        let authorizers = AuthorizerConfig::read_all(GOOD).expect("good");
        let [
            AuthorizerConfig::Node,
            AuthorizerConfig::Webhook(webhook),
            AuthorizerConfig::Rbac,
        ] = authorizers.as_slice()
        else {
            panic!("{authorizers:?}");
        };
        assert_eq!(webhook.timeout, Duration::from_secs(3));
        assert_eq!(webhook.authorized_ttl, Duration::from_secs(60));
        assert_eq!(webhook.unauthorized_ttl, Duration::from_secs(30));
        assert!(webhook.denies_on_failure);
    }

    #[test]
    fn wrong_configurations_are_rejected() {
        for (from, to, why) in [
            ("timeout: 3s", "timeout: 3m", "authorizers[1].webhook"),
            (
                "/etc/company.yaml",
                "[a]",
                "connectionInfo.kubeConfigFile: expected a string",
            ),
            ("type: Node", "type: ABAC", "\"ABAC\" isn't supported"),
            ("type: Node", "type: RBAC", "duplicate value \"RBAC\""),
            ("name: node", "name: rbac", "duplicate value \"rbac\""),
            ("failurePolicy: Deny", "failurePolicy: No", "unknown variant `No`"),
            ("failurePolicy: Deny", "x: y", "unknown field `x`"),
            (
                "kind: AuthorizationConfiguration",
                "kind: X",
                "isn't an AuthorizationConfiguration",
            ),
        ] {
            let error = AuthorizerConfig::read_all(&GOOD.replace(from, to)).expect_err("rejected");
            assert!(format!("{error:#}").contains(why), "{error:#}");
        }
    }
}
