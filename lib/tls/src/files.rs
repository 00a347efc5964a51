//! Reads keys, certificates and CA bundles from files.

use super::revocation::Revoked;
use super::{Identity, TlsError};
use std::path::{Path, PathBuf};

/// The paths of the system's CA bundle on common Linux distributions.
const SYSTEM_CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// The paths of a certificate chain and its key, both in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl IdentityFiles {
    pub fn read(&self) -> Result<Identity, TlsError> {
        Ok(Identity {
            cert_pem: text(&self.cert)?,
            key_pem: text(&self.key)?,
        })
    }
}

/// The source of the trusted CAs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trust {
    /// The CAs in this PEM file.
    File(PathBuf),
    /// The CAs that the operating system trusts.
    System,
    /// No check: the connection is encrypted, but not authenticated.
    Anyone,
}

impl Trust {
    /// Reads the CA bundle as PEM. Returns `None` if certificates aren't verified.
    ///
    /// # Errors
    /// When the file can't be read, or the system has no CA bundle.
    pub fn read(&self) -> Result<Option<String>, TlsError> {
        match self {
            Self::File(path) => text(path).map(Some),
            Self::System => {
                let found = SYSTEM_CA_BUNDLES
                    .iter()
                    .find_map(|path| std::fs::read_to_string(path).ok());
                found
                    .map(Some)
                    .ok_or_else(|| TlsError::Pem("failed to find the system's CA bundle".to_owned()))
            }
            Self::Anyone => Ok(None),
        }
    }
}

/// The TLS files of a client or a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    pub identity: IdentityFiles,
    /// The CAs that verify the peer's certificate.
    /// If a server has them, every client must present a certificate.
    pub trust: Option<Trust>,
    /// A certificate revocation list in DER or PEM.
    pub revoked: Option<PathBuf>,
}

impl TlsFiles {
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let mut paths = vec![self.identity.cert.clone(), self.identity.key.clone()];
        if let Some(Trust::File(path)) = &self.trust {
            paths.push(path.clone());
        }
        paths.extend(self.revoked.clone());
        paths
    }

    pub(super) fn read_revoked(&self) -> Result<Revoked, TlsError> {
        match &self.revoked {
            Some(path) => Revoked::parse(&std::fs::read(path).map_err(|source| unreadable(path, source))?),
            None => Ok(Revoked::default()),
        }
    }

    pub(super) fn read_cas(&self) -> Result<Option<String>, TlsError> {
        self.trust.as_ref().map_or(Ok(None), Trust::read)
    }
}

fn text(path: &Path) -> Result<String, TlsError> {
    std::fs::read_to_string(path).map_err(|source| unreadable(path, source))
}

fn unreadable(path: &Path, source: std::io::Error) -> TlsError {
    TlsError::File {
        path: path.display().to_string(),
        source,
    }
}
