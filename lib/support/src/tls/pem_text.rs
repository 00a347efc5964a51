//! Reads certificates and keys from PEM.

use super::{Identity, TlsError};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Parses all certificates in a PEM text.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, rustls_pki_types::pem::Error> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect()
}

/// Parses a certificate chain and its private key.
pub fn parse(
    identity: &Identity,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let chain =
        certificates(&identity.cert_pem).map_err(|error| TlsError::Pem(format!("certificate: {error}")))?;
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())
        // The parser's error is dropped, because it may quote the private key.
        .map_err(|_| TlsError::Pem("private key: not a PEM key".to_owned()))?;
    Ok((chain, key))
}
