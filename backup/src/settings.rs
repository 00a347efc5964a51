//! The backup policy with its secrets, as the cluster stores it.
//!
//! Backups in one destination with one passphrase form a series. A new series needs its first backup at once.
//! Any other change, such as another interval, continues from the last backup.

use crate::bucket::Connection;
use apiserver_server::Codec;
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use support::Random;
use trireme_formats::backup_policy::{Policy, S3};

/// The store's key. No API request reaches it, and its value is encrypted like a Secret.
pub const KEY: &str = "/registry/trireme/keys/backups";
/// A new cluster has nothing to lose, and its servers are busy, so its first backup waits.
const FIRST_BACKUP_DELAY: SignedDuration = SignedDuration::from_mins(5);
/// A time that is further ahead comes from a wrong clock.
pub const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(10);
/// Crockford's alphabet has no characters that look alike. 32 of them have 160 bits.
const ALPHABET: &[u8] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// The store has settings that this server can't use.
#[derive(Debug, thiserror::Error)]
#[error(
    "the schedule of backups is damaged, or comes from a later release; `trireme backup schedule` with --key-file replaces it"
)]
pub struct Damaged;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// Nobody has said anything about backups.
    Default,
    /// It comes from a server's `backup.yaml`.
    Adopted,
    /// A command or a cluster file has set it.
    Chosen,
}

/// It holds secrets, so it doesn't implement `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Settings {
    pub policy: Policy,
    pub origin: Origin,
    #[serde(rename = "key")]
    pub passphrase: Vec<u8>,
    pub connection: Option<Connection>,
    /// When the first backup of the series is due, in seconds since 1970.
    begins: i64,
    /// When the policy or a secret was last changed.
    pub changed: Timestamp,
}

/// The settings without their secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub policy: Policy,
    begins: i64,
}

impl Settings {
    /// Decodes the value at [`KEY`].
    pub fn open(codec: &Codec, value: &Bytes) -> Result<Self, Damaged> {
        let plain = codec.open(KEY.as_bytes(), value).map_err(|_| Damaged)?;
        // The parser's message may quote a secret.
        let settings: Self = serde_json::from_slice(&plain).map_err(|_| Damaged)?;
        settings.policy.check().map_err(|_| Damaged)?;
        Ok(settings)
    }

    pub fn seal(&self, codec: &Codec) -> serde_json::Result<Bytes> {
        Ok(codec.seal(KEY, &serde_json::to_vec(self)?))
    }

    /// Returns the settings of a cluster without a policy.
    pub fn by_default(passphrase: Option<Vec<u8>>, now: Timestamp) -> Self {
        Self {
            origin: Origin::Default,
            ..Self::chosen(
                None,
                Policy::default(),
                passphrase,
                None,
                now + FIRST_BACKUP_DELAY,
            )
        }
    }

    /// Returns the settings that a user has chosen in the place of `previous`.
    /// Without a `passphrase`, the previous one stays, or one is generated.
    pub fn chosen(
        previous: Option<&Self>,
        policy: Policy,
        passphrase: Option<Vec<u8>>,
        connection: Option<Connection>,
        now: Timestamp,
    ) -> Self {
        let passphrase = passphrase
            .or_else(|| Some(previous?.passphrase.clone()))
            .unwrap_or_else(|| Random::from_os().characters(ALPHABET, 32).into_bytes());
        let mut next = Self {
            policy,
            origin: Origin::Chosen,
            passphrase,
            connection,
            begins: now.as_second(),
            changed: now,
        };
        if let Some(previous) = previous
            && next.continues_series(previous)
        {
            next.begins = previous.begins;
            // Repeating a choice changes nothing, so that it interrupts no backup.
            if previous.origin == Origin::Chosen
                && previous.policy == next.policy
                && previous.connection == next.connection
            {
                next.changed = previous.changed;
            }
        }
        next
    }

    fn continues_series(&self, previous: &Self) -> bool {
        let destination = |policy: &Policy| {
            let bucket = policy.bucket().map(|s3| (s3.url.clone(), s3.endpoint.clone()));
            (policy.disabled, policy.folder.clone(), bucket)
        };
        // The default's series may not have begun, and a user shouldn't wait for that.
        previous.origin != Origin::Default
            && previous.passphrase == self.passphrase
            && destination(&previous.policy) == destination(&self.policy)
    }

    /// Returns the bucket and its credentials, if backups go to one.
    pub fn bucket(&self) -> Option<(&S3, &Connection)> {
        self.policy.bucket().zip(self.connection.as_ref())
    }

    /// Returns a server's own settings, which began with those of the `cluster`.
    pub fn within(self, cluster: &Self) -> Self {
        Self {
            begins: cluster.begins,
            changed: cluster.changed,
            ..self
        }
    }

    pub fn schedule(&self) -> Schedule {
        Schedule {
            policy: self.policy.clone(),
            begins: self.begins,
        }
    }
}

impl Schedule {
    /// Returns when the series begins. A time from a wrong clock must not put backups off.
    pub fn begins(&self, now: Timestamp) -> Timestamp {
        let begins = Timestamp::from_second(self.begins).ok();
        begins
            .filter(|begins| *begins <= now + MAX_CLOCK_SKEW)
            .unwrap_or(Timestamp::UNIX_EPOCH)
    }

    /// Returns when the next backup is due, if the newest one is from `last`.
    pub fn due(&self, last: Option<Timestamp>, now: Timestamp) -> Timestamp {
        let begins = self.begins(now);
        let every = self.policy.interval().unwrap_or_default();
        match last.filter(|last| *last >= begins) {
            Some(last) => last.checked_add(every).unwrap_or(Timestamp::MAX),
            None => begins,
        }
    }
}

/// Formats an interval in its largest whole unit.
pub fn interval_text(seconds: u64) -> String {
    match seconds.max(1) {
        seconds if seconds.is_multiple_of(3600) => format!("{}h", seconds / 3600),
        seconds if seconds.is_multiple_of(60) => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Policy, Settings};
    use jiff::Timestamp;

    #[test]
    fn the_key_stays_and_only_another_place_or_key_makes_a_backup_due() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let default = Settings::by_default(None, at(0));
        assert_eq!(
            (default.passphrase.len(), default.schedule().due(None, at(0))),
            (32, at(300))
        );
        let policy = |every: &str| Policy {
            every: Some(every.to_owned()),
            ..Policy::default()
        };
        let first = Settings::chosen(Some(&default), policy("1h"), None, None, at(10));
        assert_eq!(
            (&first.passphrase, first.schedule().due(None, at(10))),
            (&default.passphrase, at(10))
        );
        assert!(Settings::chosen(Some(&first), policy("1h"), None, None, at(20)) == first);
        let slower = Settings::chosen(Some(&first), policy("2h"), None, None, at(20));
        assert_eq!(slower.schedule().due(Some(at(10)), at(20)), at(7210));
        let rekeyed = Settings::chosen(Some(&first), policy("1h"), Some(b"new".to_vec()), None, at(20));
        assert_eq!(rekeyed.schedule().due(Some(at(10)), at(20)), at(20));
    }
}
