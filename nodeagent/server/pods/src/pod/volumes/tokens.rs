//! Requests and caches the service account tokens of projected volumes, and rotates them before they expire.

use super::MountError;
use jiff::{SignedDuration, Timestamp};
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
const MAX_ROTATION_INTERVAL: Duration = Duration::from_hours(24);
/// A token has the times of its server's clock. Clocks that differ by this much make it suspect.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_mins(5);
/// How long a token is used whose times don't fit the node's clock. The wrong clock may be corrected any time.
const SUSPECT_INTERVAL: Duration = Duration::from_secs(60);

/// The cached tokens by volume name and path.
#[derive(Default)]
pub(super) struct Tokens(Mutex<BTreeMap<(String, String), Token>>);

#[derive(Clone)]
struct Token {
    text: String,
    rotate_at: Instant,
    /// When it arrived, by the monotonic clock and by the wall clock.
    received: (Instant, Timestamp),
}

impl Token {
    fn new(text: String, requested: Duration, expires_at: Option<Timestamp>, now: Timestamp) -> Self {
        let left = expires_at.map(|end| end.duration_since(now));
        let life = left.map_or(requested, |left| left.unsigned_abs().min(requested));
        // A server may shorten a token's life, but one that is over or longer than requested shows a wrong clock.
        let is_suspect = left.is_some_and(|left| {
            left.is_negative() || (left - CLOCK_TOLERANCE).as_secs_f64() > requested.as_secs_f64()
        });
        let longest = if is_suspect {
            SUSPECT_INTERVAL
        } else {
            MAX_ROTATION_INTERVAL
        };
        Self {
            text,
            rotate_at: Instant::now() + life.mul_f64(ROTATE_AFTER).min(longest),
            received: (Instant::now(), now),
        }
    }

    /// A step of the clock makes a token due too, because the servers' clocks have probably made it as well.
    fn is_due(&self, now: Timestamp) -> bool {
        let (instant, time) = self.received;
        let step = now.duration_since(time).as_secs_f64() - instant.elapsed().as_secs_f64();
        self.rotate_at <= Instant::now() || step.abs() > CLOCK_TOLERANCE.as_secs_f64()
    }
}

impl Tokens {
    /// Whether a token has to be rotated.
    pub fn are_due(&self, now: Timestamp) -> bool {
        self.0.lock().values().any(|token| token.is_due(now))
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
            && !kept.is_due(context.env.clock.now())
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
    let expires_at = status.expiration_timestamp.map(|time| time.0);
    Ok(Token::new(text, requested, expires_at, context.env.clock.now()))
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

#[cfg(test)]
mod tests {
    use super::{Duration, SUSPECT_INTERVAL, Timestamp, Token};

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn a_token_from_a_wrong_clock_is_replaced_soon() {
        let now = Timestamp::UNIX_EPOCH + HOUR * 100;
        let [right, from_early_server, from_late_server] = [now, now + HOUR * 2, now - HOUR * 2]
            .map(|issued| Token::new(String::new(), HOUR, Some(issued + HOUR), now));
        assert!(right.is_due(now - HOUR) && right.is_due(now + HOUR));
        assert!(!from_early_server.is_due(now));
        tokio::time::advance(SUSPECT_INTERVAL).await;
        let later = now + SUSPECT_INTERVAL;
        assert!(!right.is_due(later) && from_early_server.is_due(later) && from_late_server.is_due(later));
    }
}
