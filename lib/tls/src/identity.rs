//! Our own identity, and that of a peer.

use super::Subject;
use jiff::Timestamp;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// A certificate chain with its private key, both PEM.
#[derive(Clone)]
pub struct Identity {
    pub cert_pem: String,
    pub key_pem: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Identity { .. }")
    }
}

/// The subject of a verified client certificate, what identifies it, and its times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    pub common_name: String,
    pub organizations: Vec<String>,
    /// The user IDs in the subject. Kubernetes allows at most one.
    pub uids: Vec<String>,
    /// The SHA-256 hash of the certificate, in lower-case hexadecimal digits.
    pub fingerprint: String,
    /// The serial number, in lower-case hexadecimal digits without leading zeros.
    pub serial: String,
    /// The time of issue if the certificate has it, and else the start of its validity.
    pub issued_at: Timestamp,
    pub valid_from: Timestamp,
    pub expires_at: Timestamp,
}

impl PeerIdentity {
    /// Reads the first certificate of a text in PEM.
    pub fn from_pem(text: &str) -> Option<Self> {
        peer_identity(&CertificateDer::from_pem_slice(text.as_bytes()).ok()?)
    }

    pub fn is_valid_at(&self, time: Timestamp) -> bool {
        (self.valid_from..=self.expires_at).contains(&time)
    }
}

/// Why a client's certificate isn't trusted.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct Rejection {
    pub error: rustls::Error,
    /// Set if only the time is at fault: a trusted CA has signed the certificate and the client has its key,
    /// but it has expired or isn't valid yet.
    pub untimely: Option<PeerIdentity>,
}

/// The certificates of authenticating proxies.
#[derive(Debug, Clone)]
pub struct ProxyTrust {
    pub ca_pem: String,
    /// The common names that a proxy may have. Without any, it may have every name.
    pub names: Vec<String>,
}

/// What a completed handshake says about the client.
#[derive(Debug)]
pub enum ClientCredential {
    /// It has sent no certificate, or a trusted one that names nobody.
    Absent,
    Verified(PeerIdentity),
    /// It is a proxy that a [tolerant](crate::ServerTls::tolerant) server trusts to name its users.
    Proxy {
        identity: PeerIdentity,
        /// Whether its certificate is also trusted as that of a user.
        is_client: bool,
    },
    /// Its certificate isn't trusted. Only a [tolerant](crate::ServerTls::tolerant) server gets this far.
    Rejected(Rejection),
}

/// The subject of a DER certificate; `None` when it has no common name, or can't be read.
pub fn peer_identity(der: &[u8]) -> Option<PeerIdentity> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let subject = Subject::read(certificate.subject())?;
    let not_before = certificate.validity().not_before.timestamp();
    let not_after = certificate.validity().not_after.timestamp();
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, der);
    let digits = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    Some(PeerIdentity {
        uids: super::subject::uids(certificate.subject()),
        fingerprint: digits
            .filter_map(|digit| char::from_digit(digit.into(), 16))
            .collect(),
        serial: certificate.serial.to_str_radix(16),
        issued_at: super::serial::issued_at(&certificate),
        common_name: subject.common_name()?.to_owned(),
        organizations: subject.organizations().into_iter().map(str::to_owned).collect(),
        valid_from: Timestamp::from_second(not_before).unwrap_or(Timestamp::MIN),
        // The last day of 9999 means "never" (RFC 5280), and is beyond the range of a timestamp.
        expires_at: Timestamp::from_second(not_after).unwrap_or(Timestamp::MAX),
    })
}
