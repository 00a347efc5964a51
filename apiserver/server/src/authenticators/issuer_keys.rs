//! The signing keys of an OIDC issuer, as last fetched.
//!
//! An issuer may replace a key under the same id, and may withdraw one after a theft. So the keys are fetched again
//! when none verifies a token, and when they are old. While the issuer doesn't respond, the last ones stay in use.

use anyhow::Context as _;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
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

/// A token whose header has been read.
pub(super) struct Signed<'a> {
    token: &'a str,
    key_id: Option<String>,
    scheme: Scheme,
}

enum Scheme {
    Library(Algorithm),
    /// `jsonwebtoken` lacks it.
    Es512,
}

impl<'a> Signed<'a> {
    pub(super) fn parse(token: &'a str) -> anyhow::Result<Self> {
        #[derive(serde::Deserialize)]
        struct Header {
            alg: String,
            kid: Option<String>,
        }
        let header = URL_SAFE_NO_PAD.decode(token.split('.').next().unwrap_or_default())?;
        let Header { alg, kid } = serde_json::from_slice(&header)?;
        // All of these are asymmetric, because a symmetric key that verifies could also sign.
        let scheme = match alg.as_str() {
            "ES512" => Scheme::Es512,
            "RS256" | "RS384" | "RS512" | "PS256" | "PS384" | "PS512" | "ES256" | "ES384" | "EdDSA" => {
                Scheme::Library(alg.parse()?)
            }
            _ => anyhow::bail!("unsupported signature algorithm {alg:.20}"),
        };
        Ok(Self {
            token,
            key_id: kid,
            scheme,
        })
    }
}

enum Key {
    Library(DecodingKey),
    /// An uncompressed point.
    P521(Vec<u8>),
}

impl Key {
    fn parse(mut key: serde_json::Value) -> Option<Self> {
        let bytes = |field: &str| URL_SAFE_NO_PAD.decode(key[field].as_str()?).ok();
        if key["kty"] == "EC" && key["crv"] == "P-521" {
            return Some(Self::P521([vec![4], bytes("x")?, bytes("y")?].concat()));
        }
        // Some issuers write the modulus as a signed number, which the verifier would refuse.
        if let Some(modulus) = bytes("n") {
            key["n"] = URL_SAFE_NO_PAD
                .encode(modulus.strip_prefix(&[0]).unwrap_or(&modulus))
                .into();
        }
        let key: Jwk = serde_json::from_value(key).ok()?;
        DecodingKey::from_jwk(&key).ok().map(Self::Library)
    }

    fn verify(&self, signed: &Signed<'_>) -> Option<Value> {
        match (self, &signed.scheme) {
            (Self::Library(key), Scheme::Library(algorithm)) => {
                jwt::verify(signed.token, key, *algorithm).ok()
            }
            (Self::P521(point), Scheme::Es512) => {
                let (message, signature) = signed.token.rsplit_once('.')?;
                UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point)
                    .verify(message.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?)
                    .ok()?;
                jsontree::parse(&URL_SAFE_NO_PAD.decode(message.split_once('.')?.1).ok()?).ok()
            }
            _ => None,
        }
    }
}

/// The keys of one response, each with its id.
#[derive(Default)]
pub(super) struct KeySet(Vec<(Option<String>, Key)>);

impl KeySet {
    /// Parses a JSON Web Key Set. It skips keys of unknown types, as RFC 7517 asks.
    pub(super) fn parse(json: &[u8]) -> anyhow::Result<Self> {
        let set: serde_json::Value = serde_json::from_slice(json)?;
        let keys = set["keys"]
            .as_array()
            .context("the response has no list of keys")?;
        let usable = keys
            .iter()
            .filter_map(|key| Some((key["kid"].as_str().map(str::to_owned), Key::parse(key.clone())?)));
        Ok(Self(usable.collect()))
    }

    /// Returns the token's claims if a key with its id has signed it. Without an id, any key may have.
    pub(super) fn verify(&self, signed: &Signed<'_>) -> Option<Value> {
        let mut named = self
            .0
            .iter()
            .filter(|(id, _)| signed.key_id.is_none() || *id == signed.key_id);
        named.find_map(|(_, key)| key.verify(signed))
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
            Ok(KeySet(vec![(Some(id.to_owned()), Key::P521(Vec::new()))]))
        };
        keys.with(has_key, fetch).await.is_some()
    }

    #[test]
    fn a_token_may_be_signed_with_es512_but_not_with_a_shared_secret() {
        use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
        let pair = EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let (x, y) = pair.public_key().as_ref()[1..].split_at(66);
        let set =
            serde_json::json!({"keys": [{"kty": "EC", "crv": "P-521", "x": encode(x), "y": encode(y)}]});
        let set = KeySet::parse(set.to_string().as_bytes()).unwrap();
        let message = |user: &str| {
            let claims = format!(r#"{{"sub":"{user}"}}"#);
            format!("{}.{}", encode(br#"{"alg":"ES512"}"#), encode(claims.as_bytes()))
        };
        let signature = pair.sign(&aws_lc_rs::rand::SystemRandom::new(), message("ann").as_bytes());
        let signature = encode(signature.unwrap().as_ref());
        let verify = |user| set.verify(&Signed::parse(&format!("{}.{signature}", message(user))).unwrap());
        assert_eq!(verify("ann").unwrap()["sub"], "ann");
        assert!(verify("root").is_none());
        for header in [r#"{"alg":"HS256"}"#, r#"{"alg":"none"}"#] {
            assert!(Signed::parse(&format!("{}.e30.", encode(header.as_bytes()))).is_err());
        }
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
