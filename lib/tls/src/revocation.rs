//! Revoked certificates.

use super::TlsError;
use std::collections::BTreeSet;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

/// The serial numbers in a revocation list. As in etcd's `transport.checkCRL`, the list's signature isn't
/// checked, because its file is as trusted as the CA's.
#[derive(Debug, Clone, Default)]
pub struct Revoked {
    serials: BTreeSet<Vec<u8>>,
}

impl Revoked {
    /// Parses a certificate revocation list in DER or PEM.
    pub fn parse(bytes: &[u8]) -> Result<Self, TlsError> {
        let broken = |reason: &dyn std::fmt::Display| TlsError::Pem(format!("revocation list: {reason}"));
        let decoded = if bytes.starts_with(b"-----BEGIN") {
            Some(pem::parse(bytes).map_err(|error| broken(&error))?)
        } else {
            None
        };
        let der = decoded.as_ref().map_or(bytes, |pem| pem.contents());
        let (_, list) = CertificateRevocationList::from_der(der).map_err(|error| broken(&error))?;
        let serials = list
            .iter_revoked_certificates()
            .map(|revoked| significant(revoked.raw_serial()))
            .collect();
        Ok(Self { serials })
    }

    /// Whether a DER certificate is revoked. One that can't be parsed counts as revoked.
    pub fn contains(&self, der: &[u8]) -> bool {
        if self.serials.is_empty() {
            return false;
        }
        match X509Certificate::from_der(der) {
            Ok((_, certificate)) => self.serials.contains(&significant(certificate.raw_serial())),
            Err(_) => true,
        }
    }
}

/// Strips leading zeros from a serial number. DER adds one if the first bit is set.
fn significant(serial: &[u8]) -> Vec<u8> {
    let start = serial.iter().position(|byte| *byte != 0).unwrap_or(serial.len());
    serial[start..].to_vec()
}
