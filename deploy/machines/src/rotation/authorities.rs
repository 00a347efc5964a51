//! The keys that a rotation replaces, and the files that machines write in each step.

use crate::bundle;
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::path::Path;
use support::Random;
use trireme_config::pki::{ENCRYPTION_KEY, Pki, VOUCHED, new_encryption_key};
use trireme_host::files;
use trireme_tls::CertificateAuthority;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Contents of files, by file name.
pub type Files = BTreeMap<&'static str, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    Trust,
    Use,
    Forget,
}

impl Step {
    pub const ALL: [Self; 3] = [Self::Trust, Self::Use, Self::Forget];
}

/// A private key with its certificate or public key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Key {
    pub public: String,
    pub private: String,
}

impl Key {
    /// Generates a CA with a unique name, so that its certificates can be distinguished from
    /// those of the old CA.
    fn authority(name: &str, random: &Random, now: Timestamp) -> anyhow::Result<Self> {
        let name = format!("{name}-{}", random.characters(b"0123456789abcdef", 8));
        let authority = CertificateAuthority::generate(&name, now)?;
        Ok(Self {
            public: authority.cert_pem().to_owned(),
            private: authority.key_pem().to_owned(),
        })
    }

    fn read(directory: &Path, public: &str, private: &str) -> anyhow::Result<Self> {
        Ok(Self {
            public: files::read(&directory.join(public))?,
            private: files::read(&directory.join(private))?,
        })
    }

    fn as_authority(&self) -> anyhow::Result<CertificateAuthority> {
        let key = apiserver_server::private_key(&self.private)?;
        Ok(CertificateAuthority::from_pem(
            &self.public,
            &key.serialize_pem(),
        )?)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Pair {
    old: Key,
    new: Key,
}

impl Pair {
    /// Returns the trust bundle before the first step.
    pub fn before(&self) -> &str {
        &self.old.public
    }

    /// Returns the trust bundle and the active private key after `step`.
    /// The bundle starts with the active key's certificate or public key.
    pub fn after(&self, step: Step) -> Key {
        let both = |first: &Key, second: &Key| lines(&first.public, &second.public);
        match step {
            Step::Trust => Key {
                public: both(&self.old, &self.new),
                private: self.old.private.clone(),
            },
            Step::Use => Key {
                public: both(&self.new, &self.old),
                private: self.new.private.clone(),
            },
            Step::Forget => self.new.clone(),
        }
    }
}

fn lines(first: &str, second: &str) -> String {
    format!("{}\n{second}", first.trim_end())
}

/// The old and the new key for encrypting Secrets in the store.
#[derive(Clone, Serialize, Deserialize)]
struct Encryption {
    old: String,
    new: String,
}

impl Encryption {
    /// Returns the keys that a server has after `step`. It encrypts with the first one.
    fn after(&self, step: Step) -> String {
        match step {
            Step::Trust => lines(&self.old, &self.new),
            Step::Use => lines(&self.new, &self.old),
            Step::Forget => self.new.clone(),
        }
    }
}

/// All keys that a rotation replaces.
#[derive(Clone, Serialize, Deserialize)]
pub struct Keys {
    /// The CA of the Kubernetes API.
    pub api: Pair,
    /// The new API CA certificate, cross-signed by the old CA.
    vouched: String,
    pub store: Pair,
    /// The key that signs service account tokens.
    accounts: Pair,
    /// The front-proxy CA, if the cluster has one.
    /// It signs the client certificate for calls to aggregated API servers.
    pub front_proxy: Option<Pair>,
    /// The keys that encrypt Secrets. A stored rotation may lack them, and then leaves them unchanged.
    #[serde(default)]
    encryption: Option<Encryption>,
}

impl Keys {
    /// Generates a replacement for each key in a server's PKI directory.
    ///
    /// # Errors
    /// Fails if a key is missing or corrupt.
    pub fn make(
        directory: &Path,
        front_proxy: Option<Key>,
        random: &Random,
        now: Timestamp,
    ) -> anyhow::Result<Self> {
        let old = Key::read(directory, "ca.crt", "ca.key").context("the CA's key is missing")?;
        // A restore keeps the younger of two CAs, and the old one may come from a clock that was ahead.
        let after_old = old.as_authority()?.created_at() + std::time::Duration::from_secs(1);
        let new = Key::authority("kubernetes", random, now.max(after_old))?;
        let api = Pair { old, new };
        let pair = trireme_tls::generate_key()?;
        let vouched = api
            .old
            .as_authority()?
            .cross_sign(&api.new.as_authority()?, now)?;
        let front_proxy = front_proxy.map(|old| {
            let new = Key::authority("front-proxy-ca", random, now)?;
            anyhow::Ok(Pair { old, new })
        });
        Ok(Self {
            vouched,
            api,
            store: Pair {
                old: Key::read(directory, "store-ca.crt", "store-ca.key")?,
                new: Key::authority("trireme-store", random, now)?,
            },
            accounts: Pair {
                old: Key::read(directory, "sa.pub", "sa.key")?,
                new: Key {
                    public: pair.public_key_pem(),
                    private: pair.serialize_pem(),
                },
            },
            front_proxy: front_proxy.transpose()?,
            encryption: Some(Encryption {
                old: files::read(&directory.join(ENCRYPTION_KEY))?.trim().to_owned(),
                new: new_encryption_key(random),
            }),
        })
    }

    /// Whether this rotation also replaces the encryption key for Secrets.
    pub fn replace_encryption(&self) -> bool {
        self.encryption.is_some()
    }

    /// Returns the `kid` of tokens that are signed with the new key.
    pub fn account_key_id(&self) -> anyhow::Result<String> {
        let block = pem::parse(&self.accounts.new.public)?;
        let (_, key) = SubjectPublicKeyInfo::from_der(block.contents())?;
        Ok(URL_SAFE_NO_PAD.encode(Sha256::digest(&key.subject_public_key.data)))
    }
}

/// The rotation's keys as they are kept in the store, encrypted with keys that only the machines have.
#[derive(Clone, Serialize, Deserialize)]
pub struct Sealed {
    servers: Vec<u8>,
    /// The rotation's keys again, encrypted with the new encryption key.
    /// Servers need this copy after they have deleted the old encryption key.
    #[serde(default)]
    servers_anew: Vec<u8>,
    /// The store CA pair for dedicated store members, encrypted once with the old and once with
    /// the new store CA key.
    stores: [Vec<u8>; 2],
}

impl Sealed {
    /// Encrypts `keys` for servers and for dedicated store members.
    ///
    /// # Errors
    /// Fails if the directory has no encryption key.
    pub fn new(keys: &Keys, id: &str, directory: &Path, random: &Random) -> anyhow::Result<Self> {
        let for_stores = serde_json::to_vec(&keys.store)?;
        let sealed = |key: &Key| bundle::seal(&for_stores, key.private.trim(), id, random);
        let own = Pki::new(directory).encryption_keys()?;
        let for_servers = serde_json::to_vec(keys)?;
        let anew = |encryption: &Encryption| bundle::seal(&for_servers, &encryption.new, id, random);
        Ok(Self {
            servers: bundle::seal(&for_servers, &hex::encode(own[0]), id, random)?,
            servers_anew: keys.encryption.as_ref().map_or(Ok(Vec::new()), anew)?,
            stores: [sealed(&keys.store.old)?, sealed(&keys.store.new)?],
        })
    }

    /// Decrypts the rotation's keys with a server's encryption keys.
    ///
    /// # Errors
    /// Fails if `directory` isn't the PKI directory of one of this cluster's servers.
    pub fn keys(&self, id: &str, directory: &Path) -> anyhow::Result<Keys> {
        for own in Pki::new(directory).encryption_keys()? {
            for sealed in [&self.servers, &self.servers_anew] {
                if !sealed.is_empty()
                    && let Some(text) = bundle::open(sealed, &hex::encode(own), id)?
                {
                    return Ok(serde_json::from_slice(&text)?);
                }
            }
        }
        anyhow::bail!("failed to decrypt the rotation's keys: {ENCRYPTION_KEY} isn't the cluster's key")
    }

    /// Returns the contents of a machine's key files after `step`.
    ///
    /// # Errors
    /// Fails if none of the keys in `directory` decrypts the rotation's keys.
    pub fn files(&self, id: &str, step: Step, directory: &Path, store_only: bool) -> anyhow::Result<Files> {
        let mut files = Files::new();
        let mut add = |public: &'static str, private: &'static str, key: Key| {
            files.insert(public, key.public);
            files.insert(private, key.private);
        };
        if store_only {
            let own = files::read(&directory.join("store-ca.key"))?;
            for sealed in &self.stores {
                if let Some(text) = bundle::open(sealed, own.trim(), id)? {
                    let pair: Pair = serde_json::from_slice(&text)?;
                    add("store-ca.crt", "store-ca.key", pair.after(step));
                    return Ok(files);
                }
            }
            anyhow::bail!("failed to decrypt the rotation's keys: store-ca.key isn't the cluster's key");
        }
        let keys = self.keys(id, directory)?;
        add("ca.crt", "ca.key", keys.api.after(step));
        add("store-ca.crt", "store-ca.key", keys.store.after(step));
        add("sa.pub", "sa.key", keys.accounts.after(step));
        if let Some(encryption) = &keys.encryption {
            files.insert(ENCRYPTION_KEY, encryption.after(step));
        }
        if step != Step::Trust {
            files.insert(VOUCHED, keys.vouched);
        }
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::{Keys, Sealed, Step};
    use jiff::Timestamp;
    use std::path::Path;
    use support::Random;
    use trireme_config::pki::{Holder, Names, Pki, SERVER_HOLDERS, is_issued_by};

    fn directory() -> tempfile::TempDir {
        let directory = tempfile::tempdir().expect("a directory");
        let random = Random::from_os();
        let now = Timestamp::now();
        Pki::new(directory.path())
            .ensure(&[], &random, now)
            .expect("made");
        directory
    }

    fn write(directory: &Path, sealed: &Sealed, step: Step, store_only: bool) {
        for (name, text) in sealed.files("id", step, directory, store_only).expect("opened") {
            std::fs::write(directory.join(name), text).expect("written");
        }
    }

    #[test]
    fn each_step_leaves_a_directory_that_can_issue_and_the_last_one_nothing_old() {
        let directory = directory();
        let pki = Pki::new(directory.path());
        let random = Random::from_os();
        let now = Timestamp::now();
        let names = Names::from_addresses(&[]);
        let before = pki.ca().expect("an authority");
        let encrypted_with = pki.encryption_keys().expect("a key");
        let keys = Keys::make(directory.path(), None, &random, now).expect("made");
        let sealed = Sealed::new(&keys, "id", directory.path(), &random).expect("sealed");
        let issuer = |step: Step| {
            write(directory.path(), &sealed, step, false);
            pki.issue_anew(&SERVER_HOLDERS, &names, now).expect("issued");
            pki.identity(Holder::Admin).expect("an identity").cert_pem
        };
        assert!(is_issued_by(&issuer(Step::Trust), &before).expect("certificates"));
        let known = pki.encryption_keys().expect("keys");
        assert!(known.len() == 2 && known[0] == encrypted_with[0]);
        for step in [Step::Use, Step::Forget] {
            let issued = issuer(step);
            assert!(!is_issued_by(&issued, &before).expect("certificates"));
            assert!(is_issued_by(&issued, &pki.ca().expect("an authority")).expect("certificates"));
        }
        assert!(!pki.ca().expect("an authority").contains(before.trim()));
        assert_eq!(
            pki.account_public_keys().expect("keys").matches("BEGIN").count(),
            1
        );
        assert_eq!(pki.encryption_keys().expect("a key"), known[1..]);
        // A server that has finished the rotation can still decrypt the record.
        assert!(sealed.keys("id", directory.path()).is_ok());
    }

    #[test]
    fn members_of_the_store_can_go_on_from_any_step_and_read_nothing_else() {
        let server = directory();
        let member = tempfile::tempdir().expect("a directory");
        for name in trireme_config::pki::SHARED_BY_STORES {
            std::fs::copy(server.path().join(name), member.path().join(name)).expect("copied");
        }
        let random = Random::from_os();
        let keys = Keys::make(server.path(), None, &random, Timestamp::now()).expect("made");
        let sealed = Sealed::new(&keys, "id", server.path(), &random).expect("sealed");
        for step in [Step::Trust, Step::Use, Step::Use, Step::Forget, Step::Forget] {
            write(member.path(), &sealed, step, true);
        }
        assert!(sealed.files("id", Step::Forget, member.path(), false).is_err());
        assert!(
            sealed
                .files("id", Step::Forget, directory().path(), true)
                .is_err()
        );
        assert!(
            sealed
                .files("another", Step::Forget, server.path(), false)
                .is_err()
        );
    }
}
