//! Authenticates bearer tokens by sending a `TokenReview` to a webhook.
//!
//! Follows `apiserver/plugin/pkg/authenticator/token/webhook` (Kubernetes 1.36).

use crate::user::{UserInfo, owned};
use crate::webhook::{ResponseCache, ReviewError, ReviewServer};
use anyhow::ensure;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::authentication_v1::TokenReview;
use std::path::PathBuf;
use std::time::Duration;
use support::Env;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of the token webhook: upstream's `--authentication-token-webhook-*` flags.
#[derive(Debug, Clone)]
pub struct TokenWebhookConfig {
    /// The kubeconfig file with the webhook's address and credentials.
    pub config_file: PathBuf,
    /// The API version of the `TokenReview`: `v1` or `v1beta1`.
    pub version: String,
    /// How long responses are cached.
    pub cache_ttl: Duration,
}

/// Why the webhook neither accepted nor rejected a token.
#[derive(Debug, thiserror::Error)]
enum TokenReviewError {
    #[error(transparent)]
    Call(#[from] ReviewError),
    #[error("the webhook's response has no status")]
    NoStatus,
    #[error("the webhook's response has no username")]
    NoUsername,
    #[error("{message}")]
    Reported { message: String },
}

pub(crate) struct TokenWebhook {
    server: ReviewServer,
    api_version: String,
    cache_ttl: Duration,
    cache: ResponseCache<Option<(UserInfo, Vec<String>)>>,
}

impl TokenWebhook {
    pub(crate) fn new(config: &TokenWebhookConfig, env: &Env) -> anyhow::Result<Self> {
        let version = &config.version;
        ensure!(
            matches!(version.as_str(), "v1" | "v1beta1"),
            "there is no TokenReview of authentication.k8s.io/{version}: use v1 or v1beta1"
        );
        Ok(Self {
            server: ReviewServer::read(&config.config_file, env)?,
            api_version: format!("authentication.k8s.io/{version}"),
            cache_ttl: config.cache_ttl,
            cache: ResponseCache::default(),
        })
    }

    /// Checks that the webhook reviews tokens, with one that belongs to nobody.
    pub(crate) async fn probe(&self, timeout: Duration) -> Result<(), ReviewError> {
        let review = json!({"kind": "TokenReview", "apiVersion": self.api_version, "metadata": {},
            "spec": {"token": "trireme-probe"}});
        match self.server.post(&review, timeout).await {
            Err(error) if !error.is_rejection() => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the token's user, and those of `audiences` for which the token is valid.
    /// Returns `None` if the webhook rejects the token or fails. `own` are this API server's audiences.
    pub(crate) async fn authenticate(
        &self,
        token: &str,
        audiences: &[String],
        own: &[String],
    ) -> Option<(UserInfo, Vec<String>)> {
        let review = json!({"kind": "TokenReview", "apiVersion": self.api_version, "metadata": {},
            "spec": {"token": token, "audiences": audiences}});
        let call = async {
            let response = self.server.post(&review, RESPONSE_TIMEOUT).await?;
            Ok::<_, TokenReviewError>((owner(&response, audiences, own)?, self.cache_ttl))
        };
        match self.cache.get_or_call(&review, call).await {
            Ok(found) => found,
            Err(error) => {
                log_limit::warn!(%error, "failed to call the token webhook; rejecting the token");
                None
            }
        }
    }
}

/// Reads the user from a `TokenReview` response. If the response names no audiences, the token is valid only
/// for this API server's audiences.
fn owner(
    response: &Value,
    audiences: &[String],
    own: &[String],
) -> Result<Option<(UserInfo, Vec<String>)>, TokenReviewError> {
    let status = TokenReview::new(response).status().present();
    let status = status.ok_or(TokenReviewError::NoStatus)?;
    if !status.authenticated() {
        return match status.error() {
            "" => Ok(None),
            error => Err(TokenReviewError::Reported {
                message: error.to_owned(),
            }),
        };
    }
    let named = status.audiences();
    let good_for: Vec<String> = audiences
        .iter()
        .filter(|audience| {
            if named.is_empty() {
                own.contains(audience)
            } else {
                named.contains(audience)
            }
        })
        .cloned()
        .collect();
    if good_for.is_empty() {
        return Ok(None);
    }
    let user = status.user();
    if user.username().is_empty() {
        return Err(TokenReviewError::NoUsername);
    }
    let extra = user.extra().iter();
    let user = UserInfo {
        username: user.username().to_owned(),
        uid: user.uid().to_owned(),
        groups: owned(user.groups()),
        extra: extra
            .map(|(key, values)| (key.to_lowercase(), owned(values)))
            .collect(),
        ..UserInfo::default()
    };
    Ok(Some((user, good_for)))
}

#[cfg(test)]
mod tests {
    use super::owner;
    use jsontree::{Value, json};

    fn good_for(status: &Value, audiences: &[&str]) -> Result<Option<Vec<String>>, String> {
        let audiences: Vec<String> = audiences.iter().map(|&audience| audience.to_owned()).collect();
        let found = owner(&json!({"status": status}), &audiences, &["api".to_owned()])
            .map_err(|error| error.to_string())?;
        Ok(found.map(|(_, good_for)| good_for))
    }

    #[test]
    fn a_token_is_good_for_the_audiences_that_both_sides_name() {
        let status =
            json!({"authenticated": true, "user": {"username": "ann"}, "audiences": ["api", "other"]});
        assert_eq!(
            good_for(&status, &["other", "third"]),
            Ok(Some(vec!["other".to_owned()]))
        );
        assert_eq!(good_for(&status, &["third"]), Ok(None));
        let unaware = json!({"authenticated": true, "user": {"username": "ann"}});
        assert_eq!(good_for(&unaware, &["api"]), Ok(Some(vec!["api".to_owned()])));
        assert_eq!(good_for(&unaware, &["other"]), Ok(None));
    }

    #[test]
    fn an_unknown_token_is_not_a_failure_but_an_error_is() {
        assert_eq!(good_for(&json!({"authenticated": false}), &["api"]), Ok(None));
        assert_eq!(
            good_for(&json!({"error": "database is down"}), &["api"]),
            Err("database is down".to_owned())
        );
    }
}
