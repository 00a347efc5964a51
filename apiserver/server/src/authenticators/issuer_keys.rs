//! The signing keys of an OIDC issuer, as last fetched.
//!
//! An issuer may replace a key under the same id, and may withdraw one after a theft. So the keys are fetched again
//! when none verifies a token, and when they are old. While the issuer doesn't respond, the last ones stay in use.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsontree::Value;
use jwt::{Algorithm, DecodingKey, Jwk};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Anybody can send a token with a bad signature, so those cause at most one fetch in this time.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// A withdrawn key is accepted for at most this long, if the issuer responds.
const MAX_AGE: Duration = Duration::from_mins(5);

/// The keys of one response, each with its id.
#[derive(Default)]
pub(super) struct KeySet(Vec<(Option<String>, DecodingKey)>);

impl KeySet {
    /// Parses a JSON Web Key Set. It skips keys of unknown types, as RFC 7517 asks.
    pub(super) fn parse(json: &[u8]) -> anyhow::Result<Self> {
        let set: serde_json::Value = serde_json::from_slice(json)?;
        let keys = set["keys"]
            .as_array()
            .context("the response has no list of keys")?;
        let usable = keys.iter().cloned().filter_map(|mut key| {
            // Some issuers write the modulus as a signed number, which the verifier would refuse.
            if let Some(modulus) = key["n"]
                .as_str()
                .and_then(|text| URL_SAFE_NO_PAD.decode(text).ok())
            {
                key["n"] = URL_SAFE_NO_PAD
                    .encode(modulus.strip_prefix(&[0]).unwrap_or(&modulus))
                    .into();
            }
            let key: Jwk = serde_json::from_value(key).ok()?;
            Some((key.common.key_id.clone(), DecodingKey::from_jwk(&key).ok()?))
        });
        Ok(Self(usable.collect()))
    }

    /// Returns the token's claims if a key with this id has signed it. Without an id, any key may have.
    pub(super) fn verify(&self, token: &str, id: Option<&str>, algorithm: Algorithm) -> Option<Value> {
        let mut named = self
            .0
            .iter()
            .filter(|(own, _)| id.is_none() || own.as_deref() == id);
        named.find_map(|(_, key)| jwt::verify(token, key, algorithm).ok())
    }
}

#[derive(Default)]
pub(super) struct IssuerKeys {
    keys: parking_lot::Mutex<Arc<KeySet>>,
    /// When the last fetch began. It is locked during a fetch.
    asked: Mutex<Option<Instant>>,
}

impl IssuerKeys {
    /// Returns what `attempt` gives with the issuer's keys, after a `fetch` if one is needed and allowed.
    pub(super) async fn with<T>(
        &self,
        attempt: impl Fn(&KeySet) -> Option<T>,
        fetch: impl Future<Output = anyhow::Result<KeySet>>,
    ) -> Option<T> {
        let current = || Arc::clone(&self.keys.lock());
        let before = current();
        let outcome = attempt(&before);
        // A token with a known key doesn't wait for the fetch of another request.
        let (mut asked, interval) = if outcome.is_some() {
            let Ok(asked) = self.asked.try_lock() else {
                return outcome;
            };
            (asked, MAX_AGE)
        } else {
            (self.asked.lock().await, MIN_FETCH_INTERVAL)
        };
        if asked.is_none_or(|at| at.elapsed() >= interval) {
            *asked = Some(Instant::now());
            match fetch.await {
                Ok(keys) => *self.keys.lock() = Arc::new(keys),
                Err(error) => {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to fetch the keys of an OIDC issuer"
                    );
                }
            }
        }
        drop(asked);
        let after = current();
        if Arc::ptr_eq(&before, &after) {
            outcome
        } else {
            attempt(&after)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a token of the key `used` is accepted while the issuer serves the key `served`, or doesn't respond.
    async fn accepts(keys: &IssuerKeys, used: &str, served: Option<&str>) -> bool {
        let has_key = |set: &KeySet| {
            set.0
                .iter()
                .any(|(id, _)| id.as_deref() == Some(used))
                .then_some(())
        };
        let fetch = async {
            let id = served.context("no response")?;
            Ok(KeySet(vec![(
                Some(id.to_owned()),
                DecodingKey::from_secret(b"a secret")?,
            )]))
        };
        keys.with(has_key, fetch).await.is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_that_fails_causes_a_fetch_and_that_ends_the_replaced_key() {
        let keys = IssuerKeys::default();
        assert!(accepts(&keys, "old", Some("old")).await);
        assert!(!accepts(&keys, "new", Some("new")).await, "fetches are limited");
        tokio::time::advance(MIN_FETCH_INTERVAL).await;
        assert!(accepts(&keys, "new", Some("new")).await);
        assert!(!accepts(&keys, "old", Some("new")).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_withdrawn_key_ends_by_itself_but_not_because_the_issuer_is_silent() {
        let keys = IssuerKeys::default();
        assert!(accepts(&keys, "old", Some("old")).await);
        tokio::time::advance(MAX_AGE).await;
        assert!(accepts(&keys, "old", None).await);
        tokio::time::advance(MAX_AGE).await;
        assert!(!accepts(&keys, "old", Some("new")).await);
    }
}
