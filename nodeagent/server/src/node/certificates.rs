//! The node's certificates: requested from the cluster, stored on disk, and renewed before they expire.
//!
//! Follows kubelet `pkg/kubelet/certificate`: keys are generated on the node and never leave it; renewal
//! starts at a random point between 70 and 90 % of a certificate's life, or at once when the cluster has a
//! new CA. A damaged file is replaced only when the cluster has issued a new certificate.
//!
//! The wall clock may be wrong for a while, so decisions that depend on it are checked again later. A
//! certificate that has expired or isn't valid yet is still used to ask for its successor.

mod publication;
mod timing;

pub(crate) use publication::{annotation, keep_published};

use self::timing::{Validity, time_of_servers, validity};
use anyhow::{Context as _, bail, ensure};
use disk::CheckpointError;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::api::{Api, PostParams};
use kubeclient::Credentials;
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::metrics::METRICS;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::{Backoff, Env};
use tokio::time::{Instant, sleep, timeout};
use trireme_tls::{Identity, is_outdated};
use x509_parser::error::X509Error;
use x509_parser::extensions::GeneralName;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A CSR that isn't signed within this time is replaced by a new one. Upstream also waits 15 minutes.
const APPROVAL_TIMEOUT: Duration = Duration::from_secs(900);
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The initial delay before requesting another certificate if the last one didn't come from the current CA.
/// The delay doubles before each request.
const INITIAL_REISSUE_BACKOFF: Duration = Duration::from_secs(2);
/// How often the wall clock is checked while waiting for the renewal time.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The two certificates of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Client,
    Serving,
}

impl Purpose {
    pub const ALL: [Self; 2] = [Self::Client, Self::Serving];

    /// Returns the file with the certificate and its key, below an agent's data directory.
    pub fn file(self, data: &Path) -> PathBuf {
        data.join(match self {
            Self::Client => "pki/kubelet-client.pem",
            Self::Serving => "pki/kubelet-server.pem",
        })
    }

    /// Returns the certificate below an agent's data directory, if there is one.
    ///
    /// # Errors
    /// Names a damaged file, and the remedy.
    pub fn stored(self, data: &Path, ca_pem: &str) -> Result<Option<Identity>, CheckpointError> {
        Ok(self.read(&self.file(data), ca_pem)?.map(|(identity, _)| identity))
    }

    fn read(self, file: &Path, ca_pem: &str) -> Result<Option<(Identity, Validity)>, CheckpointError> {
        let path = || file.to_owned();
        let read = disk::read(file).map_err(|error| CheckpointError::Read { path: path(), error });
        let Some(bytes) = read? else {
            return Ok(None);
        };
        let damaged = |reason: &str| CheckpointError::Damaged {
            path: path(),
            reason: reason.to_owned(),
            remedy: self.remedy().to_owned(),
        };
        let (cert_pem, key_pem) =
            split(&String::from_utf8_lossy(&bytes)).ok_or_else(|| damaged("it has no key"))?;
        let valid = validity(&cert_pem).ok_or_else(|| damaged("it has no certificate"))?;
        let identity = Identity { cert_pem, key_pem };
        if !has_matching_key(&identity) {
            return Err(damaged("its key doesn't match its certificate"));
        }
        if has_wrong_signature(&identity.cert_pem, ca_pem) {
            return Err(damaged("its signature isn't that of the cluster's CA"));
        }
        Ok(Some((identity, valid)))
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Client => {
                "restore it, or remove it and repeat this machine's `trireme init`, or its `trireme join` with a new token"
            }
            Self::Serving => "the agent requests a new one",
        }
    }

    fn signer(self) -> &'static str {
        match self {
            Self::Client => "kubernetes.io/kube-apiserver-client-kubelet",
            Self::Serving => "kubernetes.io/kubelet-serving",
        }
    }

    fn usages(self) -> Vec<String> {
        let auth = match self {
            Self::Client => "client auth",
            Self::Serving => "server auth",
        };
        vec!["digital signature".to_owned(), auth.to_owned()]
    }
}

/// Manages one certificate of the node and its file.
pub(crate) struct Certificates {
    purpose: Purpose,
    path: PathBuf,
    node_name: String,
    node_ip: IpAddr,
    /// The subject of the CA that should issue certificates, which is the first in the trust bundle.
    ca_subject: Option<Vec<u8>>,
    ca_pem: String,
    env: Env,
}

impl Certificates {
    pub fn new(config: &NodeAgentConfig, env: &Env, purpose: Purpose) -> Self {
        Self {
            purpose,
            path: purpose.file(&config.data_dir),
            node_name: config.node_name.clone(),
            node_ip: config.node_ip,
            ca_subject: config
                .ca_pem
                .as_deref()
                .and_then(|pem| name_in(pem, Name::Subject)),
            ca_pem: config.ca_pem.clone().unwrap_or_default(),
            env: env.clone(),
        }
    }

    /// Loads the stored certificate. Returns `None` if it is damaged, expired or for another
    /// address. One that isn't valid yet is accepted, because the clock must be behind
    /// (`isClientConfigStillValid` in the kubelet).
    pub fn load(&self) -> Option<Identity> {
        let read = self
            .read()
            .inspect_err(|error| tracing::warn!(%error, "failed to load the node's certificate"));
        let (identity, valid) = read.ok()??;
        let now = self.env.clock.now();
        if now < valid.from {
            tracing::warn!(%now, valid_from = %valid.from, "the node's certificate isn't valid yet; check the clock");
        }
        let fits = self.purpose == Purpose::Client || names_address(&identity.cert_pem, self.node_ip);
        (fits && now < valid.until).then_some(identity)
    }

    fn read(&self) -> Result<Option<(Identity, Validity)>, CheckpointError> {
        self.purpose.read(&self.path, &self.ca_pem)
    }

    /// Returns when the stored certificate expires.
    pub fn expiry(&self) -> Option<Timestamp> {
        self.read().ok()?.map(|(_, valid)| valid.until)
    }

    /// Explains why [`Self::load`] found no client certificate.
    fn missing_reason(&self) -> String {
        match self.read() {
            Err(error) => error.to_string(),
            Ok(Some((_, valid))) => format!(
                "its certificate expired at {}, and the clock says {}; if the servers don't renew it, run `trireme join` with a new token",
                valid.until,
                self.env.clock.now()
            ),
            Ok(None) => format!(
                "it has no certificate in {}; run `trireme join` with a new token",
                self.path.display()
            ),
        }
    }

    /// Requests a new certificate with a CSR, passes it to `use_it`, and then stores it.
    /// Commands take the file as the sign that the certificate is in use.
    ///
    /// # Errors
    /// When the CSR is denied or times out, or the certificate can't be stored.
    pub async fn request(&self, client: &Client, use_it: impl FnOnce(&Identity)) -> anyhow::Result<Identity> {
        let key = trireme_tls::generate_key()?;
        let request = self.request_text(&key)?;
        let requests: Api<CertificateSigningRequest> = Api::all(client.clone());
        let object = CertificateSigningRequest {
            metadata: ObjectMeta {
                generate_name: Some("csr-".to_owned()),
                ..ObjectMeta::default()
            },
            spec: CertificateSigningRequestSpec {
                request: ByteString(request.into_bytes()),
                signer_name: self.purpose.signer().to_owned(),
                usages: Some(self.purpose.usages()),
                ..CertificateSigningRequestSpec::default()
            },
            status: None,
        };
        let created = requests.create(&PostParams::default(), &object).await?;
        let name = created
            .metadata
            .name
            .context("the API server returned a CSR without a name")?;
        let cert_pem = wait_for_certificate(&requests, &name).await?;
        // A signer whose clock is ahead must not cost the node a certificate that works.
        if let Some(valid) = validity(&cert_pem).filter(|valid| self.env.clock.now() < valid.from) {
            ensure!(
                time_of_servers(client)
                    .await
                    .is_none_or(|time| valid.from <= time),
                "the new certificate is valid only from {}; check the servers' clocks",
                valid.from
            );
        }
        let identity = Identity {
            cert_pem,
            key_pem: key.serialize_pem(),
        };
        use_it(&identity);
        self.keep(&identity)?;
        Ok(identity)
    }

    fn request_text(&self, key: &KeyPair) -> anyhow::Result<String> {
        let names = match self.purpose {
            Purpose::Client => Vec::new(),
            Purpose::Serving => vec![self.node_name.clone(), self.node_ip.to_string()],
        };
        let mut params = CertificateParams::new(names)?;
        let mut subject = DistinguishedName::new();
        subject.push(DnType::OrganizationName, "system:nodes");
        subject.push(DnType::CommonName, format!("system:node:{}", self.node_name));
        params.distinguished_name = subject;
        Ok(params.serialize_request(key)?.pem()?)
    }

    /// A self-signed certificate, used until the cluster has signed one (upstream's default).
    pub fn self_signed(&self) -> anyhow::Result<Identity> {
        let key = trireme_tls::generate_key()?;
        let mut params = CertificateParams::new(vec![self.node_name.clone(), self.node_ip.to_string()])?;
        let mut subject = DistinguishedName::new();
        subject.push(DnType::CommonName, format!("{}@self-signed", self.node_name));
        params.distinguished_name = subject;
        Ok(Identity {
            cert_pem: params.self_signed(&key)?.pem(),
            key_pem: key.serialize_pem(),
        })
    }

    fn keep(&self, identity: &Identity) -> anyhow::Result<()> {
        self.path.parent().map_or(Ok(()), support::private_directory)?;
        nodeagent_server_host::foreign_files::keep(&self.path, |_| self.read().is_ok())?;
        let text = format!("{}{}", identity.cert_pem, identity.key_pem);
        Ok(disk::write(&self.path, text.as_bytes(), 0o600)?)
    }

    /// Renews the certificate before it expires and calls `use_it` with each new one.
    /// If `current` is `None`, one is requested at once.
    pub async fn rotate(
        &self,
        client: &Client,
        current: Option<Identity>,
        mut use_it: impl FnMut(&Identity),
    ) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, self.env.random.fork());
        let mut again = INITIAL_REISSUE_BACKOFF;
        // An outdated certificate is replaced once at each start.
        // Its successor is kept even if it is outdated too, because the signer may not be upgraded yet.
        let is_current =
            |current: &Identity| self.is_from_current_ca(current) && !is_outdated(&current.cert_pem);
        if let Some(current) = current.filter(is_current) {
            self.until_due(client, &current).await;
        }
        loop {
            match self.request(client, &mut use_it).await {
                Ok(identity) => {
                    tracing::info!(purpose = ?self.purpose, "received a new certificate");
                    let started = Instant::now();
                    if self.is_from_current_ca(&identity) {
                        self.until_due(client, &identity).await;
                    } else {
                        // The certificate isn't from the current CA: some servers still use the previous CA,
                        // or an external signer issued it. Request another one after a growing delay.
                        again *= 2;
                        let _elapsed = timeout(again, self.until_due(client, &identity)).await;
                    }
                    if started.elapsed() >= INITIAL_REISSUE_BACKOFF {
                        backoff.reset();
                        continue;
                    }
                    tracing::warn!(purpose = ?self.purpose, "the new certificate is already due for renewal; check the clock");
                }
                Err(error) => {
                    match self.purpose {
                        Purpose::Client => METRICS.client_renewal_errors.inc(),
                        Purpose::Serving => METRICS.server_renewal_errors.inc(),
                    }
                    tracing::warn!(purpose = ?self.purpose, error = %format!("{error:#}"), "failed to obtain a new certificate; retrying");
                }
            }
            sleep(backoff.delay()).await;
        }
    }

    fn is_from_current_ca(&self, identity: &Identity) -> bool {
        self.ca_subject.is_none() || name_in(&identity.cert_pem, Name::Issuer) == self.ca_subject
    }

    /// Waits until the certificate is due for renewal.
    async fn until_due(&self, client: &Client, identity: &Identity) {
        let Some(valid) = validity(&identity.cert_pem) else {
            return;
        };
        let life = valid.until.duration_since(valid.from);
        let share = 0.7 + 0.2 * (self.env.random.below(0..1000) as f64 / 1000.0);
        let at = valid.from.checked_add(life.mul_f64(share)).unwrap_or(valid.until);
        let mut has_asked = false;
        loop {
            let now = self.env.clock.now();
            if now >= at {
                return;
            }
            // This machine's clock may be behind, as after a long time without power.
            if (!has_asked || now < valid.from)
                && let Some(server_time) = time_of_servers(client).await
            {
                if valid.is_unusable(now, server_time) {
                    return;
                }
                has_asked = true;
            }
            sleep(at.duration_since(now).unsigned_abs().min(CLOCK_CHECK_INTERVAL)).await;
        }
    }
}

/// The node's identity for the API server: from the configuration, from an earlier run, or requested with an
/// expired certificate or the bootstrap token.
pub(crate) async fn client_identity(config: &NodeAgentConfig, env: &Env) -> anyhow::Result<Identity> {
    if let Some(identity) = &config.identity {
        return Ok(identity.clone());
    }
    let certificates = Certificates::new(config, env, Purpose::Client);
    if let Some(identity) = certificates.load() {
        return Ok(identity);
    }
    let expired = certificates.read().ok().flatten();
    let expired = expired.map(|(identity, _)| Credentials::Certificate(identity));
    let token = config.bootstrap_token.clone().map(Credentials::Token);
    // The token comes first, because a server refuses it at once, while a CSR may wait for its approval.
    let clients: Vec<Client> = token
        .into_iter()
        .chain(expired)
        .map(|credentials| kubeclient::client(env, &config.api_client(credentials)))
        .collect::<Result<_, _>>()?;
    ensure!(
        !clients.is_empty(),
        "node {} has no token to join with: {}",
        config.node_name,
        certificates.missing_reason()
    );
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, env.random.fork());
    loop {
        let mut errors = Vec::new();
        for client in &clients {
            match certificates.request(client, |_| ()).await {
                Ok(identity) => return Ok(identity),
                Err(error) => errors.push(format!("{error:#}")),
            }
        }
        let why = certificates.missing_reason();
        tracing::warn!(error = %errors.join("; "), "the node cannot join yet; {why}");
        sleep(backoff.delay()).await;
        // The stored certificate may only have seemed expired because the clock was ahead.
        if let Some(identity) = certificates.load() {
            return Ok(identity);
        }
    }
}

async fn wait_for_certificate(
    requests: &Api<CertificateSigningRequest>,
    name: &str,
) -> anyhow::Result<String> {
    let deadline = Instant::now() + APPROVAL_TIMEOUT;
    loop {
        let request = requests.get(name).await?;
        let status = request.status.unwrap_or_default();
        for condition in status.conditions.iter().flatten() {
            if matches!(condition.type_.as_str(), "Denied" | "Failed") {
                let why = condition.message.clone().unwrap_or_default();
                bail!(
                    "certificate request {name} has the condition {}: {why}",
                    condition.type_
                );
            }
        }
        if let Some(certificate) = status.certificate {
            return String::from_utf8(certificate.0).context("the issued certificate is not valid UTF-8");
        }
        if Instant::now() > deadline {
            bail!("timed out waiting for certificate request {name} to be signed");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Splits a PEM file into its certificates and the private key that follows them.
fn split(text: &str) -> Option<(String, String)> {
    let at = text
        .find("-----BEGIN PRIVATE KEY-----")
        .or_else(|| text.find("-----BEGIN EC PRIVATE KEY-----"))?;
    let (cert, key) = text.split_at(at);
    Some((cert.to_owned(), key.to_owned()))
}

fn has_matching_key(identity: &Identity) -> bool {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes()).collect();
    let (Ok(chain), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())) else {
        return false;
    };
    rustls::sign::CertifiedKey::from_der(chain, key, &trireme_tls::crypto_provider()).is_ok()
}

/// Whether the certificate names a CA in `ca_pem` as its issuer, but no such CA has signed it.
/// The certificates of external signers can't be checked.
fn has_wrong_signature(cert_pem: &str, ca_pem: &str) -> bool {
    let check = || {
        let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let bundle = x509_parser::pem::Pem::iter_from_buffer(ca_pem.as_bytes()).map_while(Result::ok);
        let verdicts = bundle.filter_map(|ca| {
            let ca = ca
                .parse_x509()
                .ok()
                .filter(|ca| ca.subject().as_raw() == certificate.issuer().as_raw())?;
            Some(
                certificate.verify_signature(Some(ca.public_key()))
                    == Err(X509Error::SignatureVerificationError),
            )
        });
        verdicts.reduce(|all, next| all && next)
    };
    check().unwrap_or(false)
}

#[derive(Clone, Copy)]
enum Name {
    Subject,
    Issuer,
}

/// Returns the DER-encoded subject or issuer of the first certificate in `pem`.
fn name_in(pem: &str, name: Name) -> Option<Vec<u8>> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let name = match name {
        Name::Subject => certificate.subject(),
        Name::Issuer => certificate.issuer(),
    };
    Some(name.as_raw().to_vec())
}

fn names_address(cert_pem: &str, address: IpAddr) -> bool {
    let octets = match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let names = || {
        let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let names = &certificate.subject_alternative_name().ok()??.value.general_names;
        Some(names.contains(&GeneralName::IPAddress(&octets)))
    };
    names().unwrap_or(false)
}

#[cfg(test)]
mod tests;
