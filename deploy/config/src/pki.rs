//! Keys and certificates of a cluster.
//!
//! - There are two CAs: one for the Kubernetes API and its clients, and one for the store.
//!   An API client therefore can't connect to the store.
//! - File names follow kubeadm where it has an equivalent. Private files are created with mode 0600.
//! - [`Pki::ensure`] renews certificates after two thirds of their validity, or if they lack a required
//!   subject alternative name or the authority key identifier. The CAs, the service account key and the
//!   encryption key are created once.
//! - A wrong clock leaves no certificate that the right one refuses. Certificates start with their CA, and one
//!   that isn't valid yet is renewed.
//! - All servers have the same [`SHARED`] files. Each server issues all other certificates for
//!   itself, with its own names.

mod certificate;
mod holder;
mod integrity;
mod keys;

use self::certificate::Certificate;
use anyhow::{Context as _, bail};
use apiserver_server::private_key;
use jiff::Timestamp;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Random;
use trireme_host::files;
use trireme_tls::{
    CertificateAuthority, CertificateRequest, Identity, IdentityFiles, Issuance, Start, Usage,
};

pub use certificate::{is_issued_by, is_key_of, names_in};
pub use holder::{Holder, Names, SERVER_HOLDERS, STORE_HOLDERS};
pub use integrity::read_trusted;
pub use keys::new_encryption_key;
pub use trireme_formats::key_files::{ENCRYPTION_KEY, EXTERNAL, SHARED, VOUCHED, parse_encryption_keys};

/// Default validity of certificates.
pub const VALIDITY: Duration = Duration::from_hours(365 * 24);

/// Files that dedicated store members share. Giving them the store CA's key adds no risk, because they
/// already hold all of the cluster's data.
pub const SHARED_BY_STORES: [&str; 2] = ["store-ca.crt", "store-ca.key"];

/// File with the store's members. It also shows that a server has run with these keys.
pub const MEMBERS: &str = "store-members.json";

/// The directory with a cluster's keys.
#[derive(Debug, Clone)]
pub struct Pki {
    directory: PathBuf,
    /// Validity of newly issued certificates.
    validity: Duration,
    /// The revocation that newly issued certificates must follow.
    revoked_until: Option<Timestamp>,
}

/// The validity period of a certificate.
#[derive(Debug, Clone)]
pub struct Validity {
    /// The certificate's file name, without the extension.
    pub name: &'static str,
    pub from: Timestamp,
    pub until: Timestamp,
    /// The time for which it was issued. It may be valid from much earlier.
    pub lifetime: Duration,
}

impl Pki {
    pub fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            validity: VALIDITY,
            revoked_until: None,
        }
    }

    /// Sets the validity of certificates that will be issued.
    #[must_use]
    pub fn with_validity(self, validity: Duration) -> Self {
        Self { validity, ..self }
    }

    /// Dates the certificates that will be issued after a revocation, even if the clock shows an earlier time.
    #[must_use]
    pub fn after_revocation(self, revoked_until: Option<Timestamp>) -> Self {
        Self {
            revoked_until,
            ..self
        }
    }

    /// Creates missing keys and certificates, and renews certificates that expire soon.
    /// `addresses` are the servers' addresses.
    ///
    /// # Errors
    /// Fails if a file is corrupt or can't be written, or if a CA or key is missing that has been in use.
    pub fn ensure(&self, addresses: &[IpAddr], random: &Random, now: Timestamp) -> anyhow::Result<()> {
        self.ensure_named(&Names::from_addresses(addresses), random, now)
    }

    /// Like [`Pki::ensure`], for a server with these names. A reissued certificate keeps its existing names.
    pub fn ensure_named(&self, names: &Names, random: &Random, now: Timestamp) -> anyhow::Result<()> {
        if self.is_in_use() {
            self.require_shared()?;
        }
        files::chosen_directory(&self.directory)?;
        self.ensure_authority("ca", "kubernetes", now)?;
        self.ensure_authority("store-ca", "trireme-store", now)?;
        for IdentityFiles { cert, key } in SERVER_HOLDERS.map(|holder| self.identity_files(holder)) {
            // Half of a pair may be somebody else's file.
            match (cert.exists(), key.exists()) {
                (true, false) => files::set_aside(&cert)?,
                (false, true) => files::set_aside(&key)?,
                _ => {}
            }
        }
        self.issue(&SERVER_HOLDERS, names, now)?;
        self.ensure_account_key()?;
        self.ensure_encryption_key(random)
    }

    /// Issues certificates that are missing, expire soon, or lack one of `names`.
    /// Returns their file names without extension.
    ///
    /// # Errors
    /// Fails if a CA is missing, or a file is corrupt or can't be written.
    pub fn issue(
        &self,
        holders: &[Holder],
        names: &Names,
        now: Timestamp,
    ) -> anyhow::Result<Vec<&'static str>> {
        self.issue_some(holders, names, now, false)
    }

    /// Reissues the certificates of all `holders`, even those that aren't due. Each keeps its existing names.
    ///
    /// # Errors
    /// Fails in the same cases as [`Pki::issue`].
    pub fn issue_anew(
        &self,
        holders: &[Holder],
        names: &Names,
        now: Timestamp,
    ) -> anyhow::Result<Vec<&'static str>> {
        let _lock = self.lock()?;
        self.issue_some(holders, names, now, true)
    }

    fn issue_some(
        &self,
        holders: &[Holder],
        names: &Names,
        now: Timestamp,
        anew: bool,
    ) -> anyhow::Result<Vec<&'static str>> {
        let mut issued = Vec::new();
        for holder in holders {
            if self.ensure_certificate(*holder, &self.authority(holder.ca())?, names, now, anew)? {
                issued.push(holder.file());
            }
        }
        Ok(issued)
    }

    /// Locks the directory, so that only one process issues certificates at a time.
    fn lock(&self) -> anyhow::Result<std::fs::File> {
        let lock = files::open_secret(&self.path("renewal.lock"))?;
        lock.lock()
            .context("failed to wait for another process that renews certificates")?;
        Ok(lock)
    }

    /// Renews existing certificates that expire soon or are outdated. Also renews the API server's
    /// certificate if it lacks one of `endpoints`, or the name in the cluster's domain.
    ///
    /// # Errors
    /// Fails in the same cases as [`Pki::issue`].
    pub fn renew(
        &self,
        holders: &[Holder],
        names: &Names,
        endpoints: &[String],
        now: Timestamp,
    ) -> anyhow::Result<Vec<&'static str>> {
        let needs = |holder: &&Holder| {
            let text = files::read(&self.identity_files(**holder).cert).unwrap_or_default();
            Certificate::parse(&text).is_ok_and(|present| {
                let lacks = |endpoint: &String| !present.names.contains(endpoint);
                let is_incomplete = lacks(&names.for_service()) || endpoints.iter().any(lacks);
                // Without the key of its CA, an outdated certificate stays in use.
                let is_outdated = trireme_tls::is_outdated(&text)
                    && self.authority(holder.ca()).is_ok_and(|ca| ca.is_issuer_of(&text));
                is_outdated || present.is_due(now) || **holder == Holder::ApiServer && is_incomplete
            })
        };
        if !holders.iter().any(|holder| needs(&holder)) {
            return Ok(Vec::new());
        }
        let _lock = self.lock()?;
        let holders: Vec<Holder> = holders.iter().filter(needs).copied().collect();
        self.issue(&holders, names, now)
    }

    /// Issues a client certificate for a node's agent.
    pub fn node_identity(&self, node: &str, now: Timestamp) -> anyhow::Result<Identity> {
        self.for_node(node, Usage::Client, Vec::new(), now)
    }

    /// Issues a certificate for the HTTPS endpoints of a node's agent.
    pub fn node_serving_identity(
        &self,
        node: &str,
        address: IpAddr,
        now: Timestamp,
    ) -> anyhow::Result<Identity> {
        self.for_node(
            node,
            Usage::Server,
            vec![node.to_owned(), address.to_string()],
            now,
        )
    }

    fn for_node(
        &self,
        node: &str,
        usage: Usage,
        names: Vec<String>,
        now: Timestamp,
    ) -> anyhow::Result<Identity> {
        let request = CertificateRequest {
            common_name: format!("system:node:{node}"),
            organizations: vec!["system:nodes".to_owned()],
            subject_alt_names: names,
            usage,
            validity: self.validity,
        };
        Ok(self.authority("ca")?.issue(&request, now)?)
    }

    /// Whether the directory has the CA keys that are needed to issue certificates for `holders`.
    pub fn can_issue(&self, holders: &[Holder]) -> bool {
        holders.iter().all(|holder| self.pair(holder.ca()).key.exists())
    }

    /// Returns the validity period of each leaf certificate in the directory.
    pub fn ends(&self) -> Vec<Validity> {
        self.validities(SERVER_HOLDERS.iter().map(|holder| holder.file()))
    }

    /// Returns the validity periods of the CAs, which aren't renewed automatically.
    pub fn authorities(&self) -> Vec<Validity> {
        self.validities(["ca", "store-ca"].into_iter())
    }

    fn validities(&self, names: impl Iterator<Item = &'static str>) -> Vec<Validity> {
        let life = |name: &'static str| {
            let text = files::read(&self.path(&format!("{name}.crt"))).ok()?;
            let certificate = Certificate::parse(&text).ok()?;
            Some(Validity {
                name,
                from: Timestamp::from_second(certificate.from).ok()?,
                until: Timestamp::from_second(certificate.until).ok()?,
                lifetime: Duration::from_secs(certificate.lifetime().unsigned_abs()),
            })
        };
        names.filter_map(life).collect()
    }

    /// Reads the CA certificate of the Kubernetes API.
    pub fn ca(&self) -> anyhow::Result<String> {
        files::read(&self.path("ca.crt"))
    }

    /// Like [`Pki::ca`], for kubectl and pods. If the CA isn't valid yet, a backdated copy follows it.
    pub fn ca_for_clients(&self, now: Timestamp) -> anyhow::Result<String> {
        let mut bundle = self.ca()?;
        // Without the CA's key, there can be no copy.
        if let Ok(authority) = self.authority("ca") {
            bundle.extend(authority.backdated(now)?);
        }
        Ok(bundle)
    }

    /// Reads the key of the API's CA, and returns it in PKCS#8.
    pub fn ca_key(&self) -> anyhow::Result<String> {
        Ok(read_key(&self.path("ca.key"))?.serialize_pem())
    }

    /// Returns the path of the store's CA certificate.
    pub fn store_ca_file(&self) -> PathBuf {
        self.path("store-ca.crt")
    }

    pub fn identity(&self, holder: Holder) -> anyhow::Result<Identity> {
        let IdentityFiles { cert, key } = self.identity_files(holder);
        Ok(Identity {
            cert_pem: files::read(&cert)?,
            key_pem: files::read(&key)?,
        })
    }

    /// Returns the subject alternative names of the API server's certificate, or none if this machine has no
    /// such certificate.
    pub fn api_server_names(&self) -> anyhow::Result<Vec<String>> {
        let path = self.identity_files(Holder::ApiServer).cert;
        if !path.try_exists()? {
            return Ok(Vec::new());
        }
        names_in(&files::read(&path)?).with_context(|| format!("{} is damaged", path.display()))
    }

    /// Returns the certificate and key paths of `holder`, for components that reload them.
    pub fn identity_files(&self, holder: Holder) -> IdentityFiles {
        self.pair(holder.file())
    }

    fn pair(&self, file: &str) -> IdentityFiles {
        IdentityFiles {
            cert: self.path(&format!("{file}.crt")),
            key: self.path(&format!("{file}.key")),
        }
    }

    fn authority(&self, file: &str) -> anyhow::Result<CertificateAuthority> {
        let IdentityFiles { cert, key } = self.pair(file);
        CertificateAuthority::from_pem(&files::read(&cert)?, &read_key(&key)?.serialize_pem())
            .with_context(|| format!("{} is damaged", cert.display()))
    }

    fn ensure_authority(&self, file: &str, name: &str, now: Timestamp) -> anyhow::Result<()> {
        let IdentityFiles { cert, key } = self.pair(file);
        if cert.exists() || cert.is_symlink() {
            return Ok(());
        }
        // Don't replace a missing CA if certificates that it signed exist, because a new CA would
        // invalidate them.
        let mut signed = SERVER_HOLDERS.iter().filter(|holder| holder.ca() == file);
        if let Some(holder) = signed.find(|holder| self.path(&format!("{}.crt", holder.file())).exists()) {
            bail!(
                "{} is missing, but {}.crt, which that CA has signed, is there: restore the CA, or use an empty directory for \
                 a new cluster",
                cert.display(),
                holder.file()
            );
        }
        let authority = CertificateAuthority::generate(name, now)?;
        if key.exists() {
            files::set_aside(&key)?;
        }
        // Write the key first: after a crash, a certificate without its key would look like a complete CA.
        files::write(&key, authority.key_pem().as_bytes(), files::SECRET)?;
        files::write(&cert, authority.cert_pem().as_bytes(), files::PUBLIC)
    }

    /// Returns whether a certificate was issued. With `anew`, even a valid one is replaced.
    fn ensure_certificate(
        &self,
        holder: Holder,
        authority: &CertificateAuthority,
        names: &Names,
        now: Timestamp,
        anew: bool,
    ) -> anyhow::Result<bool> {
        let files = self.identity_files(holder);
        let mut request = holder.request(names, self.validity);
        // The API server's chain includes the CA certificate, because a joining machine only
        // knows the CA's hash.
        let shown = (holder == Holder::ApiServer).then_some(authority.cert_pem());
        if files.cert.exists() {
            let text = files::read(&files.cert)?;
            let present =
                Certificate::parse(&text).with_context(|| format!("{} is damaged", files.cert.display()))?;
            let complete = request
                .subject_alt_names
                .iter()
                .all(|name| present.names.contains(name))
                // kubeadm's client certificate for kubelets has a group that has no permissions
                // in a new cluster.
                && request.organizations.iter().all(|group| present.organizations.contains(group))
                && shown.is_none_or(|authority| text.contains(authority.trim()));
            let outdated = trireme_tls::is_outdated(&text) && authority.is_issuer_of(&text);
            // A crash between the two writes below leaves a key that doesn't fit.
            let fits = files::read(&files.key)
                .and_then(|key| is_key_of(&key, &text))
                .unwrap_or(false);
            if !fits && files.key.exists() {
                files::set_aside(&files.key)?;
            }
            if complete && fits && !anew && !outdated && !present.is_due(now) {
                return Ok(false);
            }
            // The clock may be behind just as well as the certificate ahead, so the successor suits both.
            if present.is_early(now) && holder != Holder::Admin {
                let left = Duration::from_secs((present.until - now.as_second()).unsigned_abs());
                request.validity = request.validity.max(left);
            }
            for name in present.names {
                if !request.subject_alt_names.contains(&name) {
                    request.subject_alt_names.push(name);
                }
            }
        }
        // The administrator can be revoked by name, and 0.4.0 takes the start of a backdated certificate for
        // its time of issue. A cluster that is being founded has neither revocations nor such servers.
        let is_founding = authority.created_at() == now;
        let start = if holder == Holder::Admin && !is_founding {
            Start::Recent
        } else {
            Start::WithIssuer
        };
        let when = Issuance {
            now,
            start,
            revoked_until: self.revoked_until,
        };
        let identity = authority.issue(&request, when)?;
        let mut chain = identity.cert_pem;
        if let Some(authority) = shown {
            // The self-signed CA certificate goes first: a joining machine keeps the first certificate that
            // matches its token's hash.
            chain.push_str(authority);
            let vouched = self.path(VOUCHED);
            if vouched.exists() {
                chain.push_str(&files::read(&vouched)?);
            }
        }
        files::write(&files.key, identity.key_pem.as_bytes(), files::SECRET)?;
        files::write(&files.cert, chain.as_bytes(), files::PUBLIC)?;
        Ok(true)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.join(file)
    }
}

fn read_key(path: &Path) -> anyhow::Result<rcgen::KeyPair> {
    private_key(&files::read(path)?).with_context(|| format!("failed to read the key {}", path.display()))
}

/// Returns the names of all keys and certificates that a PKI directory can have.
pub fn file_names() -> impl Iterator<Item = String> {
    let own = SERVER_HOLDERS
        .into_iter()
        .flat_map(|holder| ["crt", "key"].map(|end| format!("{}.{end}", holder.file())));
    SHARED
        .into_iter()
        .chain(EXTERNAL)
        .chain([VOUCHED])
        .map(str::to_owned)
        .chain(own)
}

/// Returns the mode of a file in the PKI directory.
/// Only certificates and public keys are readable by everyone.
pub fn mode_of(name: &str) -> u32 {
    if name.ends_with(".crt") || name.ends_with(".pub") {
        files::PUBLIC
    } else {
        files::SECRET
    }
}

#[cfg(test)]
mod tests;
