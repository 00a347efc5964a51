//! Keys and certificates of a cluster.
//!
//! - Two authorities: one for the Kubernetes API and its clients, one for the store. A client of the API
//!   can therefore not talk to the store.
//! - File names follow kubeadm where it has one. Private files have mode 0600 from the first byte on.
//! - [`Pki::ensure`] renews certificates after two thirds of their validity, or if they lack a name. Authorities and the
//!   two symmetric secrets are created once.
//! - Servers share [`SHARED`]. Each server issues all other certificates for itself, with its own names.

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Random;
use support::tls::{CertificateAuthority, CertificateRequest, Identity, IdentityFiles, Usage};
use trireme_host::files;
use x509_parser::extensions::GeneralName;

/// How long certificates live, unless told otherwise.
pub const VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);
/// File with the keys for Secrets in the store, in hexadecimal, one a line.
pub const ENCRYPTION_KEY: &str = "encryption.key";
/// AES-256.
const ENCRYPTION_KEY_BYTES: usize = 32;
/// The `kubernetes` Service, unless the service network is another one.
const KUBERNETES_SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);

/// Files that all servers of a cluster share.
pub const SHARED: [&str; 7] = [
    "ca.crt",
    "ca.key",
    "store-ca.crt",
    "store-ca.key",
    "sa.key",
    "sa.pub",
    ENCRYPTION_KEY,
];
/// Files for an external store: the authority's certificate, the client certificate and its key.
pub const EXTERNAL: [&str; 3] = [
    "external-store-ca.crt",
    "external-store.crt",
    "external-store.key",
];
/// The authority's certificate, signed by the previous authority: clients that know only the previous one still trust the
/// API server.
pub const VOUCHED: &str = "ca-vouched.crt";
/// Files that separate store members share. They hold all data, so they may also admit other members.
pub const SHARED_BY_STORES: [&str; 2] = ["store-ca.crt", "store-ca.key"];

/// The folder with a cluster's keys.
#[derive(Debug, Clone)]
pub struct Pki {
    folder: PathBuf,
    /// Of what will be issued.
    validity: Duration,
}

/// How long a certificate lives.
#[derive(Debug, Clone)]
pub struct Life {
    /// Of its file, without the ending.
    pub name: &'static str,
    pub from: Timestamp,
    pub until: Timestamp,
}

/// The names and addresses of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    /// Addresses and DNS names at which it is reached.
    pub own: Vec<String>,
    /// Address of the Service `default/kubernetes`.
    pub service: Ipv4Addr,
}

impl Names {
    pub fn of(addresses: &[IpAddr]) -> Self {
        Self {
            own: addresses.iter().map(IpAddr::to_string).collect(),
            service: KUBERNETES_SERVICE,
        }
    }
}

/// The owner of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    ApiServer,
    /// The API server as the kubelets' client.
    KubeletClient,
    Admin,
    ControllerManager,
    Scheduler,
    /// A store member, to its clients and its peers.
    StoreMember,
    /// The API server as the store's client.
    StoreClient,
}

/// Every certificate of a server.
pub const OF_SERVERS: [Holder; 7] = [
    Holder::ApiServer,
    Holder::KubeletClient,
    Holder::Admin,
    Holder::ControllerManager,
    Holder::Scheduler,
    Holder::StoreMember,
    Holder::StoreClient,
];
/// The certificates of a machine with only a store member.
pub const OF_STORES: [Holder; 2] = [Holder::StoreMember, Holder::StoreClient];

impl Holder {
    fn file(self) -> &'static str {
        match self {
            Self::ApiServer => "apiserver",
            Self::KubeletClient => "apiserver-kubelet-client",
            Self::Admin => "admin",
            Self::ControllerManager => "controller-manager",
            Self::Scheduler => "scheduler",
            Self::StoreMember => "store-member",
            Self::StoreClient => "apiserver-store-client",
        }
    }

    fn request(self, called: &Names, validity: Duration) -> CertificateRequest {
        let (common_name, organization, usage) = match self {
            Self::ApiServer => ("kube-apiserver", None, Usage::Server),
            Self::KubeletClient => (
                "kube-apiserver-kubelet-client",
                Some("system:masters"),
                Usage::Client,
            ),
            Self::Admin => ("kubernetes-admin", Some("system:masters"), Usage::Client),
            Self::ControllerManager => ("system:kube-controller-manager", None, Usage::Client),
            Self::Scheduler => ("system:kube-scheduler", None, Usage::Client),
            Self::StoreMember => ("store-member", None, Usage::Peer),
            Self::StoreClient => ("kube-apiserver", None, Usage::Client),
        };
        let mut names: Vec<String> = match self {
            Self::ApiServer => [
                "kubernetes",
                "kubernetes.default",
                "kubernetes.default.svc",
                "kubernetes.default.svc.cluster.local",
            ]
            .map(str::to_owned)
            .into_iter()
            .chain([called.service.to_string()])
            .collect(),
            _ => Vec::new(),
        };
        if usage != Usage::Client {
            names.extend(["localhost".to_owned(), "127.0.0.1".to_owned()]);
            names.extend(
                called
                    .own
                    .iter()
                    .filter(|name| !names.contains(name))
                    .cloned()
                    .collect::<Vec<_>>(),
            );
        }
        CertificateRequest {
            common_name: common_name.to_owned(),
            organizations: organization.iter().map(|o| (*o).to_owned()).collect(),
            subject_alt_names: names,
            usage,
            validity,
        }
    }

    fn is_of_store(self) -> bool {
        matches!(self, Self::StoreMember | Self::StoreClient)
    }
}

impl Pki {
    pub fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            validity: VALIDITY,
        }
    }

    /// Sets the validity of certificates that will be issued.
    #[must_use]
    pub fn with_validity(self, validity: Duration) -> Self {
        Self { validity, ..self }
    }

    /// Creates what is missing and renews what is about to expire. `addresses` are those of the servers.
    ///
    /// # Errors
    /// When a file is damaged, missing beside others that need it, or can't be written.
    pub fn ensure(&self, addresses: &[IpAddr], random: &Random, now: Timestamp) -> anyhow::Result<()> {
        self.ensure_named(&Names::of(addresses), random, now)
    }

    /// As [`Pki::ensure`], for a server with these names. Names that a certificate has already stay in it.
    ///
    /// # Errors
    /// As [`Pki::ensure`].
    pub fn ensure_named(&self, names: &Names, random: &Random, now: Timestamp) -> anyhow::Result<()> {
        files::private_folder(&self.folder)?;
        self.ensure_authority("ca", "kubernetes", now)?;
        self.ensure_authority("store-ca", "trireme-store", now)?;
        self.issue(&OF_SERVERS, names, now)?;
        self.ensure_account_key()?;
        self.ensure_encryption_key(random)
    }

    /// Issues certificates that are missing, about to expire, or lack one of the names. Gives their names.
    ///
    /// # Errors
    /// When the authorities aren't here, or a file is damaged or can't be written.
    pub fn issue(
        &self,
        holders: &[Holder],
        names: &Names,
        now: Timestamp,
    ) -> anyhow::Result<Vec<&'static str>> {
        self.issue_some(holders, names, now, false)
    }

    /// Replaces all of them, whether they are due or not. Names that a certificate already has are kept.
    ///
    /// # Errors
    /// As [`Pki::issue`].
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
            let file = if holder.is_of_store() { "store-ca" } else { "ca" };
            if self.ensure_certificate(*holder, &self.authority(file)?, names, now, anew)? {
                issued.push(holder.file());
            }
        }
        Ok(issued)
    }

    /// Lets only one process issue certificates in the folder at a time.
    fn lock(&self) -> anyhow::Result<std::fs::File> {
        let lock = files::open_secret(&self.path("renewal.lock"))?;
        lock.lock()
            .context("waiting for another process that renews certificates")?;
        Ok(lock)
    }

    /// Renews existing certificates that are about to expire, and the API server's if it lacks one of the `endpoints`.
    ///
    /// # Errors
    /// As [`Pki::issue`].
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
                present.is_due(now) || **holder == Holder::ApiServer && endpoints.iter().any(lacks)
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
    ///
    /// # Errors
    /// When the authority isn't here.
    pub fn node_identity(&self, node: &str, now: Timestamp) -> anyhow::Result<Identity> {
        let request = CertificateRequest {
            common_name: format!("system:node:{node}"),
            organizations: vec!["system:nodes".to_owned()],
            subject_alt_names: Vec::new(),
            usage: Usage::Client,
            validity: self.validity,
        };
        Ok(self.authority("ca")?.issue(&request, now)?)
    }

    /// Whether the keys of the authorities are here, so that certificates can be issued.
    pub fn can_issue(&self, holders: &[Holder]) -> bool {
        let needed = |holder: &Holder| {
            if holder.is_of_store() {
                "store-ca.key"
            } else {
                "ca.key"
            }
        };
        holders.iter().all(|holder| self.path(needed(holder)).exists())
    }

    /// The validity of each certificate in the folder.
    pub fn ends(&self) -> Vec<Life> {
        self.lives(OF_SERVERS.iter().map(|holder| holder.file()))
    }

    /// The validity of the authorities, which aren't renewed automatically.
    pub fn authorities(&self) -> Vec<Life> {
        self.lives(["ca", "store-ca"].into_iter())
    }

    fn lives(&self, names: impl Iterator<Item = &'static str>) -> Vec<Life> {
        let life = |name: &'static str| {
            let text = files::read(&self.path(&format!("{name}.crt"))).ok()?;
            let certificate = Certificate::parse(&text).ok()?;
            Some(Life {
                name,
                from: Timestamp::from_second(certificate.from).ok()?,
                until: Timestamp::from_second(certificate.until).ok()?,
            })
        };
        names.filter_map(life).collect()
    }

    /// Certificate of the authority of the Kubernetes API.
    pub fn ca(&self) -> anyhow::Result<String> {
        files::read(&self.path("ca.crt"))
    }

    pub fn ca_key(&self) -> anyhow::Result<String> {
        files::read(&self.path("ca.key"))
    }

    /// File with the certificate of the store's authority.
    pub fn store_ca_file(&self) -> PathBuf {
        self.path("store-ca.crt")
    }

    pub fn identity(&self, holder: Holder) -> anyhow::Result<Identity> {
        let file = holder.file();
        Ok(Identity {
            cert_pem: files::read(&self.path(&format!("{file}.crt")))?,
            key_pem: files::read(&self.path(&format!("{file}.key")))?,
        })
    }

    /// The names and addresses in the API server's certificate. There are none on a machine without one.
    ///
    /// # Errors
    /// When the certificate can't be read.
    pub fn api_server_names(&self) -> anyhow::Result<Vec<String>> {
        let path = self.identity_files(Holder::ApiServer).cert;
        if !path.try_exists()? {
            return Ok(Vec::new());
        }
        let certificate = Certificate::parse(&files::read(&path)?);
        Ok(certificate
            .with_context(|| format!("{} is damaged", path.display()))?
            .names)
    }

    /// Private key (PKCS#8, P-256) that signs service-account tokens.
    pub fn account_key(&self) -> anyhow::Result<String> {
        files::read(&self.path("sa.key"))
    }

    /// Public keys whose service-account tokens are accepted. They always include that of the signing key.
    ///
    /// # Errors
    /// When the file can't be read.
    pub fn account_public_keys(&self) -> anyhow::Result<String> {
        let path = self.path("sa.pub");
        if path.exists() {
            files::read(&path)
        } else {
            Ok(String::new())
        }
    }

    /// The keys for Secrets in the store, never none: API servers encrypt with the first one, and decrypt with all. There are two
    /// while the key is replaced.
    ///
    /// # Errors
    /// When the file is missing or damaged.
    pub fn encryption_keys(&self) -> anyhow::Result<Vec<[u8; ENCRYPTION_KEY_BYTES]>> {
        let path = self.path(ENCRYPTION_KEY);
        let key = |line: &str| {
            let mut key = [0; ENCRYPTION_KEY_BYTES];
            hex::decode_to_slice(line, &mut key)?;
            anyhow::Ok(key)
        };
        let text = files::read(&path)?;
        let keys: anyhow::Result<Vec<_>> = text.split_whitespace().map(key).collect();
        let keys = keys.with_context(|| format!("{} is damaged", path.display()))?;
        ensure!(!keys.is_empty(), "{} is empty", path.display());
        Ok(keys)
    }

    /// The files of an identity, for components that reload them.
    pub fn identity_files(&self, holder: Holder) -> IdentityFiles {
        let file = holder.file();
        IdentityFiles {
            cert: self.path(&format!("{file}.crt")),
            key: self.path(&format!("{file}.key")),
        }
    }

    fn authority(&self, file: &str) -> anyhow::Result<CertificateAuthority> {
        let (cert, key) = (
            self.path(&format!("{file}.crt")),
            self.path(&format!("{file}.key")),
        );
        CertificateAuthority::from_pem(&files::read(&cert)?, &files::read(&key)?)
            .with_context(|| format!("{} or its key is damaged", cert.display()))
    }

    fn ensure_authority(&self, file: &str, name: &str, now: Timestamp) -> anyhow::Result<()> {
        let (cert, key) = (
            self.path(&format!("{file}.crt")),
            self.path(&format!("{file}.key")),
        );
        if cert.exists() {
            return Ok(());
        }
        // Certificates that exist would be worthless with a new authority.
        let of_store = file == "store-ca";
        let mut signed = OF_SERVERS
            .iter()
            .filter(|holder| holder.is_of_store() == of_store);
        if let Some(holder) = signed.find(|holder| self.path(&format!("{}.crt", holder.file())).exists()) {
            bail!(
                "{} is missing, but {}.crt, which it has signed, is there: put it back, or take an empty folder for \
                 a new cluster",
                cert.display(),
                holder.file()
            );
        }
        let authority = CertificateAuthority::generate(name, now)?;
        // The key first: a certificate without its key would look complete.
        files::write(&key, authority.key_pem().as_bytes(), files::SECRET)?;
        files::write(&cert, authority.cert_pem().as_bytes(), files::PUBLIC)
    }

    /// Gives whether a certificate was issued. With `anew`, even a valid one is replaced.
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
        // A joining machine knows the hash of the authority and gets its certificate with the server's.
        let shown = (holder == Holder::ApiServer).then_some(authority.cert_pem());
        if files.cert.exists() && files.key.exists() {
            let text = files::read(&files.cert)?;
            let present =
                Certificate::parse(&text).with_context(|| format!("{} is damaged", files.cert.display()))?;
            let complete = request
                .subject_alt_names
                .iter()
                .all(|name| present.names.contains(name))
                && shown.is_none_or(|authority| text.contains(authority.trim()));
            if complete && !anew && !present.is_due(now) {
                return Ok(false);
            }
            for name in present.names {
                if !request.subject_alt_names.contains(&name) {
                    request.subject_alt_names.push(name);
                }
            }
        }
        let identity = authority.issue(&request, now)?;
        let mut chain = identity.cert_pem;
        if let Some(authority) = shown {
            // Self-signed first: a joining machine keeps the first certificate with the hash in its token.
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

    fn ensure_account_key(&self) -> anyhow::Result<()> {
        if self.path("sa.pub").exists() {
            return Ok(());
        }
        let key = rcgen::KeyPair::generate()?;
        files::write(
            &self.path("sa.key"),
            key.serialize_pem().as_bytes(),
            files::SECRET,
        )?;
        files::write(
            &self.path("sa.pub"),
            key.public_key_pem().as_bytes(),
            files::PUBLIC,
        )
    }

    fn ensure_encryption_key(&self, random: &Random) -> anyhow::Result<()> {
        let path = self.path(ENCRYPTION_KEY);
        if path.exists() {
            return Ok(());
        }
        files::write(&path, new_encryption_key(random).as_bytes(), files::SECRET)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.folder.join(file)
    }
}

/// A key as [`ENCRYPTION_KEY`] holds it.
pub fn new_encryption_key(random: &Random) -> String {
    let mut key = [0; ENCRYPTION_KEY_BYTES];
    random.fill(&mut key);
    hex::encode(key)
}

/// The properties of a certificate that matter here.
struct Certificate {
    /// Seconds since 1970.
    from: i64,
    until: i64,
    names: Vec<String>,
    /// In DER.
    subject: Vec<u8>,
    issuer: Vec<u8>,
}

/// Whether the first authority has issued the first certificate, judged by their names.
///
/// # Errors
/// When one of them is no certificate.
pub fn is_issued_by(certificate_pem: &str, authority_pem: &str) -> anyhow::Result<bool> {
    let authority = Certificate::parse(authority_pem)?;
    Ok(Certificate::parse(certificate_pem)?.issuer == authority.subject)
}

impl Certificate {
    /// The first of a text.
    fn parse(pem: &str) -> anyhow::Result<Self> {
        let block = pem::parse(pem).context("a certificate in PEM")?;
        let (_, certificate) =
            x509_parser::parse_x509_certificate(block.contents()).context("a certificate in DER")?;
        let validity = certificate.validity();
        let (from, until) = (validity.not_before.timestamp(), validity.not_after.timestamp());
        ensure!(until > from, "a certificate that ends before it begins");
        let names = certificate.subject_alternative_name()?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        Ok(Self {
            from,
            until,
            names: names.filter_map(name).collect(),
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
        })
    }

    /// Whether less than a third of its life is left.
    fn is_due(&self, now: Timestamp) -> bool {
        self.until - now.as_second() < (self.until - self.from) / 3
    }
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes)
                .ok()
                .map(|bytes| IpAddr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes)
                .ok()
                .map(|bytes| IpAddr::from(bytes).to_string()),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Holder, Names, OF_SERVERS, Pki, VALIDITY};
    use jiff::{Timestamp, ToSpan as _};
    use std::os::unix::fs::PermissionsExt as _;
    use support::Random;

    #[test]
    fn what_is_good_stays_and_what_is_due_is_renewed() {
        let folder = tempfile::tempdir().expect("a folder");
        let pki = Pki::new(folder.path());
        let (now, random) = (Timestamp::now(), Random::from_os());
        let addresses = ["10.200.0.1".parse().expect("an address")];
        pki.ensure(&addresses, &random, now).expect("made");
        let (ca, key) = (pki.ca().expect("ca"), pki.encryption_keys().expect("keys"));
        let first = pki.identity(Holder::Admin).expect("admin").cert_pem;
        pki.ensure(&addresses, &random, now).expect("kept");
        assert_eq!(pki.identity(Holder::Admin).expect("admin").cert_pem, first);

        let hours = i64::try_from(VALIDITY.as_secs() / 3600 * 3 / 4).expect("small");
        pki.ensure(&addresses, &random, now + hours.hours())
            .expect("renewed");
        assert_ne!(pki.identity(Holder::Admin).expect("admin").cert_pem, first);
        assert_eq!(pki.ca().expect("ca"), ca);
        assert_eq!(pki.encryption_keys().expect("keys"), key);
    }

    fn names(pki: &Pki, holder: Holder) -> Vec<String> {
        let text = pki.identity(holder).expect("an identity").cert_pem;
        super::Certificate::parse(&text).expect("a certificate").names
    }

    #[test]
    fn a_new_address_is_added_to_those_that_a_certificate_has() {
        let folder = tempfile::tempdir().expect("a folder");
        let pki = Pki::new(folder.path());
        for address in ["10.0.0.1", "10.0.0.4"] {
            let address = [address.parse().expect("an address")];
            pki.ensure(&address, &Random::from_os(), Timestamp::now())
                .expect("made");
        }
        for holder in [Holder::ApiServer, Holder::StoreMember] {
            let names = names(&pki, holder);
            for name in ["10.0.0.1", "10.0.0.4", "localhost"] {
                assert!(names.iter().any(|n| n == name), "{name} is not in {names:?}");
            }
        }
    }

    #[test]
    fn a_running_server_renews_what_is_due_and_adds_new_endpoints_only() {
        let folder = tempfile::tempdir().expect("a folder");
        let (pki, now) = (Pki::new(folder.path()), Timestamp::now());
        pki.ensure(&[], &Random::from_os(), now).expect("made");
        let wanted = Names::of(&["10.0.0.9".parse().expect("an address")]);
        let renew = |endpoints: &[String], now| {
            let renewed = pki.renew(&OF_SERVERS, &wanted, endpoints, now);
            renewed.expect("renewed")
        };
        assert!(renew(&[], now).is_empty());
        assert_eq!(renew(&["api.example.com".to_owned()], now), ["apiserver"]);
        let hours = i64::try_from(VALIDITY.as_secs() / 3600 * 3 / 4).expect("small");
        assert_eq!(renew(&[], now + hours.hours()).len(), OF_SERVERS.len());
        let names = names(&pki, Holder::ApiServer);
        assert!(names.iter().any(|name| name == "10.0.0.9"), "{names:?}");
    }

    #[test]
    fn an_authority_that_is_lost_is_not_replaced_in_silence() {
        let folder = tempfile::tempdir().expect("a folder");
        let pki = Pki::new(folder.path());
        pki.ensure(&[], &Random::from_os(), Timestamp::now())
            .expect("made");
        std::fs::remove_file(folder.path().join("ca.crt")).expect("removed");
        let error = pki
            .ensure(&[], &Random::from_os(), Timestamp::now())
            .expect_err("refused");
        assert!(error.to_string().contains("ca.crt is missing"), "{error}");
    }

    #[test]
    fn secrets_are_for_the_owner_only() {
        let folder = tempfile::tempdir().expect("a folder");
        Pki::new(folder.path())
            .ensure(&[], &Random::from_os(), Timestamp::now())
            .expect("made");
        for entry in std::fs::read_dir(folder.path()).expect("a folder").flatten() {
            let mode = entry.metadata().expect("a file").permissions().mode() & 0o777;
            let public = entry.path().extension().is_some_and(|e| e == "crt" || e == "pub");
            assert_eq!(
                mode,
                if public { 0o644 } else { 0o600 },
                "{}",
                entry.path().display()
            );
        }
    }
}
