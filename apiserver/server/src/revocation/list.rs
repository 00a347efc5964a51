//! The list of revoked client certificates, as it is stored.

use crate::http::ClientCertificate;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The certificates that one revocation is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Revoked {
    /// The certificate with this serial number.
    Serial(String),
    /// The certificates that this user got until the time of the revocation.
    User(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub time: Timestamp,
    #[serde(default)]
    pub reason: String,
}

/// Both fields are required, so that another value is never taken for an empty list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationList {
    serials: BTreeMap<String, Revocation>,
    users: BTreeMap<String, Revocation>,
}

impl RevocationList {
    /// The key of the list in the store. Its value is JSON.
    pub const KEY: &str = "/registry/trireme/revocations";

    pub fn revokes(&self, certificate: &ClientCertificate) -> bool {
        let until = self.revoked_until(&certificate.user);
        self.serials.contains_key(&certificate.serial)
            || until.is_some_and(|until| certificate.issued_at <= until)
    }

    /// Returns the time until which this user's certificates are revoked.
    pub fn revoked_until(&self, user: &str) -> Option<Timestamp> {
        self.users.get(user).map(|revocation| revocation.time)
    }

    /// Adds a revocation. Of two for the same certificates, the later one counts, because it covers more.
    pub fn add(&mut self, revoked: &Revoked, revocation: Revocation) {
        let (entries, name) = self.entries(revoked);
        if entries.get(name).is_none_or(|known| known.time < revocation.time) {
            entries.insert(name.to_owned(), revocation);
        }
    }

    /// Takes a revocation back. Returns whether there was one.
    pub fn remove(&mut self, revoked: &Revoked) -> bool {
        let (entries, name) = self.entries(revoked);
        entries.remove(name).is_some()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Revoked, &Revocation)> {
        let users = self.users.iter();
        let serials = self.serials.iter();
        users
            .map(|(name, revocation)| (Revoked::User(name.clone()), revocation))
            .chain(serials.map(|(serial, revocation)| (Revoked::Serial(serial.clone()), revocation)))
    }

    fn entries<'a>(&mut self, revoked: &'a Revoked) -> (&mut BTreeMap<String, Revocation>, &'a str) {
        match revoked {
            Revoked::Serial(serial) => (&mut self.serials, serial),
            Revoked::User(name) => (&mut self.users, name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientCertificate, Revocation, RevocationList, Revoked};
    use jiff::Timestamp;

    fn at(second: i64) -> Revocation {
        Revocation {
            time: Timestamp::from_second(second).unwrap(),
            reason: String::new(),
        }
    }

    fn revokes(list: &RevocationList, user: &str, serial: &str, second: i64) -> bool {
        list.revokes(&ClientCertificate {
            user: user.to_owned(),
            serial: serial.to_owned(),
            issued_at: at(second).time,
        })
    }

    #[test]
    fn a_user_loses_the_certificates_until_the_latest_revocation() {
        let mut list = RevocationList::default();
        let ann = Revoked::User("ann".to_owned());
        for second in [10, 20, 15] {
            list.add(&ann, at(second));
        }
        assert!(revokes(&list, "ann", "1", 20));
        assert!(!revokes(&list, "ann", "1", 21) && !revokes(&list, "bob", "1", 20));
        assert!(list.remove(&ann) && !list.remove(&ann));
        assert!(!revokes(&list, "ann", "1", 20));
    }

    #[test]
    fn the_stored_form_is_read_and_other_values_are_not() {
        let stored = r#"{"serials": {"a1": {"time": "1970-01-01T00:00:05Z"}}, "users": {}, "later": 1}"#;
        let list: RevocationList = serde_json::from_str(stored).unwrap();
        assert!(revokes(&list, "ann", "a1", 99) && !revokes(&list, "ann", "a2", 0));
        assert!(serde_json::from_str::<RevocationList>("{}").is_err());
    }
}
