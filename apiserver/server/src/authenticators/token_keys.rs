//! The keys that sign and verify service account tokens, and their published form.

use super::public_key::PublicKey;
use super::token_cache::{Lookup, TokenCache, TokenDigest};
use crate::config::{ServiceAccountConfig, TokenSettings};
use crate::private_key::{KeyError, token_key};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsontree::{Value, json};
use jwt::{Algorithm, EncodingKey, Header};
use parking_lot::Mutex;
use rcgen::PublicKeyData as _;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The claims of a bound token (upstream: pkg/serviceaccount/claims.go).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Claims {
    #[serde(default)]
    pub aud: Vec<String>,
    pub exp: i64,
    pub iat: i64,
    pub iss: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jti: Option<String>,
    #[serde(rename = "kubernetes.io")]
    pub private: PrivateClaims,
    #[serde(default)]
    pub nbf: i64,
    pub sub: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct PrivateClaims {
    pub namespace: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<ObjectRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<ObjectRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<ObjectRef>,
    pub serviceaccount: ObjectRef,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnafter: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObjectRef {
    pub name: String,
    /// Upstream omits the UID of a pod's node if that node doesn't exist.
    #[serde(default)]
    pub uid: String,
}

const SECRET_ISSUER: &str = "kubernetes/serviceaccount";

/// The claims of a legacy token in a Secret, which has no expiry and no audience (upstream:
/// pkg/serviceaccount/legacy.go).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SecretClaims {
    pub iss: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub account: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    pub account_uid: String,
    pub sub: String,
}

/// An error in signing or verifying a service account token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("failed to sign the token")]
    Sign(#[source] jwt::Error),
    #[error("the token wasn't issued by this cluster")]
    Foreign,
    #[error("service account token has expired")]
    Expired,
    #[error("service account token is not valid yet")]
    NotYetValid,
}

pub(crate) struct TokenKeys {
    signing: EncodingKey,
    header: Header,
    /// The keys that verify tokens. The first one is the public half of `signing`.
    keys: Vec<PublicKey>,
    /// The accepted issuers. The first one is that of new tokens.
    issuers: Vec<String>,
    audiences: Vec<String>,
    jwks_uri: Option<String>,
    /// A key is removed only by a restart, so a valid signature stays valid while this cache exists. The
    /// lifetime and the bound objects are checked for every request.
    cache: Mutex<TokenCache<Claims>>,
}

impl TokenKeys {
    pub(crate) fn new(config: &ServiceAccountConfig) -> Result<Self, KeyError> {
        let pair = token_key(&config.signing_key_pem)?;
        let public = PublicKey::from_der(&pair.subject_public_key_info())?;
        let signing = match public.algorithm {
            Algorithm::RS256 => EncodingKey::from_rsa_pem(pair.serialize_pem().as_bytes()),
            _ => EncodingKey::from_ec_pem(pair.serialize_pem().as_bytes()),
        };
        Ok(Self {
            signing: signing.map_err(|_| KeyError::Unsupported)?,
            header: Header {
                typ: None,
                kid: Some(public.id.clone()),
                ..Header::new(public.algorithm)
            },
            keys: vec![public],
            issuers: vec![config.issuer.clone()],
            audiences: vec![config.issuer.clone()],
            jwks_uri: None,
            cache: Mutex::new(TokenCache::new()),
        })
    }

    /// Adds keys in PEM that also verify tokens.
    pub(crate) fn trust(&mut self, keys_pem: &str) -> Result<(), KeyError> {
        for key in PublicKey::read_all(keys_pem)? {
            if self.keys.iter().all(|known| known.id != key.id) {
                self.keys.push(key);
            }
        }
        Ok(())
    }

    pub(crate) fn configure(&mut self, settings: TokenSettings) {
        self.issuers.extend(settings.more_issuers);
        self.audiences = if settings.audiences.is_empty() {
            self.issuers.clone()
        } else {
            settings.audiences
        };
        self.jwks_uri = settings.jwks_uri;
    }

    /// Returns the issuer of new tokens.
    pub(crate) fn issuer(&self) -> &str {
        &self.issuers[0]
    }

    /// Returns the audiences of the API.
    pub(crate) fn audiences(&self) -> &[String] {
        &self.audiences
    }

    /// Returns those of `audiences` that are the API's.
    pub(crate) fn own_among(&self, audiences: &[String]) -> Vec<String> {
        let own = audiences
            .iter()
            .filter(|audience| self.audiences.contains(audience));
        own.cloned().collect()
    }

    /// Signs a legacy token for a Secret.
    pub(crate) fn sign_for_secret(
        &self,
        namespace: &str,
        account: &str,
        account_uid: &str,
        secret: &str,
    ) -> Result<String, TokenError> {
        self.sign(&SecretClaims {
            iss: SECRET_ISSUER.to_owned(),
            namespace: namespace.to_owned(),
            secret: secret.to_owned(),
            account: account.to_owned(),
            account_uid: account_uid.to_owned(),
            sub: format!("system:serviceaccount:{namespace}:{account}"),
        })
    }

    pub(crate) fn sign(&self, claims: &impl Serialize) -> Result<String, TokenError> {
        jwt::sign(&self.header, claims, &self.signing).map_err(TokenError::Sign)
    }

    /// Checks the signature, the issuer and the lifetime (`now` is in Unix seconds).
    /// The caller must check the audience and the bound objects.
    pub(crate) fn verify(&self, token: &str, now: i64) -> Result<Arc<Claims>, TokenError> {
        // The lifetime is checked here and not by the JWT library, so that the injected clock is used.
        let claims = self.claims(token)?;
        if !self.issuers.contains(&claims.iss) {
            return Err(TokenError::Foreign);
        }
        if now >= claims.exp {
            return Err(TokenError::Expired);
        }
        // One minute of clock skew is tolerated, as upstream.
        if claims.nbf > now + 60 {
            return Err(TokenError::NotYetValid);
        }
        Ok(claims)
    }

    /// Like [`Self::decode`], but a token that is used again isn't parsed again.
    fn claims(&self, token: &str) -> Result<Arc<Claims>, TokenError> {
        let digest: TokenDigest = Sha256::digest(token).into();
        let found = self.cache.lock().get(&digest);
        match found {
            Lookup::Decoded(claims) => return Ok(claims),
            Lookup::Verified => {}
            Lookup::Unknown => self.check_signature(token, digest)?,
        }
        let claims = Arc::new(payload::<Claims>(token).ok_or(TokenError::Foreign)?);
        // Only the audiences, which the requester chooses, can make a token long.
        if token.len() <= 2048 && claims.aud.len() <= 8 {
            self.cache.lock().insert(digest, Some(Arc::clone(&claims)));
        }
        Ok(claims)
    }

    /// Verifies a legacy token and returns its claims.
    /// The caller must check that the Secret still contains it.
    pub(crate) fn verify_of_secret(&self, token: &str) -> Result<SecretClaims, TokenError> {
        let claims: SecretClaims = self.decode(token)?;
        if claims.iss == SECRET_ISSUER {
            Ok(claims)
        } else {
            Err(TokenError::Foreign)
        }
    }

    /// Decodes a token and verifies only its signature.
    pub(crate) fn decode<T: DeserializeOwned>(&self, token: &str) -> Result<T, TokenError> {
        let digest: TokenDigest = Sha256::digest(token).into();
        let found = self.cache.lock().get(&digest);
        if matches!(found, Lookup::Unknown) {
            self.check_signature(token, digest)?;
        }
        payload(token).ok_or(TokenError::Foreign)
    }

    /// Caches the token if its signature is valid. All keys are tried, because a token that is stored in a
    /// Secret may have another kind of key id.
    fn check_signature(&self, token: &str, digest: TokenDigest) -> Result<(), TokenError> {
        if !self
            .keys
            .iter()
            .any(|key| key.decode::<IgnoredAny>(token).is_some())
        {
            return Err(TokenError::Foreign);
        }
        self.cache.lock().insert(digest, None);
        Ok(())
    }

    /// Returns the document for `/openid/v1/jwks`.
    pub(crate) fn jwks(&self) -> Value {
        json!({"keys": self.keys.iter().flat_map(|key| &key.published).collect::<Vec<_>>()})
    }

    /// Returns the document for `/.well-known/openid-configuration`.
    pub(crate) fn openid_configuration(&self, address: &str) -> Value {
        let algorithms: BTreeSet<String> = self
            .keys
            .iter()
            .map(|key| format!("{:?}", key.algorithm))
            .collect();
        let own = || format!("https://{address}/openid/v1/jwks");
        json!({
            "issuer": self.issuer(),
            "jwks_uri": self.jwks_uri.clone().unwrap_or_else(own),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": algorithms,
        })
    }
}

/// Reads a token's claims without checking its signature.
fn payload<T: DeserializeOwned>(token: &str) -> Option<T> {
    let json = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&json).ok()
}

/// Whether one of the keys in `public_pem` verifies the service account tokens that `signing_pem` signs.
///
/// # Errors
/// Fails if a key is malformed or of an unsupported type.
pub fn is_verified_by(signing_pem: &str, public_pem: &str) -> Result<bool, KeyError> {
    let own = PublicKey::from_der(&token_key(signing_pem)?.subject_public_key_info())?;
    Ok(PublicKey::read_all(public_pem)?
        .iter()
        .any(|key| key.id == own.id))
}

#[cfg(test)]
mod tests;
