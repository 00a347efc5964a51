//! Checks that the files of a PKI directory are intact and belong together. Nothing here writes.

use super::{ENCRYPTION_KEY, Holder, MEMBERS, Pki, SHARED, parse_encryption_keys};
use anyhow::{Context as _, anyhow, ensure};
use apiserver_server::{private_key, token_key};
use pem::Pem;
use std::path::{Path, PathBuf};
use trireme_host::files;
use trireme_tls::PeerIdentity;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo, X509Certificate, X509Error};

const COPY: &str = "copy it from another server, or restore a backup with `trireme backup restore --replace`";

impl Pki {
    /// Checks that the keys exist that can't be generated again without loss.
    pub fn require_shared(&self) -> anyhow::Result<()> {
        let mut needed = SHARED.iter().filter(|name| **name != "sa.pub");
        needed.try_for_each(|name| self.inspect(name, COPY, |_| Ok(())))
    }

    /// Checks the certificates of `holders` and their CAs. With the API server, checks its other keys too.
    /// Returns the holders that have lost only their key, and can be reissued with all their names.
    ///
    /// # Errors
    /// Names the first file that is missing or damaged, and the remedy.
    pub fn verify(&self, holders: &[Holder]) -> anyhow::Result<Vec<Holder>> {
        let mut keyless = Vec::new();
        for ca in ["ca", "store-ca"] {
            let signed: Vec<_> = holders.iter().filter(|holder| holder.ca() == ca).collect();
            if !signed.is_empty() {
                let trusted = self.verify_authority(ca, COPY)?;
                for holder in signed {
                    if !self.verify_identity(*holder, &trusted)? {
                        keyless.push(*holder);
                    }
                }
            }
        }
        if !holders.contains(&Holder::ApiServer) {
            return Ok(keyless);
        }
        self.inspect("sa.key", COPY, |text| Ok(token_key(text)?))?;
        if self.path("sa.pub").exists() {
            self.inspect("sa.pub", COPY, check_public_keys)?;
        }
        self.inspect(ENCRYPTION_KEY, COPY, |text| {
            let keys = parse_encryption_keys(text);
            ensure!(
                keys.is_ok_and(|keys| !keys.is_empty()),
                "expected lines of 64 hexadecimal digits"
            );
            Ok(())
        })?;
        Ok(keyless)
    }

    /// Checks the keys that a user has put into a new directory, before anything is issued with them.
    pub fn verify_provided(&self) -> anyhow::Result<()> {
        if self.is_in_use() {
            return Ok(());
        }
        let remedy = "replace it, or remove it to get a new one";
        for ca in ["ca", "store-ca"] {
            let pair = self.pair(ca);
            if pair.cert.exists() && pair.key.exists() {
                self.verify_authority(ca, remedy)?;
            }
        }
        if self.path("sa.key").exists() {
            self.inspect("sa.key", remedy, |text| Ok(token_key(text)?))?;
        }
        Ok(())
    }

    /// Returns the files of CAs and signing keys that this cluster hasn't generated, judging by
    /// their form and age.
    pub fn foreign_files(&self) -> Vec<PathBuf> {
        let birth = |name: &str| {
            let authority = PeerIdentity::from_pem(&files::read(&self.path(name))?);
            anyhow::Ok(authority.context("it has no common name")?.issued_at)
        };
        let is_generated = |key: &str, public: &str, subject: &str| {
            let text = files::read(&self.path(key))?;
            let key = private_key(&text)?;
            ensure!(
                key.algorithm() == &rcgen::PKCS_ECDSA_P256_SHA256
                    && key.serialize_pem().trim() == text.trim()
            );
            if public.ends_with(".crt") && self.path(public).exists() {
                let chain = certificates(&files::read(&self.path(public))?)?;
                ensure!(parse(&chain[0])?.subject().to_string().starts_with(subject));
                // A cluster's two CAs are generated together, so an older one was provided.
                for other in ["ca.crt", "store-ca.crt"].into_iter().flat_map(birth) {
                    ensure!(birth(public)? >= other);
                }
            }
            Ok(())
        };
        let pairs = [
            ("ca.key", "ca.crt", "CN=kubernetes"),
            ("store-ca.key", "store-ca.crt", "CN=trireme-store"),
            ("sa.key", "sa.pub", ""),
        ];
        pairs
            .into_iter()
            .filter(|(key, public, subject)| {
                self.path(key).exists() && is_generated(key, public, subject).is_err()
            })
            .flat_map(|(key, public, _)| [self.path(key), self.path(public)])
            .collect()
    }

    /// Whether the directory has been complete, so that a store may depend on its keys.
    pub(super) fn is_in_use(&self) -> bool {
        self.path(MEMBERS).exists()
            || self.path("admin.conf").exists() && self.identity_files(Holder::StoreClient).cert.exists()
    }

    /// Returns the trusted certificates. There are two during a rotation.
    fn verify_authority(&self, ca: &str, remedy: &str) -> anyhow::Result<Vec<Pem>> {
        let cert = format!("{ca}.crt");
        let key = format!("{ca}.key");
        let trusted = self.inspect(&cert, remedy, certificates)?;
        // An administrator may keep the key of the store's CA elsewhere. The controllers need the other one.
        if ca == "ca" || self.path(&key).exists() {
            let public = self.inspect(&key, remedy, public_key)?;
            ensure!(
                trusted.iter().any(|block| certifies(block, &public)),
                "{} doesn't belong to {}; one of them is damaged or outdated: {remedy}",
                self.path(&key).display(),
                self.path(&cert).display()
            );
        }
        Ok(trusted)
    }

    /// Returns whether the key is intact.
    fn verify_identity(&self, holder: Holder, trusted: &[Pem]) -> anyhow::Result<bool> {
        let cert = format!("{}.crt", holder.file());
        let key = format!("{}.key", holder.file());
        let path = self.path(&cert);
        let ca = self.pair(holder.ca()).cert;
        let remedy = format!(
            "to issue it again, remove {cert} and {key}, and run `trireme keys renew`, or the `trireme keys` or `trireme up` that created them"
        );
        let chain = self.inspect(&cert, &remedy, certificates)?;
        let fits = self
            .inspect(&key, &remedy, public_key)
            .is_ok_and(|key| certifies(&chain[0], &key));
        ensure!(
            fits || self.can_issue(&[holder]),
            "{} is missing, damaged or doesn't belong to {}; {remedy}",
            self.path(&key).display(),
            path.display()
        );
        let leaf = parse(&chain[0])?;
        let has_signed = |issuer: X509Certificate<'_>| {
            issuer.subject().as_raw() == leaf.issuer().as_raw()
                && matches!(
                    leaf.verify_signature(Some(issuer.public_key())),
                    Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm)
                )
        };
        ensure!(
            trusted
                .iter()
                .chain(&chain[1..])
                .any(|block| parse(block).is_ok_and(has_signed)),
            "{} isn't signed by {}. If the CA is damaged, {COPY}. If the certificate is: {remedy}",
            path.display(),
            ca.display()
        );
        Ok(fits)
    }

    fn inspect<T>(
        &self,
        name: &str,
        remedy: &str,
        parse: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        inspect(&self.path(name), remedy, parse)
    }
}

/// Reads the certificates that a node trusts.
///
/// # Errors
/// Names a missing or damaged file, and the remedy.
pub fn read_trusted(file: &Path) -> anyhow::Result<String> {
    let checked = |text: &str| certificates(text).map(|_| text.to_owned());
    inspect(file, "copy ca.crt from a server", checked)
}

fn inspect<T>(path: &Path, remedy: &str, parse: impl FnOnce(&str) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let bytes = disk::read(path).with_context(|| format!("failed to read {}", path.display()))?;
    let bytes = bytes.with_context(|| format!("{} is missing; {remedy}", path.display()))?;
    let text = yaml::decode(&bytes).map_err(anyhow::Error::from);
    text.and_then(|text| parse(&text))
        .map_err(|error| anyhow!("{} is damaged ({error}); {remedy}", path.display()))
}

/// Parses PEM. The parser itself would skip a block that is cut short.
fn blocks(text: &str) -> anyhow::Result<Vec<Pem>> {
    let blocks = pem::parse_many(text).context("it isn't PEM")?;
    ensure!(
        blocks.len() == text.matches("-----BEGIN ").count(),
        "it ends early"
    );
    Ok(blocks)
}

/// Returns at least one certificate.
fn certificates(text: &str) -> anyhow::Result<Vec<Pem>> {
    let mut blocks = blocks(text)?;
    blocks.retain(|block| block.tag() == "CERTIFICATE");
    let first = parse(blocks.first().context("it has no certificate")?)?;
    // The signature doesn't cover the outer one of the two fields (RFC 5280, section 4.1.1.2).
    ensure!(
        first.signature_algorithm.algorithm == first.tbs_certificate.signature.algorithm,
        "it names two signature algorithms"
    );
    Ok(blocks)
}

fn check_public_keys(text: &str) -> anyhow::Result<()> {
    for block in blocks(text)?.iter().filter(|block| block.tag() == "PUBLIC KEY") {
        SubjectPublicKeyInfo::from_der(block.contents()).context("a key is invalid")?;
    }
    Ok(())
}

fn parse(block: &Pem) -> anyhow::Result<X509Certificate<'_>> {
    Ok(X509Certificate::from_der(block.contents())
        .context("a certificate is invalid")?
        .1)
}

fn public_key(private_pem: &str) -> anyhow::Result<Vec<u8>> {
    Ok(private_key(private_pem)?.public_key_raw().to_vec())
}

fn certifies(block: &Pem, public_key: &[u8]) -> bool {
    parse(block).is_ok_and(|certificate| *certificate.public_key().subject_public_key.data == *public_key)
}
