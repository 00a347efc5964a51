//! Reads private keys in the PEM formats of kubeadm and OpenSSL, and converts them to PKCS#8.

use rcgen::{
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519,
    PKCS_RSA_SHA256,
};
use trireme_tls::{KeyKind, to_pkcs8};

/// Why a key can't be used. It never quotes the key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("there is no key in PEM")]
    Missing,
    #[error("the key is encrypted with a password")]
    Encrypted,
    #[error(
        "the key is damaged or isn't supported; RSA with 2048 to 8192 bits, P-256 and P-384 are, and for CAs also P-521"
    )]
    Unsupported,
}

/// Returns the first private key in `text`, which may be in PKCS#1, SEC1 or PKCS#8.
///
/// # Errors
/// When there is no key that can sign.
pub fn private_key(text: &str) -> Result<KeyPair, KeyError> {
    let blocks = pem::parse_many(text).map_err(|_| KeyError::Missing)?;
    blocks
        .iter()
        .find_map(from_block)
        .unwrap_or(Err(KeyError::Missing))
}

/// Like [`private_key`], for the key that signs service account tokens. jsonwebtoken lacks P-521.
pub fn token_key(text: &str) -> Result<KeyPair, KeyError> {
    let key = private_key(text)?;
    (key.algorithm() != &PKCS_ECDSA_P521_SHA512)
        .then_some(key)
        .ok_or(KeyError::Unsupported)
}

/// Returns `None` if the block holds something other than a private key.
pub(crate) fn from_block(block: &pem::Pem) -> Option<Result<KeyPair, KeyError>> {
    if block.tag() == "ENCRYPTED PRIVATE KEY" || block.headers().get("DEK-Info").is_some() {
        return Some(Err(KeyError::Encrypted));
    }
    let der = block.contents();
    let key = match block.tag() {
        "PRIVATE KEY" => KeyPair::try_from(der),
        "RSA PRIVATE KEY" => KeyPair::try_from(to_pkcs8(KeyKind::Rsa, der)),
        // A key is valid for only one curve.
        "EC PRIVATE KEY" => KeyPair::try_from(to_pkcs8(KeyKind::P256, der))
            .or_else(|_| KeyPair::try_from(to_pkcs8(KeyKind::P384, der)))
            .or_else(|_| KeyPair::try_from(to_pkcs8(KeyKind::P521, der))),
        _ => return None,
    };
    Some(key.ok().filter(is_supported).ok_or(KeyError::Unsupported))
}

/// rcgen also reads ML-DSA, which clients can't verify.
fn is_supported(key: &KeyPair) -> bool {
    let supported = [
        &PKCS_RSA_SHA256,
        &PKCS_ECDSA_P256_SHA256,
        &PKCS_ECDSA_P384_SHA384,
        &PKCS_ECDSA_P521_SHA512,
        &PKCS_ED25519,
    ];
    supported.contains(&key.algorithm())
}
