//! TLS identities: a certificate authority, the certificates that it issues, and both ends of a connection.
//!
//! - Keys are ECDSA P-256. Private keys never reach a log, because they are omitted from all `Debug` output.
//! - A client or server that is configured with files checks them before every handshake and reloads them
//!   after a change. If a file is invalid, the error is logged and the old configuration stays in use. It
//!   also stays while the disk hangs.

mod adapted;
mod ca;
mod check;
mod connection;
mod der;
mod failure;
mod file_checks;
mod files;
mod identity;
mod issuance;
mod key_exchange;
mod pem_text;
mod pkcs8;
mod policy;
mod reload;
mod revocation;
mod serial;
mod signing_request;
mod subject;
#[cfg(test)]
mod tests;
mod trusted_cas;

pub use ca::{
    CertificateAuthority, CertificateRequest, Terms, Usage, generate_key, is_outdated, self_signed,
};
pub use connection::{ClientTls, ServerTls};
pub use failure::{handshake_failure, is_from_another_ca};
pub use file_checks::FileChecks;
pub use files::{IdentityFiles, TlsFiles, Trust};
pub use identity::{ClientCredential, Identity, PeerIdentity, ProxyTrust, Rejection, peer_identity};
pub use issuance::{BACKDATING, Issuance, Start};
pub use pem_text::to_sec1;
pub use pkcs8::{KeyKind, to_pkcs8};
pub use policy::{Allowed, TlsPolicy, TlsVersion, crypto_provider, is_cipher_suite};
pub use signing_request::{AltName, SigningRequest, SigningRequestError};
pub use subject::Subject;

/// Errors with keys and certificates.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("failed to generate a certificate or parse its key")]
    Generate(#[from] rcgen::Error),
    #[error("invalid TLS configuration")]
    Config(#[from] rustls::Error),
    #[error("failed to build the certificate verifier")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    #[error("{0}")]
    Pem(String),
    #[error("the certificate's validity period is out of range")]
    Time(#[from] jiff::Error),
    #[error("the CA has expired")]
    CaExpired,
    #[error("open {path}")]
    File { path: String, source: std::io::Error },
    #[error("TLS cipher suite {0:?} is not supported")]
    CipherSuite(String),
}
