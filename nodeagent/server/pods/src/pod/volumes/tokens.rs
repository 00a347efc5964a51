//! Requests and caches the service account tokens of projected volumes, and rotates them before they expire.

use super::MountError;
use k8s_openapi::api::authentication::v1::{
    BoundObjectReference, TokenRequest, TokenRequestSpec, TokenRequestStatus,
};
use nodeagent_core::{FileEntry, PodModel, TokenProjection};
use nodeagent_server_runtime::context::Context;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::time::{Duration, Instant};

/// A token is rotated after this fraction of its lifetime, or after a day if that is sooner.
const ROTATE_AFTER: f64 = 0.8;
const MAX_ROTATION_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The cached tokens by volume name and path.
#[derive(Default)]
pub(super) struct Tokens(Mutex<BTreeMap<(String, String), Token>>);

#[derive(Clone)]
struct Token {
    text: String,
    rotate_at: Instant,
}

impl Tokens {
    /// Whether a token has to be rotated.
    pub fn are_due(&self) -> bool {
        self.0
            .lock()
            .values()
            .any(|token| token.rotate_at <= Instant::now())
    }

    /// Adds the current tokens to a volume's `files`.
    pub async fn add(
        &self,
        context: &Context,
        model: &PodModel,
        volume: &str,
        wanted: Vec<TokenProjection>,
        mut files: BTreeMap<String, FileEntry>,
    ) -> Result<BTreeMap<String, FileEntry>, MountError> {
        for token in wanted {
            let text = self.current(context, model, volume, &token).await?;
            let entry = FileEntry {
                data: text.into_bytes(),
                mode: token.mode,
                owner: token.owner,
            };
            files.insert(token.path, entry);
        }
        Ok(files)
    }

    async fn current(
        &self,
        context: &Context,
        model: &PodModel,
        volume: &str,
        wanted: &TokenProjection,
    ) -> Result<String, MountError> {
        let key = (volume.to_owned(), wanted.path.clone());
        let kept = self.0.lock().get(&key).cloned();
        if let Some(kept) = &kept
            && kept.rotate_at > Instant::now()
        {
            return Ok(kept.text.clone());
        }
        match request(context, model, wanted).await {
            Ok(token) => {
                let text = token.text.clone();
                self.0.lock().insert(key, token);
                Ok(text)
            }
            // Keep the old token, which may still be valid.
            Err(error) => match kept {
                Some(kept) => {
                    tracing::warn!( %error, "failed to renew a service account token; keeping the old one");
                    Ok(kept.text)
                }
                None => Err(MountError::Token(Box::new(error))),
            },
        }
    }
}

async fn request(context: &Context, model: &PodModel, wanted: &TokenProjection) -> Result<Token, MountError> {
    let seconds = wanted.expiration_seconds;
    let status = fetch(context, model, wanted.audience.as_deref(), Some(seconds)).await?;
    let text = status.token.ok_or(MountError::NoToken)?;
    let requested = Duration::from_secs(u64::try_from(seconds).unwrap_or(3600));
    let life = status
        .expiration_timestamp
        .map(|t| t.0.duration_since(context.env.clock.now()))
        .and_then(|life| Duration::try_from(life).ok())
        // Cap the token's lifetime at the requested one, because it would seem longer if the
        // node's clock is behind.
        .map_or(requested, |life| life.min(requested));
    let rotate_at = Instant::now() + life.mul_f64(ROTATE_AFTER).min(MAX_ROTATION_INTERVAL);
    Ok(Token { text, rotate_at })
}

/// Requests a token for the pod's service account that is bound to the pod.
pub(super) async fn fetch(
    context: &Context,
    model: &PodModel,
    audience: Option<&str>,
    expiration_seconds: Option<i64>,
) -> Result<TokenRequestStatus, MountError> {
    let account = model
        .pod
        .spec
        .as_ref()
        .and_then(|s| s.service_account_name.clone())
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "default".to_owned());
    let request = TokenRequest {
        spec: Some(TokenRequestSpec {
            audiences: Some(audience.into_iter().map(str::to_owned).collect()),
            expiration_seconds,
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: Some(model.name.clone()),
                uid: Some(model.uid.clone()),
            }),
        }),
        ..TokenRequest::default()
    };
    let response = context
        .objects
        .token(&model.namespace, &account, &request)
        .await?;
    Ok(response.status.unwrap_or_default())
}
