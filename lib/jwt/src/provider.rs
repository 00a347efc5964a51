//! Maps the algorithms of RFC 7518 and RFC 8037 to ring's.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey, signature};
use ring::rand::SystemRandom;
use ring::signature::{
    self as schemes, EcdsaKeyPair, EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, Ed25519KeyPair,
    RsaEncoding, RsaKeyPair, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
};
use ring::{error::Unspecified, hmac};

static RING: CryptoProvider = CryptoProvider {
    signer_factory: signer,
    verifier_factory: verifier,
    // These make JWKs from keys, and thumbprints. Reading a JWK needs none of them.
    key_utils: KeyUtils::new_unimplemented(),
};

pub(crate) fn install() {
    // An error means that an earlier call has installed it.
    let _ = RING.install_default();
}

#[derive(Clone, Copy)]
enum Scheme {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static RsaParameters),
    Ecdsa(
        &'static EcdsaSigningAlgorithm,
        &'static EcdsaVerificationAlgorithm,
    ),
    Ed25519,
}

fn scheme(algorithm: Algorithm) -> Result<Scheme> {
    use schemes::*;
    Ok(match algorithm {
        Algorithm::HS256 => Scheme::Hmac(hmac::HMAC_SHA256),
        Algorithm::HS384 => Scheme::Hmac(hmac::HMAC_SHA384),
        Algorithm::HS512 => Scheme::Hmac(hmac::HMAC_SHA512),
        Algorithm::RS256 => Scheme::Rsa(&RSA_PKCS1_SHA256, &RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => Scheme::Rsa(&RSA_PKCS1_SHA384, &RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => Scheme::Rsa(&RSA_PKCS1_SHA512, &RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => Scheme::Rsa(&RSA_PSS_SHA256, &RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => Scheme::Rsa(&RSA_PSS_SHA384, &RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => Scheme::Rsa(&RSA_PSS_SHA512, &RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => Scheme::Ecdsa(&ECDSA_P256_SHA256_FIXED_SIGNING, &ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => Scheme::Ecdsa(&ECDSA_P384_SHA384_FIXED_SIGNING, &ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => Scheme::Ed25519,
        _ => return Err(ErrorKind::UnsupportedAlgorithm.into()),
    })
}

enum PrivateKey {
    Hmac(hmac::Key),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

struct Signer {
    algorithm: Algorithm,
    key: PrivateKey,
}

fn signer(&algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    let bytes = key.as_bytes();
    let key = match scheme(algorithm)? {
        Scheme::Hmac(hash) => PrivateKey::Hmac(hmac::Key::new(hash, bytes)),
        Scheme::Rsa(padding, _) => {
            let pair =
                RsaKeyPair::from_der(bytes).map_err(|why| ErrorKind::InvalidRsaKey(why.to_string()))?;
            PrivateKey::Rsa(pair, padding)
        }
        Scheme::Ecdsa(curve, _) => {
            let pair = EcdsaKeyPair::from_pkcs8(curve, bytes, &SystemRandom::new());
            PrivateKey::Ecdsa(pair.map_err(|_| ErrorKind::InvalidEcdsaKey)?)
        }
        Scheme::Ed25519 => {
            let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(bytes);
            PrivateKey::Ed25519(pair.map_err(|_| ErrorKind::InvalidEddsaKey)?)
        }
    };
    Ok(Box::new(Signer { algorithm, key }))
}

impl JwtSigner for Signer {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl signature::Signer<Vec<u8>> for Signer {
    fn try_sign(&self, message: &[u8]) -> signature::Result<Vec<u8>> {
        let random = SystemRandom::new();
        let signed = match &self.key {
            PrivateKey::Hmac(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            PrivateKey::Rsa(pair, padding) => {
                let mut signed = vec![0; pair.public().modulus_len()];
                pair.sign(*padding, &random, message, &mut signed)
                    .map(|()| signed)
            }
            PrivateKey::Ecdsa(pair) => pair.sign(&random, message).map(|signed| signed.as_ref().to_vec()),
            PrivateKey::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
        };
        signed.map_err(|Unspecified| signature::Error::new())
    }
}

struct Verifier {
    algorithm: Algorithm,
    scheme: Scheme,
    key: DecodingKey,
}

fn verifier(&algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    // `jsonwebtoken` leaves this check to us. Without it, a public key would pass as the secret of an HMAC.
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    Ok(Box::new(Verifier {
        algorithm,
        scheme: scheme(algorithm)?,
        key: key.clone(),
    }))
}

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> signature::Result<()> {
        use DecodingKeyKind::{RsaModulusExponent, SecretOrDer};
        let verified = match (self.scheme, self.key.kind()) {
            (Scheme::Hmac(hash), SecretOrDer(key)) => {
                hmac::verify(&hmac::Key::new(hash, key), message, signed)
            }
            (Scheme::Rsa(_, scheme), SecretOrDer(key)) => {
                UnparsedPublicKey::new(scheme, key).verify(message, signed)
            }
            (Scheme::Rsa(_, scheme), RsaModulusExponent { n, e }) => {
                RsaPublicKeyComponents { n, e }.verify(scheme, message, signed)
            }
            (Scheme::Ecdsa(_, scheme), SecretOrDer(key)) => {
                UnparsedPublicKey::new(scheme, key).verify(message, signed)
            }
            (Scheme::Ed25519, SecretOrDer(key)) => {
                UnparsedPublicKey::new(&schemes::ED25519, key).verify(message, signed)
            }
            (_, RsaModulusExponent { .. }) => Err(Unspecified),
        };
        verified.map_err(|Unspecified| signature::Error::new())
    }
}
