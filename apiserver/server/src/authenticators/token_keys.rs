//! The keys that sign and verify service account tokens, and their published form.

use crate::config::ServiceAccountConfig;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::SubjectPublicKeyInfo;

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
    #[error("the signing key is not a P-256 private key in PKCS#8 PEM")]
    BadKey,
    #[error("failed to sign the token")]
    Sign(#[source] jsonwebtoken::errors::Error),
    #[error("the token wasn't issued by this cluster")]
    Foreign,
    #[error("{0}")]
    Invalid(String),
}

pub(crate) struct TokenKeys {
    signing: EncodingKey,
    /// The keys that verify tokens. The first one is the public half of `signing`.
    keys: Vec<PublicKey>,
    issuer: String,
}

struct PublicKey {
    verifying: DecodingKey,
    id: String,
    jwk: Value,
}

impl PublicKey {
    /// Creates a key from an uncompressed P-256 point: 0x04, x, y.
    fn from_point(point: &[u8]) -> Result<Self, TokenError> {
        let (Some(x), Some(y), 65) = (point.get(1..33), point.get(33..65), point.len()) else {
            return Err(TokenError::BadKey);
        };
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        let id = URL_SAFE_NO_PAD.encode(Sha256::digest(point));
        Ok(Self {
            verifying: DecodingKey::from_ec_components(&x, &y).map_err(|_| TokenError::BadKey)?,
            jwk: json!({"use": "sig", "kty": "EC", "kid": id, "crv": "P-256", "alg": "ES256", "x": x, "y": y}),
            id,
        })
    }
}

impl TokenKeys {
    pub(crate) fn new(config: &ServiceAccountConfig) -> Result<Self, TokenError> {
        let pair = rcgen::KeyPair::from_pem(&config.signing_key_pem).map_err(|_| TokenError::BadKey)?;
        let signing =
            EncodingKey::from_ec_pem(config.signing_key_pem.as_bytes()).map_err(|_| TokenError::BadKey)?;
        Ok(Self {
            signing,
            keys: vec![PublicKey::from_point(pair.public_key_raw())?],
            issuer: config.issuer.clone(),
        })
    }

    /// Adds public keys in PEM that also verify tokens.
    pub(crate) fn trust(&mut self, public_keys_pem: &str) -> Result<(), TokenError> {
        for block in pem::parse_many(public_keys_pem).map_err(|_| TokenError::BadKey)? {
            let (_, key) =
                SubjectPublicKeyInfo::from_der(block.contents()).map_err(|_| TokenError::BadKey)?;
            let key = PublicKey::from_point(&key.subject_public_key.data)?;
            if self.keys.iter().all(|known| known.id != key.id) {
                self.keys.push(key);
            }
        }
        Ok(())
    }

    pub(crate) fn issuer(&self) -> &str {
        &self.issuer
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
        let mut header = Header::new(Algorithm::ES256);
        header.typ = None;
        header.kid = self.keys.first().map(|key| key.id.clone());
        jsonwebtoken::encode(&header, claims, &self.signing).map_err(TokenError::Sign)
    }

    /// Checks the signature, the issuer and the lifetime (`now` is in Unix seconds). The caller must check the audience
    /// and the bound objects.
    pub(crate) fn verify(&self, token: &str, now: i64) -> Result<Claims, TokenError> {
        // The lifetime is checked here and not by the JWT library, so that the injected clock is used.
        let claims: Claims = self.decode(token)?;
        if claims.iss != self.issuer {
            return Err(TokenError::Foreign);
        }
        if now >= claims.exp {
            return Err(TokenError::Invalid(
                "service account token has expired".to_owned(),
            ));
        }
        // One minute of clock skew is tolerated, as upstream.
        if claims.nbf > now + 60 {
            return Err(TokenError::Invalid(
                "service account token is not valid yet".to_owned(),
            ));
        }
        Ok(claims)
    }

    /// Verifies a legacy token and returns its claims. The caller must check that the Secret still contains it.
    pub(crate) fn verify_of_secret(&self, token: &str) -> Result<SecretClaims, TokenError> {
        let claims: SecretClaims = self.decode(token)?;
        if claims.iss == SECRET_ISSUER {
            Ok(claims)
        } else {
            Err(TokenError::Foreign)
        }
    }

    /// Decodes a token and verifies only its signature.
    pub(crate) fn decode<T: serde::de::DeserializeOwned>(&self, token: &str) -> Result<T, TokenError> {
        let mut validation = Validation::new(Algorithm::ES256);
        validation.validate_exp = false;
        validation.validate_nbf = false;
        validation.validate_aud = false;
        validation.required_spec_claims.clear();
        let decode = |key: &PublicKey| jsonwebtoken::decode::<T>(token, &key.verifying, &validation).ok();
        let decoded = self.keys.iter().find_map(decode);
        decoded.map(|decoded| decoded.claims).ok_or(TokenError::Foreign)
    }

    /// Returns the document for `/openid/v1/jwks`.
    pub(crate) fn jwks(&self) -> Value {
        json!({"keys": self.keys.iter().map(|key| &key.jwk).collect::<Vec<_>>()})
    }

    /// Returns the document for `/.well-known/openid-configuration`.
    pub(crate) fn openid_configuration(&self, address: &str) -> Value {
        json!({
            "issuer": self.issuer,
            "jwks_uri": format!("https://{address}/openid/v1/jwks"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Claims, ObjectRef, PrivateClaims, TokenKeys};
    use crate::config::ServiceAccountConfig;

    fn keys(issuer: &str) -> TokenKeys {
        let signing_key_pem = rcgen::KeyPair::generate().expect("a key").serialize_pem();
        TokenKeys::new(&ServiceAccountConfig {
            signing_key_pem,
            issuer: issuer.to_owned(),
        })
        .expect("keys")
    }

    #[test]
    fn a_token_is_good_until_it_expires_and_only_for_its_own_key() {
        let ours = keys("https://a");
        let claims = Claims {
            aud: vec!["https://a".to_owned()],
            exp: 2000,
            iat: 1000,
            iss: "https://a".to_owned(),
            jti: None,
            private: PrivateClaims {
                namespace: "ns".to_owned(),
                serviceaccount: ObjectRef {
                    name: "sa".to_owned(),
                    uid: "u".to_owned(),
                },
                ..PrivateClaims::default()
            },
            nbf: 1000,
            sub: "system:serviceaccount:ns:sa".to_owned(),
        };
        let token = ours.sign(&claims).expect("a token");
        assert_eq!(ours.verify(&token, 1999).expect("valid").sub, claims.sub);
        assert!(ours.verify(&token, 2000).is_err());
        assert!(ours.verify(&token, 900).is_err());
        let mut others = keys("https://a");
        assert!(others.verify(&token, 1500).is_err());

        // A key that is being replaced, or is about to be used.
        let key = rcgen::KeyPair::generate().expect("a key");
        let former = TokenKeys::new(&ServiceAccountConfig {
            signing_key_pem: key.serialize_pem(),
            issuer: "https://a".to_owned(),
        });
        let token = former.expect("keys").sign(&claims).expect("a token");
        for _ in 0..2 {
            others.trust(&key.public_key_pem()).expect("a key");
        }
        assert!(others.verify(&token, 1500).is_ok());
        assert_eq!(others.jwks()["keys"].as_array().map(Vec::len), Some(2));
        assert!(others.trust("no key").is_ok());
        assert!(others.trust(&key.serialize_pem()).is_err());
    }
}
