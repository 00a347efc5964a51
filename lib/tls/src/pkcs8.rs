//! Converts private keys to PKCS#8, the one format that all our libraries read.

use yasna::models::ObjectIdentifier;

const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const P384: &[u64] = &[1, 3, 132, 0, 34];
const P521: &[u64] = &[1, 3, 132, 0, 35];

#[derive(Debug, Clone, Copy)]
pub enum KeyKind {
    Rsa,
    P256,
    P384,
    P521,
}

/// Wraps a PKCS#1 or SEC1 key in a `PrivateKeyInfo` (RFC 5208, section 5).
pub fn to_pkcs8(kind: KeyKind, key: &[u8]) -> Vec<u8> {
    let (algorithm, curve) = match kind {
        KeyKind::Rsa => (RSA, None),
        KeyKind::P256 => (EC, Some(P256)),
        KeyKind::P384 => (EC, Some(P384)),
        KeyKind::P521 => (EC, Some(P521)),
    };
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
