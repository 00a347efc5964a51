//! The policy with its secrets, as the cluster stores it.

use super::bucket::Connection;
use super::policy::Policy;
use anyhow::{Context as _, bail};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use serde::{Deserialize, Serialize};
use support::Random;
use trireme_config::api;

const NAME: &str = "trireme-backups";
const FIELD: &str = "settings.json";
const ATTEMPTS: usize = 10;
/// A new cluster has nothing to lose, and its servers are busy, so its first backup waits.
const FIRST_AFTER: SignedDuration = SignedDuration::from_mins(5);
/// A time that is further ahead comes from a wrong clock.
pub const MOST_AHEAD: SignedDuration = SignedDuration::from_mins(10);
/// Crockford's alphabet has no characters that look alike. 32 of them have 160 bits.
const ALPHABET: &[u8] = b"0123456789abcdefghjkmnpqrstvwxyz";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// Nobody has said anything about backups.
    Default,
    /// It comes from a server's `backup.yaml`.
    Adopted,
    Chosen,
}

/// It holds secrets, so it doesn't implement `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Settings {
    pub policy: Policy,
    pub origin: Origin,
    pub key: Vec<u8>,
    pub connection: Option<Connection>,
    /// When the first backup in this place and with this key is due, in seconds since 1970.
    begins: i64,
}

impl Settings {
    /// Returns the settings of a cluster without a policy.
    pub fn by_default(key: Option<Vec<u8>>, now: Timestamp) -> Self {
        Self {
            origin: Origin::Default,
            ..Self::chosen(None, Policy::default(), key, None, now + FIRST_AFTER)
        }
    }

    /// Returns the settings that follow `present`. Without `key`, the present one stays.
    pub fn chosen(
        present: Option<&Self>,
        policy: Policy,
        key: Option<Vec<u8>>,
        connection: Option<Connection>,
        now: Timestamp,
    ) -> Self {
        let key = key.or_else(|| present.map(|present| present.key.clone()));
        let key = key.unwrap_or_else(|| Random::from_os().characters(ALPHABET, 32).into_bytes());
        let place = |policy: &Policy| {
            let bucket = policy.bucket().map(|s3| (s3.url.clone(), s3.endpoint.clone()));
            (policy.off, policy.folder.clone(), bucket)
        };
        let same = present.filter(|present| {
            present.origin != Origin::Default
                && present.key == key
                && place(&present.policy) == place(&policy)
        });
        Self {
            begins: same.map_or(now.as_second(), |same| same.begins),
            policy,
            origin: Origin::Chosen,
            key,
            connection,
        }
    }

    pub fn begins(&self, now: Timestamp) -> Timestamp {
        let begins = Timestamp::from_second(self.begins).ok();
        begins
            .filter(|begins| *begins <= now + MOST_AHEAD)
            .unwrap_or(Timestamp::UNIX_EPOCH)
    }

    /// Returns when the next backup is due, if the newest one is from `last`.
    pub fn due(&self, last: Option<Timestamp>, now: Timestamp) -> Timestamp {
        let (begins, every) = (self.begins(now), self.policy.interval().unwrap_or_default());
        match last.filter(|last| *last >= begins) {
            Some(last) => last.checked_add(every).unwrap_or(Timestamp::MAX),
            None => begins,
        }
    }
}

fn secrets(client: &kube::Client) -> Api<Secret> {
    Api::namespaced(client.clone(), super::NAMESPACE)
}

fn decode(secret: &Secret) -> anyhow::Result<Settings> {
    let field = secret.data.as_ref().and_then(|data| data.get(FIELD));
    // The parser's message may quote a secret.
    let settings = field.and_then(|field| serde_json::from_slice::<Settings>(&field.0).ok());
    let settings = settings.filter(|settings| settings.policy.check().is_ok());
    settings
        .with_context(|| format!("the Secret kube-system/{NAME} is damaged, or comes from a later release"))
}

pub async fn read(client: &kube::Client) -> anyhow::Result<Option<Settings>> {
    let secret = api::bounded(secrets(client).get_opt(NAME)).await?;
    secret.as_ref().map(decode).transpose()
}

/// Stores what `change` makes of the present settings. Returns whether that differs.
pub async fn update(
    client: &kube::Client,
    change: impl Fn(Option<&Settings>) -> Option<Settings>,
) -> anyhow::Result<bool> {
    let (secrets, options) = (secrets(client), PostParams::default());
    for _ in 0..ATTEMPTS {
        let found = api::patiently(|| secrets.get_opt(NAME)).await?;
        let present = found.as_ref().map(decode).transpose()?;
        let Some(next) = change(present.as_ref()).filter(|next| Some(next) != present.as_ref()) else {
            return Ok(false);
        };
        let mut secret = found.unwrap_or_default();
        secret.metadata.name = Some(NAME.to_owned());
        secret.data = Some([(FIELD.to_owned(), ByteString(serde_json::to_vec(&next)?))].into());
        let written = match present {
            Some(_) => api::patiently(|| secrets.replace(NAME, &options, &secret)).await,
            None => api::patiently(|| secrets.create(&options, &secret)).await,
        };
        match written {
            Err(error) if api::is_status(&error, 409) => {}
            written => return written.map(|_| true),
        }
    }
    bail!("the Secret kube-system/{NAME} keeps changing")
}

#[cfg(test)]
mod tests {
    use super::{Policy, Settings};
    use jiff::Timestamp;

    #[test]
    fn the_key_stays_and_only_another_place_or_key_makes_a_backup_due() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let default = Settings::by_default(None, at(0));
        assert_eq!((default.key.len(), default.due(None, at(0))), (32, at(300)));
        let policy = |every: &str| Policy {
            every: Some(every.to_owned()),
            ..Policy::default()
        };
        let first = Settings::chosen(Some(&default), policy("1h"), None, None, at(10));
        assert_eq!((&first.key, first.due(None, at(10))), (&default.key, at(10)));
        assert!(Settings::chosen(Some(&first), policy("1h"), None, None, at(20)) == first);
        let slower = Settings::chosen(Some(&first), policy("2h"), None, None, at(20));
        assert_eq!(slower.due(Some(at(10)), at(20)), at(7210));
        let rekeyed = Settings::chosen(Some(&first), policy("1h"), Some(b"new".to_vec()), None, at(20));
        assert_eq!(rekeyed.due(Some(at(10)), at(20)), at(20));
    }
}
