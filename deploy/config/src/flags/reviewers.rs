//! Flags of the API server for authentication and authorization, with upstream's names.

use super::durations::period;
use anyhow::{Context as _, bail, ensure};
use apiserver_server::{
    AbacPolicy, Anonymous, ApiServer, AuthorizationWebhookConfig, AuthorizerConfig, TokenWebhookConfig,
};
use clap::Args;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;
use trireme_host::files::read;

/// Upstream's timeout for the webhook in `--authorization-webhook-config-file`.
const AUTHORIZATION_TIMEOUT: Duration = Duration::from_secs(30);
const WEBHOOK: &str = "Webhook";

#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Reviewers {
    /// Accept requests without credentials as the user system:anonymous [default: true]
    #[arg(long, value_name = "BOOL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous_auth: Option<bool>,
    /// File with an AuthenticationConfiguration of apiserver.config.k8s.io: token issuers and
    /// anonymous access
    #[arg(long, value_name = "FILE", conflicts_with_all = ["oidc_issuer_url", "anonymous_auth"])]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication_config: Option<PathBuf>,
    /// Kubeconfig of a webhook that authenticates unknown tokens
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication_token_webhook_config_file: Option<PathBuf>,
    /// Version of TokenReview that the webhook expects, v1 or v1beta1 [default: v1beta1]
    #[arg(
        long,
        value_name = "VERSION",
        requires = "authentication_token_webhook_config_file"
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication_token_webhook_version: Option<String>,
    /// How long the authentication webhook's responses are cached [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = checked, requires = "authentication_token_webhook_config_file")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication_token_webhook_cache_ttl: Option<String>,
    /// Authorizers, in order: Node, RBAC, Webhook, AlwaysAllow, AlwaysDeny [default: Node,RBAC]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub authorization_mode: Vec<String>,
    /// File with an AuthorizationConfiguration of apiserver.config.k8s.io
    #[arg(long, value_name = "FILE", conflicts_with_all = ["authorization_mode", "authorization_webhook_config_file"])]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization_config: Option<PathBuf>,
    /// Kubeconfig of the webhook for the mode Webhook
    #[arg(long, value_name = "FILE", requires = "authorization_mode")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization_webhook_config_file: Option<PathBuf>,
    /// Version of SubjectAccessReview that the webhook expects, v1 or v1beta1 [default: v1beta1]
    #[arg(long, value_name = "VERSION", requires = "authorization_webhook_config_file")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization_webhook_version: Option<String>,
    /// How long the authorization webhook's "authorized" responses are cached [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = checked, requires = "authorization_webhook_config_file")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization_webhook_cache_authorized_ttl: Option<String>,
    /// How long the authorization webhook's "unauthorized" responses are cached [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = checked, requires = "authorization_webhook_config_file")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization_webhook_cache_unauthorized_ttl: Option<String>,
    /// The policy of the mode ABAC, which exists only under the name kube-apiserver.
    #[arg(skip)]
    #[serde(skip)]
    pub abac: Option<AbacPolicy>,
}

/// Validates a duration and returns its original text, so that configuration files keep the user's spelling.
fn checked(text: &str) -> anyhow::Result<String> {
    period(text).map(|_| text.to_owned())
}

fn duration_or(given: Option<&String>, default: Duration) -> anyhow::Result<Duration> {
    given.map_or(Ok(default), |text| period(text))
}

fn version_or_default(given: Option<&String>) -> String {
    given.cloned().unwrap_or_else(|| "v1beta1".to_owned())
}

impl Reviewers {
    /// Configures the server according to these flags.
    pub fn apply(&self, mut server: ApiServer) -> anyhow::Result<ApiServer> {
        if let Some(file) = &self.authentication_config {
            server = server
                .with_authentication(&read(file)?)
                .with_context(|| file.display().to_string())?;
        }
        if self.anonymous_auth == Some(false) {
            server = server.with_anonymous(Anonymous::Nowhere);
        }
        if let Some(file) = &self.authentication_token_webhook_config_file {
            let ttl = self.authentication_token_webhook_cache_ttl.as_ref();
            server = server.with_token_webhook(&TokenWebhookConfig {
                config_file: file.clone(),
                version: version_or_default(self.authentication_token_webhook_version.as_ref()),
                cache_ttl: duration_or(ttl, Duration::from_secs(120))?,
            })?;
        }
        if let Some(file) = &self.authorization_config {
            let authorizers =
                AuthorizerConfig::read_all(&read(file)?).with_context(|| file.display().to_string())?;
            return server.with_authorizers(&authorizers);
        }
        if self.authorization_mode.is_empty() {
            return Ok(server);
        }
        server.with_authorizers(&self.authorizers()?)
    }

    pub(crate) fn authorizers(&self) -> anyhow::Result<Vec<AuthorizerConfig>> {
        let modes = &self.authorization_mode;
        ensure!(
            self.authorization_webhook_config_file.is_none() || modes.iter().any(|mode| mode == WEBHOOK),
            "--authorization-webhook-config-file needs the mode Webhook in --authorization-mode"
        );
        let mut authorizers = Vec::new();
        for (i, mode) in modes.iter().enumerate() {
            ensure!(
                !modes[..i].contains(mode),
                "--authorization-mode has {mode} twice"
            );
            let abac = self.abac.clone().filter(|_| mode == "ABAC");
            let known = abac
                .map(AuthorizerConfig::Abac)
                .or_else(|| AuthorizerConfig::named(mode));
            authorizers.push(match (known, mode.as_str()) {
                (Some(authorizer), _) => authorizer,
                (None, WEBHOOK) => AuthorizerConfig::Webhook(self.webhook()?),
                _ => bail!("--authorization-mode {mode}: unknown authorizer"),
            });
        }
        Ok(authorizers)
    }

    fn webhook(&self) -> anyhow::Result<AuthorizationWebhookConfig> {
        let file = self.authorization_webhook_config_file.as_ref();
        let yes = &self.authorization_webhook_cache_authorized_ttl;
        let no = &self.authorization_webhook_cache_unauthorized_ttl;
        Ok(AuthorizationWebhookConfig {
            name: "default".to_owned(),
            config_file: file
                .context("the mode Webhook needs --authorization-webhook-config-file")?
                .clone(),
            version: version_or_default(self.authorization_webhook_version.as_ref()),
            authorized_ttl: duration_or(yes.as_ref(), Duration::from_secs(300))?,
            unauthorized_ttl: duration_or(no.as_ref(), Duration::from_secs(30))?,
            timeout: AUTHORIZATION_TIMEOUT,
            denies_on_failure: false,
            match_conditions: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{AuthorizerConfig, Reviewers};

    fn modes(modes: &[&str], webhook: Option<&str>) -> Result<Vec<AuthorizerConfig>, String> {
        let reviewers = Reviewers {
            authorization_mode: modes.iter().map(|&mode| mode.to_owned()).collect(),
            authorization_webhook_config_file: webhook.map(Into::into),
            ..Reviewers::default()
        };
        reviewers.authorizers().map_err(|error| error.to_string())
    }

    #[test]
    fn modes_are_authorizers_in_their_order() {
        let authorizers = modes(&["Webhook", "RBAC"], Some("file")).expect("good");
        std::assert_matches!(
            authorizers.as_slice(),
            [AuthorizerConfig::Webhook(_), AuthorizerConfig::Rbac]
        );
        for (given, webhook, why) in [
            (["Node", "Node"], None, "has Node twice"),
            (["Node", "ABAC"], None, "ABAC: unknown authorizer"),
            (
                ["Node", "Webhook"],
                None,
                "needs --authorization-webhook-config-file",
            ),
            (["Node", "RBAC"], Some("file"), "needs the mode Webhook"),
        ] {
            let error = modes(&given, webhook).expect_err("rejected");
            assert!(error.contains(why), "{error}");
        }
    }
}
