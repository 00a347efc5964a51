//! X.509 version 1 certificates, which `openssl x509 -req` makes when it is given no extensions.
//!
//! Go accepts them at the end of a chain, but webpki reads only version 3. A version 1 certificate means the
//! same as one of version 3 without extensions. So webpki checks a copy that is converted to version 3, and
//! the issuer's signature is verified over the original bytes. A version 1 certificate is never accepted as
//! an intermediate CA.

use super::der::Parts;
use rustls::{CertificateError, Error, RootCertStore};
use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage};

/// The number of fields in version 1: serial number, algorithm, issuer, validity, subject and key.
/// Later versions have more.
const FIELDS: usize = 6;
/// The version field of a version 3 certificate: `[0] EXPLICIT INTEGER 2`.
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

/// A version 1 certificate.
#[derive(Debug)]
pub struct Version1 {
    signed_message: Vec<u8>,
    copied_message: Vec<u8>,
    copy: CertificateDer<'static>,
}

impl Version1 {
    /// Parses a version 1 certificate. Returns `None` for other versions and for malformed bytes.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let mut parts = Parts::parse(der).filter(|parts| parts.fields.len() == FIELDS)?;
        let signed_message = parts.message();
        parts.fields.insert(0, VERSION_3.to_vec());
        Some(Self {
            signed_message,
            copied_message: parts.message(),
            copy: CertificateDer::from(parts.into_der()),
        })
    }

    /// Verifies the chain of a client.
    pub fn verify_client(
        &self,
        intermediates: &[CertificateDer<'_>],
        roots: &RootCertStore,
        now: UnixTime,
    ) -> Result<(), Error> {
        let supported = rustls::crypto::ring::default_provider()
            .signature_verification_algorithms
            .all;
        let adapted: Vec<OverOriginal<'_>> = supported
            .iter()
            .map(|inner| OverOriginal {
                inner: *inner,
                certificate: self,
            })
            .collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = adapted
            .iter()
            .map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm)
            .collect();
        let end = EndEntityCert::try_from(&self.copy).map_err(to_rustls_error)?;
        let usage = KeyUsage::client_auth();
        end.verify_for_usage(&algorithms, &roots.roots, intermediates, now, usage, None, None)
            .map_err(to_rustls_error)?;
        Ok(())
    }
}

/// Returns the certificate in a form from which rustls can read the key and the names.
/// A version 1 certificate is converted to version 3, which makes the copy's signature invalid.
pub fn readable<'a>(certificate: &CertificateDer<'a>) -> CertificateDer<'a> {
    match Version1::parse(certificate) {
        Some(version1) => version1.copy,
        None => certificate.clone(),
    }
}

fn to_rustls_error(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::BadDer => CertificateError::BadEncoding,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        _ => CertificateError::UnknownIssuer,
    })
}

/// Wraps a signature algorithm. When webpki asks it to verify the version 3 copy of a certificate, it
/// verifies the bytes of the version 1 original instead.
#[derive(Debug)]
struct OverOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    certificate: &'a Version1,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = if message == self.certificate.copied_message.as_slice() {
            self.certificate.signed_message.as_slice()
        } else {
            message
        };
        self.inner.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
