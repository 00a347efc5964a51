//! The reason for a failed handshake, in the words of Go's `crypto/tls` and etcd, because
//! operators search logs for them.

use rustls::{AlertDescription, CertificateError, Error};
use std::io;

/// Describes a failed client handshake for a server's log.
pub fn handshake_failure(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(Error::AlertReceived(alert)) => format!("remote error: tls: {}", alert_text(*alert)),
        Some(Error::NoCertificatesPresented) => "tls: client didn't provide a certificate".to_owned(),
        // This is etcd's message, from `client/pkg/transport/listener.go`.
        Some(Error::InvalidCertificate(CertificateError::NotValidForName)) => {
            "client certificate authentication failed".to_owned()
        }
        _ if error.kind() == io::ErrorKind::UnexpectedEof => "EOF".to_owned(),
        _ => error.to_string(),
    }
}

/// Whether a client's handshake failed because the server's certificate isn't from a CA that the
/// client trusts.
pub fn is_from_another_ca(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    // A CA with the same name but another key causes `BadSignature`.
    matches!(
        inner,
        Some(Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        ))
    )
}

/// Whether a certificate was refused because it has expired or isn't valid yet.
pub(super) fn is_about_time(error: &Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
    )
}

/// Returns Go's text for a TLS alert (`crypto/tls/alert.go`).
fn alert_text(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::CertificateRequired => "certificate required",
        other => return format!("{other:?}"),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::handshake_failure;
    use rustls::{AlertDescription, CertificateError, Error};
    use std::io;

    #[test]
    fn failures_are_told_in_the_words_of_go() {
        let told = |error: Error| handshake_failure(&io::Error::new(io::ErrorKind::InvalidData, error));
        assert_eq!(
            told(Error::AlertReceived(AlertDescription::BadCertificate)),
            "remote error: tls: bad certificate"
        );
        assert_eq!(
            told(Error::NoCertificatesPresented),
            "tls: client didn't provide a certificate"
        );
        assert_eq!(
            told(Error::InvalidCertificate(CertificateError::NotValidForName)),
            "client certificate authentication failed"
        );
        let cut = io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof");
        assert_eq!(handshake_failure(&cut), "EOF");
    }
}
