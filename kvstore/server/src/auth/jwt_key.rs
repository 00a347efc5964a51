//! Reads the keys that sign and verify JWTs from PEM files. A private key is enough, because the
//! public key can be derived from it. Elliptic curve keys can be in PKCS#8 or in the format of
//! `openssl ecparam -genkey` (SEC 1).

use super::token_options::{AuthError, JwtOptions};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair,
    KeyPair as _, RsaKeyPair,
};
use jwt::{Algorithm, DecodingKey, EncodingKey};
use std::path::Path;
use trireme_tls::{KeyKind, to_pkcs8};

/// Why a key can't be read, or can't sign.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("no private key in the file")]
    NoPrivateKey,
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error(transparent)]
    Pem(#[from] pem::PemError),
    #[error(transparent)]
    Rejected(#[from] aws_lc_rs::error::KeyRejected),
    #[error(transparent)]
    Jwt(#[from] jwt::Error),
}

/// The key that verifies tokens, and the one that signs them if it is configured.
pub struct JwtKey {
    pub algorithm: Algorithm,
    pub signing: Option<EncodingKey>,
    pub checking: DecodingKey,
}

impl JwtKey {
    /// Reads the files named by `options`.
    ///
    /// # Errors
    /// When the method is unknown, a file can't be read, or a key doesn't fit the method.
    /// The caller has to check that the two keys belong together.
    pub fn load(options: &JwtOptions) -> Result<Self, AuthError> {
        let method = &options.sign_method;
        // ES512 isn't supported, because `jsonwebtoken` lacks it.
        let algorithm: Algorithm = method.parse().map_err(|_| AuthError::Method(method.clone()))?;
        let read = |path: &Path| {
            std::fs::read(path).map_err(|source| AuthError::File {
                path: path.to_owned(),
                source,
            })
        };
        let private = options.private_key.as_deref().map(read).transpose()?;
        let public = options.public_key.as_deref().map(read).transpose()?;
        let wrong = |what, why: KeyError| AuthError::Key {
            what,
            method: method.clone(),
            why: why.to_string(),
        };
        if matches!(algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
            let secret = private.ok_or(AuthError::MissingKey)?;
            // Only an empty secret is refused.
            return Ok(Self {
                algorithm,
                signing: Some(EncodingKey::from_secret(&secret).map_err(|_| AuthError::MissingKey)?),
                checking: DecodingKey::from_secret(&secret).map_err(|_| AuthError::MissingKey)?,
            });
        }
        let pair = private
            .map(|pem| pair(algorithm, &pem).map_err(|why| wrong("private", why)))
            .transpose()?;
        let given = public
            .map(|pem| checking(algorithm, &pem).map_err(|why| wrong("public", why)))
            .transpose()?;
        match (pair, given) {
            (None, None) => Err(AuthError::MissingKey),
            (None, Some(checking)) => Ok(Self {
                algorithm,
                signing: None,
                checking,
            }),
            (Some((signing, derived)), given) => Ok(Self {
                algorithm,
                signing: Some(signing),
                checking: given.unwrap_or(derived),
            }),
        }
    }
}

fn checking(algorithm: Algorithm, pem: &[u8]) -> Result<DecodingKey, KeyError> {
    let key = match algorithm {
        Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_pem(pem),
        Algorithm::EdDSA => DecodingKey::from_ed_pem(pem),
        _ => DecodingKey::from_rsa_pem(pem),
    };
    Ok(key?)
}

fn pair(algorithm: Algorithm, pem: &[u8]) -> Result<(EncodingKey, DecodingKey), KeyError> {
    // The key may be preceded by the parameters of its curve.
    let parts = pem::parse_many(pem)?;
    let part = parts
        .iter()
        .find(|part| part.tag().ends_with("PRIVATE KEY"))
        .ok_or(KeyError::NoPrivateKey)?;
    let der = part.contents();
    match algorithm {
        Algorithm::ES256 | Algorithm::ES384 => {
            let (kind, signing) = match algorithm {
                Algorithm::ES384 => (KeyKind::P384, &ECDSA_P384_SHA384_FIXED_SIGNING),
                _ => (KeyKind::P256, &ECDSA_P256_SHA256_FIXED_SIGNING),
            };
            let der = if part.tag() == "EC PRIVATE KEY" {
                to_pkcs8(kind, der)
            } else {
                der.to_vec()
            };
            let pair = EcdsaKeyPair::from_pkcs8(signing, &der)?;
            let public = DecodingKey::from_ec_der(pair.public_key().as_ref());
            Ok((EncodingKey::from_ec_der(&der), public))
        }
        Algorithm::EdDSA => {
            let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der)?;
            let public = DecodingKey::from_ed_der(pair.public_key().as_ref());
            Ok((EncodingKey::from_ed_der(der), public))
        }
        _ => {
            let pair = if part.tag() == "RSA PRIVATE KEY" {
                RsaKeyPair::from_der(der)
            } else {
                RsaKeyPair::from_pkcs8(der)
            }?;
            let signing = EncodingKey::from_rsa_pem(pem)?;
            Ok((signing, DecodingKey::from_rsa_der(pair.public_key().as_ref())))
        }
    }
}
