//! The cluster's keys, created by `trireme keys` and used by all clients.

use anyhow::Context as _;
use kubeclient::{ClientConfig, Credentials};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use support::Env;
use test_harness::host::output;
use trireme_tls::{CertificateAuthority, CertificateRequest, ClientTls, Identity, Usage};

/// The validity of certificates, which is longer than any run.
const VALIDITY: Duration = Duration::from_secs(24 * 3600);

/// The directory with all keys.
pub struct Keys {
    directory: PathBuf,
}

impl Keys {
    /// Creates the keys of servers with these addresses, with `program`.
    ///
    /// # Errors
    /// When the program can't be started or fails.
    pub fn create(program: &Path, directory: &Path, addresses: &[String]) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        command.arg("keys").arg("--pki").arg(directory);
        for address in addresses {
            command.args(["--address", address]);
        }
        output(&mut command)?;
        Ok(Self::open(directory))
    }

    /// The keys of a machine that is a server.
    pub fn open(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
        }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.join("admin.conf")
    }

    pub fn ca_file(&self) -> PathBuf {
        self.directory.join("ca.crt")
    }

    fn read(&self, file: &str) -> anyhow::Result<String> {
        let path = self.directory.join(file);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    fn identity(&self, holder: &str) -> anyhow::Result<Identity> {
        Ok(Identity {
            cert_pem: self.read(&format!("{holder}.crt"))?,
            key_pem: self.read(&format!("{holder}.key"))?,
        })
    }

    pub fn ca(&self) -> anyhow::Result<String> {
        self.read("ca.crt")
    }

    /// The configuration of an administrator who knows these API servers.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn admin(&self, servers: &[String]) -> anyhow::Result<ClientConfig> {
        Ok(ClientConfig {
            servers: servers.to_vec(),
            ca_pem: Some(self.ca()?),
            credentials: Credentials::Certificate(self.identity("admin")?),
            user_agent: "chaos-processes".to_owned(),
        })
    }

    /// The certificates of a client of the store.
    ///
    /// # Errors
    /// When a file can't be read or used.
    pub fn store_client(&self) -> anyhow::Result<ClientTls> {
        let identity = self.identity("apiserver-store-client")?;
        Ok(ClientTls::new(&self.read("store-ca.crt")?, Some(&identity))?)
    }

    /// The certificate of a node that has joined.
    ///
    /// # Errors
    /// When the CA's files can't be read or used.
    pub fn node(&self, name: &str, env: &Env) -> anyhow::Result<Identity> {
        let authority = CertificateAuthority::from_pem(&self.ca()?, &self.read("ca.key")?)?;
        let request = CertificateRequest {
            common_name: format!("system:node:{name}"),
            organizations: vec!["system:nodes".to_owned()],
            subject_alt_names: Vec::new(),
            usage: Usage::Client,
            validity: VALIDITY,
        };
        Ok(authority.issue(&request, env.clock.now())?)
    }
}
