//! A public key that verifies service account tokens.
//! Follows `pkg/serviceaccount/{jwt,openidmetadata}.go` and `client-go/util/keyutil` (Kubernetes 1.36).

use crate::private_key::{self, KeyError};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsontree::{Value, json};
use jwt::{Algorithm, DecodingKey};
use rcgen::PublicKeyData as _;
use sha2::{Digest as _, Sha256};
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The sizes of RSA keys that AWS-LC verifies with, in bytes.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

pub(super) struct PublicKey {
    /// The `kid` of tokens: the hash of the whole key in DER. kube-apiserver looks keys up by it.
    pub id: String,
    pub algorithm: Algorithm,
    /// The key as a JWK, once for each of its ids.
    pub published: Vec<Value>,
    verifying: DecodingKey,
}

impl PublicKey {
    /// Reads all keys in `text`. A certificate or a private key stands for its public key.
    pub(super) fn read_all(text: &str) -> Result<Vec<Self>, KeyError> {
        let blocks = pem::parse_many(text).map_err(|_| KeyError::Missing)?;
        let key = |block: &pem::Pem| match block.tag() {
            "PUBLIC KEY" | "RSA PUBLIC KEY" => Some(Self::from_der(block.contents())),
            "CERTIFICATE" => Some(match X509Certificate::from_der(block.contents()) {
                Ok((_, certificate)) => Self::from_der(certificate.public_key().raw),
                Err(_) => Err(KeyError::Unsupported),
            }),
            _ => private_key::from_block(block).map(|key| Self::from_der(&key?.subject_public_key_info())),
        };
        let keys: Vec<Self> = blocks.iter().filter_map(key).collect::<Result<_, _>>()?;
        if keys.is_empty() && !text.trim().is_empty() {
            return Err(KeyError::Missing);
        }
        Ok(keys)
    }

    /// Reads a `SubjectPublicKeyInfo`.
    pub(super) fn from_der(der: &[u8]) -> Result<Self, KeyError> {
        Self::parse(der).ok_or(KeyError::Unsupported)
    }

    fn parse(der: &[u8]) -> Option<Self> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let id = text(&Sha256::digest(info.raw));
        let mut ids = vec![id.clone()];
        let (algorithm, verifying, mut jwk) = match info.parsed().ok()? {
            Parsed::RSA(key) => {
                let [n, e] = [key.modulus, key.exponent].map(|it| it.strip_prefix(&[0]).unwrap_or(it));
                RSA_BYTES.contains(&n.len()).then_some(())?;
                let jwk = json!({"use": "sig", "kty": "RSA", "n": text(n), "e": text(e)});
                (Algorithm::RS256, DecodingKey::from_rsa_raw_components(n, e), jwk)
            }
            Parsed::EC(point) => {
                let (algorithm, curve, size) = match info.algorithm.parameters.as_ref()?.as_oid().ok()? {
                    oid if oid == OID_EC_P256 => (Algorithm::ES256, "P-256", 32),
                    oid if oid == OID_NIST_EC_P384 => (Algorithm::ES384, "P-384", 48),
                    _ => return None,
                };
                // An uncompressed point is 4, x and y.
                let coordinates = point
                    .data()
                    .strip_prefix(&[4])
                    .filter(|it| it.len() == 2 * size)?;
                let x = text(&coordinates[..size]);
                let y = text(&coordinates[size..]);
                if algorithm == Algorithm::ES256 {
                    // Tokens that are stored in Secrets may have the hash of the point as their id.
                    // Verifiers outside of the cluster need to find the key by it.
                    ids.push(text(&Sha256::digest(point.data())));
                }
                let verifying = DecodingKey::from_ec_components(&x, &y).ok()?;
                let jwk = json!({"use": "sig", "kty": "EC", "crv": curve, "x": x, "y": y});
                (algorithm, verifying, jwk)
            }
            _ => return None,
        };
        jwk["alg"] = json!(algorithm);
        let with_id = |id: String| {
            jwk["kid"] = id.into();
            jwk.clone()
        };
        Some(Self {
            id,
            algorithm,
            published: ids.into_iter().map(with_id).collect(),
            verifying,
        })
    }

    /// Returns the claims of a token that this key has signed. Nothing but the signature is checked.
    pub(super) fn decode<T: serde::de::DeserializeOwned>(&self, token: &str) -> Option<T> {
        jwt::verify(token, &self.verifying, self.algorithm).ok()
    }
}
