//! The trusted CAs, and peer certificates that are trusted because they are themselves in the CA bundle.
//!
//! A certificate made by `openssl req -x509` is marked as a CA, but is often also used as the certificate of
//! a client or server. Go trusts every certificate in the bundle, whatever its extensions are
//! (`crypto/x509/verify.go`, `Verify`). webpki rejects a CA certificate as an end entity.

use super::TlsError;
use super::adapted::readable;
use super::pem_text::certificates;
use rustls::RootCertStore;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;
use x509_parser::prelude::{ExtendedKeyUsage, FromDer as _, X509Certificate};

/// The purpose for which the peer presents its certificate.
#[derive(Debug, Clone, Copy)]
pub enum Purpose<'a> {
    /// The peer is a client.
    Client,
    /// The peer is a server with this name.
    Server(&'a ServerName<'a>),
}

/// A bundle of trusted CA certificates.
#[derive(Debug, Clone)]
pub struct TrustedCas {
    certificates: Vec<CertificateDer<'static>>,
    pub roots: Arc<RootCertStore>,
}

impl TrustedCas {
    /// Parses a PEM bundle.
    ///
    /// # Errors
    /// When the bundle is empty or contains an invalid certificate.
    pub fn from_pem(pem: &str) -> Result<Self, TlsError> {
        let certificates =
            certificates(pem).map_err(|error| TlsError::Pem(format!("certificate authority: {error}")))?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone())?;
        }
        if roots.is_empty() {
            return Err(TlsError::Pem(
                "certificate authority: no certificate in the text".to_owned(),
            ));
        }
        Ok(Self {
            certificates,
            roots: Arc::new(roots),
        })
    }

    /// Whether `certificate` is itself in the bundle, valid at `now`, and usable for `purpose`.
    pub fn include(&self, certificate: &CertificateDer<'_>, purpose: Purpose<'_>, now: UnixTime) -> bool {
        self.certificates.contains(certificate) && is_good(certificate, purpose, now).unwrap_or(false)
    }
}

/// Checks a certificate's validity period and purpose.
/// Returns `None` if it can't be parsed, or has an unsupported critical extension.
fn is_good(der: &CertificateDer<'_>, purpose: Purpose<'_>, now: UnixTime) -> Option<bool> {
    let copy = readable(der);
    let parsed = ParsedCertificate::try_from(&copy).ok()?;
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let validity = certificate.validity();
    let now = i64::try_from(now.as_secs()).ok()?;
    let usages = certificate.extended_key_usage().ok()?;
    let usable = |usage: fn(&ExtendedKeyUsage<'_>) -> bool| {
        usages
            .as_ref()
            .is_none_or(|usages| usages.value.any || usage(usages.value))
    };
    let fits = match purpose {
        Purpose::Client => usable(|usages| usages.client_auth),
        Purpose::Server(name) => {
            usable(|usages| usages.server_auth) && verify_server_name(&parsed, name).is_ok()
        }
    };
    Some(fits && validity.not_before.timestamp() <= now && now <= validity.not_after.timestamp())
}
