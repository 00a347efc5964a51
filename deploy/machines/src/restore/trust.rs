//! Chooses the CAs and the service account key of a restored cluster.
//!
//! A rotation revokes all that the former keys have signed, so a successor keeps later ones. A copy gets its
//! own, so that no certificate or token of one cluster works in the other.

use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::PathBuf;
use support::Random;
use trireme_config::pki::{EXTERNAL, VOUCHED, is_key_of};
use trireme_host::files;
use trireme_tls::{CertificateAuthority, peer_identity};

/// The contents of key files, by name.
pub type Keys = BTreeMap<String, String>;

const FILES: [&str; 7] = [
    "ca.crt",
    "ca.key",
    "store-ca.crt",
    "store-ca.key",
    "sa.pub",
    "sa.key",
    VOUCHED,
];

/// Reads each file from the first directory that has it.
pub fn read(directories: &[PathBuf]) -> Keys {
    let file = |name: &str| {
        let text = directories
            .iter()
            .find_map(|directory| files::read(&directory.join(name)).ok());
        Some((name.to_owned(), text?))
    };
    FILES.into_iter().filter_map(file).collect()
}

/// Whether both trust one CA.
pub fn overlaps(one: &Keys, other: &Keys) -> bool {
    let others = authorities(other);
    authorities(one)
        .iter()
        .any(|authority| others.contains(authority))
}

/// Whether `other` comes from a later rotation of the same cluster, or from a later step of the same one.
pub fn is_later(other: &Keys, keys: &Keys) -> bool {
    // A rotation's bundles are: old; old and new; new and old; new.
    let progress = |keys| {
        let births: Vec<Timestamp> = authorities(keys)
            .iter()
            .filter_map(|block| Some(peer_identity(block.contents())?.issued_at))
            .collect();
        [births.iter().max(), births.first(), births.iter().min()].map(Option::<&Timestamp>::copied)
    };
    progress(other) > progress(keys)
}

pub fn is_rotating(keys: &Keys) -> bool {
    authorities(keys).len() > 1
}

/// Whether a server can start with these keys.
pub fn is_intact(keys: &Keys) -> bool {
    let text = |name: &str| keys.get(name).map_or("", String::as_str);
    let fits = |key, certificate| is_key_of(text(key), text(certificate)).unwrap_or(false);
    fits("ca.key", "ca.crt")
        && fits("store-ca.key", "store-ca.crt")
        && apiserver_server::token_key(text("sa.key")).is_ok()
        && pem::parse(text("sa.pub")).is_ok()
}

/// Replaces the signing keys in `keys`. The encryption key stays, because it reads the data.
pub fn replace(keys: &mut Keys, other: &Keys) {
    for name in FILES {
        keys.remove(name);
        keys.extend(other.get(name).map(|text| (name.to_owned(), text.clone())));
    }
}

/// Gives a copy new signing keys, and takes the credentials of the original's store away.
pub fn renew(keys: &mut Keys, random: &Random, now: Timestamp) -> anyhow::Result<()> {
    let accounts = trireme_tls::generate_key()?;
    let mut new = Keys::from([
        ("sa.key".to_owned(), accounts.serialize_pem()),
        ("sa.pub".to_owned(), accounts.public_key_pem()),
    ]);
    for (file, name) in [("ca", "kubernetes"), ("store-ca", "trireme-store")] {
        let name = format!("{name}-{}", random.characters(b"0123456789abcdef", 8));
        let authority = CertificateAuthority::generate(&name, now)?;
        new.insert(format!("{file}.crt"), authority.cert_pem().to_owned());
        new.insert(format!("{file}.key"), authority.key_pem().to_owned());
    }
    replace(keys, &new);
    keys.retain(|name, _| !EXTERNAL.contains(&name.as_str()));
    Ok(())
}

/// Returns the trusted CAs, or none if their file is missing or damaged.
pub fn authorities(keys: &Keys) -> Vec<pem::Pem> {
    keys.get("ca.crt")
        .and_then(|text| pem::parse_many(text).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renewed(mut keys: Keys, second: i64) -> Keys {
        let time = Timestamp::from_second(1_800_000_000 + second).unwrap();
        renew(&mut keys, &Random::from_os(), time).unwrap();
        keys
    }

    #[test]
    fn a_copy_shares_only_the_encryption_key() {
        let mut original = renewed(Keys::new(), 0);
        for name in ["encryption.key", "external-store.key", VOUCHED] {
            original.insert(name.to_owned(), "secret".to_owned());
        }
        let mut copy = renewed(original.clone(), 0);
        assert!(is_intact(&copy) && !overlaps(&copy, &original));
        copy.retain(|name, text| original[name] == *text);
        assert_eq!(copy.keys().collect::<Vec<_>>(), ["encryption.key"]);
    }

    #[test]
    fn no_step_of_a_rotation_is_taken_back() {
        let [old, new] = [0, 1].map(|second| renewed(Keys::new(), second)["ca.crt"].clone());
        let steps = [old.clone(), format!("{old}{new}"), format!("{new}{old}"), new];
        let steps = steps.map(|bundle| Keys::from([("ca.crt".to_owned(), bundle)]));
        for (present, keys) in steps.iter().enumerate() {
            for (saved, other) in steps.iter().enumerate() {
                assert_eq!(is_later(keys, other), present > saved, "{present} {saved}");
            }
        }
    }
}
