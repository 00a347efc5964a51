//! A certificate as a list of encoded fields, for the few changes that rcgen and webpki can't make.

use x509_parser::der_parser::asn1_rs::{Any, FromDer as _};

/// The positions of the issuer, the validity and the subject among the fields of a version 3 certificate (RFC
/// 5280, section 4.1).
pub const ISSUER: usize = 3;
pub const VALIDITY: usize = 4;
pub const SUBJECT: usize = 5;

/// The parts of a certificate, each in DER.
pub struct Parts {
    /// The fields that the signature covers.
    pub fields: Vec<Vec<u8>>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
}

impl Parts {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let [message, algorithm, signature] = <[Vec<u8>; 3]>::try_from(items(der)?).ok()?;
        Some(Self {
            fields: items(&message)?,
            algorithm,
            signature,
        })
    }

    /// The message that the issuer signs.
    pub fn message(&self) -> Vec<u8> {
        sequence(&self.fields)
    }

    pub fn set_signature(&mut self, signature: &[u8]) {
        self.signature =
            yasna::construct_der(|writer| writer.write_bitvec_bytes(signature, signature.len() * 8));
    }

    pub fn into_der(self) -> Vec<u8> {
        sequence(&[self.message(), self.algorithm, self.signature])
    }
}

pub fn sequence(items: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            for item in items {
                writer.next().write_der(item);
            }
        });
    })
}

/// The reverse of [`sequence`]. yasna's reader isn't used, because it panics on a huge length.
pub fn items(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (_, whole) = Any::from_der(der).ok()?;
    let mut rest: &[u8] = whole.data;
    let mut items: Vec<Vec<u8>> = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        items.push(rest[..rest.len() - after.len()].to_vec());
        rest = after;
    }
    // Comparing with the re-encoded sequence rejects other tags, trailing bytes and padded lengths.
    (sequence(&items).as_slice() == der).then_some(items)
}
