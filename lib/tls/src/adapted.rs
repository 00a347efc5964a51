//! Certificates that Go accepts at the end of a chain, and webpki doesn't.
//!
//! - Version 1, which `openssl x509 -req` makes when it is given no extensions. It means the same as version 3
//!   without extensions, and is never accepted as an intermediate CA.
//! - A client's certificate that is marked as a CA, or that has the extended key usage `any`.
//!
//! webpki checks a copy without these traits, and the issuer's signature is verified over the original bytes.

use super::der::{Parts, items, sequence};
use rustls::{CertificateError, Error, RootCertStore};
use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::der_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Extension};

/// The number of fields in version 1: serial number, algorithm, issuer, validity, subject and key.
/// Later versions have more.
const FIELDS: usize = 6;
/// The version field of a version 3 certificate: `[0] EXPLICIT INTEGER 2`.
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
/// The first byte of the field `[3] EXPLICIT Extensions`.
const EXTENSIONS: u8 = 0xa3;

/// A certificate, and the copy that webpki reads in its place.
#[derive(Debug)]
pub struct Adapted {
    signed_message: Vec<u8>,
    copied_message: Vec<u8>,
    copy: CertificateDer<'static>,
}

impl Adapted {
    /// Returns `None` if `change` does, and for malformed bytes.
    fn new(der: &[u8], change: impl FnOnce(&mut Vec<Vec<u8>>) -> Option<()>) -> Option<Self> {
        let mut parts = Parts::parse(der)?;
        let signed_message = parts.message();
        change(&mut parts.fields)?;
        Some(Self {
            signed_message,
            copied_message: parts.message(),
            copy: CertificateDer::from(parts.into_der()),
        })
    }

    /// Returns `None` for other versions.
    pub fn version_1(der: &[u8]) -> Option<Self> {
        Self::new(der, |fields| {
            (fields.len() == FIELDS).then(|| fields.insert(0, VERSION_3.to_vec()))
        })
    }

    /// Returns `None` if webpki can check the certificate as it is.
    pub fn client(der: &[u8]) -> Option<Self> {
        Self::version_1(der).or_else(|| Self::without(der, is_harmless))
    }

    /// Returns `None` if no extension is unwanted.
    fn without(der: &[u8], is_unwanted: fn(&[u8]) -> bool) -> Option<Self> {
        Self::new(der, |fields| {
            let field = fields.pop().filter(|field| field.first() == Some(&EXTENSIONS))?;
            let (_, field) = Any::from_der(&field).ok()?;
            let mut extensions = items(field.data)?;
            let count = extensions.len();
            extensions.retain(|extension| !is_unwanted(extension));
            if !extensions.is_empty() {
                fields.push(yasna::construct_der(|writer| {
                    writer.write_tagged(yasna::Tag::context(3), |writer| {
                        writer.write_der(&sequence(&extensions));
                    });
                }));
            }
            (extensions.len() < count).then_some(())
        })
    }

    /// Verifies the chain of a client.
    pub fn verify_client(
        &self,
        intermediates: &[CertificateDer<'_>],
        roots: &RootCertStore,
        now: UnixTime,
    ) -> Result<(), Error> {
        let supported = crate::crypto_provider().signature_verification_algorithms.all;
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
    Adapted::version_1(certificate).map_or_else(|| certificate.clone(), |adapted| adapted.copy)
}

/// Like [`readable`], for the key alone. So an extension can fail the chain's verification, but not the handshake.
pub fn key_holder<'a>(certificate: &CertificateDer<'a>) -> CertificateDer<'a> {
    Adapted::without(certificate, |_| true).map_or_else(|| readable(certificate), |adapted| adapted.copy)
}

/// Whether webpki would reject a client for an extension that restricts nothing.
fn is_harmless(extension: &[u8]) -> bool {
    X509Extension::from_der(extension).is_ok_and(|(_, extension)| match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(constraints) => constraints.ca,
        ParsedExtension::ExtendedKeyUsage(usages) => usages.any,
        _ => false,
    })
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

/// Wraps a signature algorithm. When webpki asks it to verify the copy of a certificate, it verifies the
/// bytes of the original instead.
#[derive(Debug)]
struct OverOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    certificate: &'a Adapted,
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
