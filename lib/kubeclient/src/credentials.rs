//! The credentials of a client, replaceable while it runs.

use crate::servers::Servers;
use http::HeaderValue;
use parking_lot::{Mutex, RwLock};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;
use trireme_tls::{ClientTls, FileChecks, Identity, IdentityFiles, TlsError};

/// How often the client certificate's files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How a client authenticates.
#[derive(Clone)]
pub enum Credentials {
    Certificate(Identity),
    /// A client certificate in files, which are reloaded when they change.
    Files(IdentityFiles),
    /// A bearer token, such as a service account token or a bootstrap token.
    Token(String),
    Anonymous,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Certificate(_) => "Certificate",
            Self::Files(_) => "Files",
            Self::Token(_) => "Token",
            Self::Anonymous => "Anonymous",
        })
    }
}

/// Why a client can't be created.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("no API server is configured")]
    NoServers,
    #[error("failed to configure TLS for the API client")]
    Tls(#[from] TlsError),
    #[error("the bearer token isn't a valid header value")]
    Token,
}

/// Replaces credentials and servers of a running client.
#[derive(Clone)]
pub struct ClientHandle {
    ca_pem: Option<Arc<str>>,
    active: Arc<RwLock<ConnectionSettings>>,
    files: Option<Arc<WatchedFiles>>,
    servers: Servers,
}

/// Certificate files, with the time of the last check and the last modification time.
struct WatchedFiles {
    files: IdentityFiles,
    checked_at: Mutex<Instant>,
    seen: Mutex<Option<SystemTime>>,
    checks: FileChecks,
}

impl WatchedFiles {
    fn new(files: &IdentityFiles) -> Self {
        Self {
            checked_at: Mutex::new(Instant::now()),
            seen: Mutex::new(modified(&files.cert)),
            checks: FileChecks::default(),
            files: files.clone(),
        }
    }

    /// Returns true once in each interval.
    fn take_turn(&self) -> bool {
        let mut checked_at = self.checked_at.lock();
        let is_due = checked_at.elapsed() >= CHECK_INTERVAL;
        if is_due {
            *checked_at = Instant::now();
        }
        is_due
    }

    fn have_changed(&self) -> bool {
        let now = modified(&self.files.cert);
        std::mem::replace(&mut *self.seen.lock(), now) != now
    }
}

fn modified(file: &Path) -> Option<SystemTime> {
    std::fs::metadata(file)
        .and_then(|metadata| metadata.modified())
        .ok()
}

/// The settings for new connections and requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ConnectionSettings {
    /// Incremented at every change. Connections of an older generation take no new requests.
    pub(crate) generation: u64,
    /// See [`ClientHandle::set_one_of_many`].
    pub(crate) is_one_of_many: bool,
    pub(crate) credentials: Arc<ActiveCredentials>,
}

/// Credentials in the form that connections and requests use.
pub(crate) struct ActiveCredentials {
    pub(crate) http2_tls: Option<ClientTls>,
    pub(crate) http1_tls: Option<ClientTls>,
    pub(crate) authorization: Option<HeaderValue>,
}

impl ClientHandle {
    pub(crate) fn new(
        ca_pem: Option<&str>,
        credentials: &Credentials,
        servers: Servers,
    ) -> Result<Self, ClientError> {
        let files = match credentials {
            // The modification time is recorded before the files are read, so that a change in
            // between isn't missed.
            Credentials::Files(files) => Some(Arc::new(WatchedFiles::new(files))),
            _ => None,
        };
        Ok(Self {
            files,
            servers,
            ca_pem: ca_pem.map(Arc::from),
            active: Arc::new(RwLock::new(ConnectionSettings {
                generation: 0,
                is_one_of_many: false,
                credentials: Arc::new(activate(ca_pem, credentials)?),
            })),
        })
    }

    /// Uses `credentials` for all new requests. Requests in progress keep the old ones.
    ///
    /// # Errors
    /// When the new credentials can't be parsed. The old credentials then stay in use.
    pub fn replace(&self, credentials: &Credentials) -> Result<(), ClientError> {
        // This may read files, so it precedes the lock that every request takes.
        let credentials = Arc::new(activate(self.ca_pem.as_deref(), credentials)?);
        let mut active = self.active.write();
        active.credentials = credentials;
        active.generation += 1;
        Ok(())
    }

    /// Says whether hundreds of clients behave like this one. It then spares the servers:
    /// - It pings an idle connection every 15 s instead of every second.
    /// - Open watches stay on their server when the client prefers another. Otherwise all clients would leave
    ///   a busy server together, and overload the next. A server ends its watches itself when it stops or
    ///   loses its store.
    ///
    /// A change applies to new requests, which get a new connection. Open watches end soon, and resume on it.
    pub fn set_one_of_many(&self, is_one_of_many: bool) {
        let mut active = self.active.write();
        if active.is_one_of_many != is_one_of_many {
            active.is_one_of_many = is_one_of_many;
            active.generation += 1;
        }
    }

    /// Returns the client's list of API servers.
    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    pub(crate) fn active(&self) -> ConnectionSettings {
        self.active.read().clone()
    }

    /// Like [`Self::active`], after a check of the certificate's files if one is due.
    pub(crate) async fn newest(&self) -> ConnectionSettings {
        if let Some(watched) = self.files.as_deref().filter(|watched| watched.take_turn()) {
            let this = self.clone();
            Box::pin(watched.checks.run(Box::new(move || this.reload_if_changed()))).await;
        }
        self.active()
    }

    fn reload_if_changed(&self) {
        if let Some(watched) = self.files.as_deref().filter(|watched| watched.have_changed()) {
            match self.replace(&Credentials::Files(watched.files.clone())) {
                Ok(()) => {
                    tracing::info!(file = %watched.files.cert.display(), "loaded a new client certificate")
                }
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(file = %watched.files.cert.display(), error, "failed to load the new client certificate; the old one stays in use");
                }
            }
        }
    }
}

impl std::fmt::Debug for ClientHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientHandle")
    }
}

fn activate(ca_pem: Option<&str>, credentials: &Credentials) -> Result<ActiveCredentials, ClientError> {
    let identity = match credentials {
        Credentials::Certificate(identity) => Some(identity.clone()),
        Credentials::Files(files) => Some(files.read()?),
        Credentials::Token(_) | Credentials::Anonymous => None,
    };
    let tls = |alpn: &[u8]| {
        ca_pem
            .map(|ca_pem| ClientTls::with_alpn(ca_pem, identity.as_ref(), &[alpn]))
            .transpose()
    };
    let authorization = match credentials {
        Credentials::Token(token) => {
            let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())
                .map_err(|_| ClientError::Token)?;
            value.set_sensitive(true);
            Some(value)
        }
        Credentials::Certificate(_) | Credentials::Files(_) | Credentials::Anonymous => None,
    };
    Ok(ActiveCredentials {
        http2_tls: tls(b"h2")?,
        http1_tls: tls(b"http/1.1")?,
        authorization,
    })
}

#[cfg(test)]
mod tests {
    use super::{CHECK_INTERVAL, ClientHandle, Credentials};
    use crate::servers::Servers;
    use jiff::Timestamp;
    use std::time::{Duration, SystemTime};
    use trireme_tls::{CertificateAuthority, CertificateRequest, IdentityFiles, Usage};

    /// Every certificate is replaced at some point. This must not need a restart.
    #[tokio::test(start_paused = true)]
    async fn a_new_certificate_in_the_file_is_used_and_a_broken_one_is_not() {
        let ca = CertificateAuthority::generate("test", Timestamp::now()).expect("a CA");
        let directory = std::env::temp_dir().join(format!("kubeclient-{}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("a directory");
        let files = IdentityFiles {
            cert: directory.join("crt"),
            key: directory.join("key"),
        };
        let write = |age: u64, cert: Option<&str>| {
            let request = CertificateRequest {
                common_name: "somebody".to_owned(),
                organizations: Vec::new(),
                subject_alt_names: Vec::new(),
                usage: Usage::Client,
                validity: Duration::from_secs(3600),
            };
            let identity = ca.issue(&request, Timestamp::now()).expect("issued");
            std::fs::write(&files.key, &identity.key_pem).expect("written");
            std::fs::write(&files.cert, cert.unwrap_or(&identity.cert_pem)).expect("written");
            // Two writes may be closer together than the resolution of the file system's timestamps.
            let at = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000 - age);
            let file = std::fs::File::options()
                .write(true)
                .open(&files.cert)
                .expect("a file");
            file.set_modified(at).expect("dated");
        };
        write(30, None);
        let credentials = Credentials::Files(files.clone());
        let servers = Servers::new(vec!["server:6443".to_owned()]);
        let handle = ClientHandle::new(Some(ca.cert_pem()), &credentials, servers).expect("good");
        assert_eq!(handle.newest().await.generation, 0);
        write(20, Some("no certificate"));
        tokio::time::advance(CHECK_INTERVAL).await;
        assert_eq!(handle.newest().await.generation, 0);
        write(10, None);
        assert_eq!(
            handle.newest().await.generation,
            0,
            "files are only checked from time to time"
        );
        tokio::time::advance(CHECK_INTERVAL).await;
        assert_eq!(handle.newest().await.generation, 1);
        disk::remove_tree(&directory).expect("removed");
    }
}
