//! Reads private keys in the PEM formats of kubeadm and OpenSSL, and converts them to PKCS#8,
//! which ring requires.

use rcgen::KeyPair;
use yasna::models::ObjectIdentifier;

const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const P384: &[u64] = &[1, 3, 132, 0, 34];

/// Why a key can't be used. It never quotes the key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("there is no key in PEM")]
    Missing,
    #[error("the key is encrypted with a password")]
    Encrypted,
    #[error(
        "the key is damaged or isn't supported; RSA with 2048 to 4096 bits, P-256 and P-384 are, but P-521 isn't"
    )]
    Unsupported,
}

/// Returns the first private key in `text`, which may be in PKCS#1, SEC1 or PKCS#8.
///
/// # Errors
/// When there is no key that can sign.
pub fn private_key(text: &str) -> Result<KeyPair, KeyError> {
    let blocks = pem::parse_many(text).map_err(|_| KeyError::Missing)?;
    blocks.iter().find_map(of_block).unwrap_or(Err(KeyError::Missing))
}

/// Returns `None` if the block holds something other than a private key.
pub(crate) fn of_block(block: &pem::Pem) -> Option<Result<KeyPair, KeyError>> {
    if block.tag() == "ENCRYPTED PRIVATE KEY" || block.headers().get("DEK-Info").is_some() {
        return Some(Err(KeyError::Encrypted));
    }
    let der = block.contents();
    let key = match block.tag() {
        "PRIVATE KEY" => KeyPair::try_from(der),
        "RSA PRIVATE KEY" => KeyPair::try_from(pkcs8(RSA, None, der)),
        // A key is valid for only one curve.
        "EC PRIVATE KEY" => KeyPair::try_from(pkcs8(EC, Some(P256), der))
            .or_else(|_| KeyPair::try_from(pkcs8(EC, Some(P384), der))),
        _ => return None,
    };
    Some(key.map_err(|_| KeyError::Unsupported))
}

/// Wraps a key in a `PrivateKeyInfo` (RFC 5208, section 5).
fn pkcs8(algorithm: &[u64], curve: Option<&[u64]>, key: &[u8]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(0);
            writer.next().write_sequence(|writer| {
                writer.next().write_oid(&ObjectIdentifier::from_slice(algorithm));
                match curve {
                    Some(curve) => writer.next().write_oid(&ObjectIdentifier::from_slice(curve)),
                    None => writer.next().write_null(),
                }
            });
            writer.next().write_bytes(key);
        });
    })
}
