//! A client certificate, as a connection or a console token names it.

use jiff::Timestamp;
use trireme_tls::PeerIdentity;

/// What a revocation can say about a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    pub user: String,
    /// In lower-case hexadecimal digits without leading zeros.
    pub serial: String,
    pub issued_at: Timestamp,
}

impl From<&PeerIdentity> for ClientCertificate {
    fn from(identity: &PeerIdentity) -> Self {
        Self {
            user: identity.common_name.clone(),
            serial: identity.serial.clone(),
            issued_at: identity.issued_at,
        }
    }
}
