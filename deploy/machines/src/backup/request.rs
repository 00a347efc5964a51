//! A policy that a user asks for, with the contents of its files, on its way into the store.
//!
//! If the store doesn't answer, the request waits in the server's PKI directory.

use super::stored::{IfDamaged, Stored};
use crate::access::Access;
use anyhow::Context as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::path::Path;
use trireme_backup::bucket::{Address, Bucket, Connection};
use trireme_backup::claim::Claimant;
use trireme_backup::passphrase::Passphrase;
use trireme_backup::settings::{Damaged, Origin, Settings};
use trireme_config::config_file::cluster::backups::Policy;
use trireme_host::files;

pub const WAITING: &str = "scheduled-backups.next";

/// It holds secrets, so it doesn't implement `Debug`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Request {
    policy: Policy,
    key: Option<Vec<u8>>,
    connection: Option<Connection>,
    made: Timestamp,
    /// Whether the cluster keeps its values for what the policy leaves out.
    #[serde(default)]
    amends: bool,
}

impl Request {
    /// Checks the policy, and reads its files.
    pub fn new(policy: &Policy) -> anyhow::Result<Self> {
        policy.check()?;
        policy.s3.as_ref().map(Address::parse).transpose()?;
        let key_file = policy.key_file.clone().filter(|_| !policy.disabled);
        let key = key_file.map(|file| Passphrase { key_file: Some(file) }.read(false));
        Ok(Self {
            policy: policy.clone(),
            key: key.transpose()?,
            connection: policy.bucket().map(Connection::read).transpose()?,
            made: Timestamp::now(),
            amends: false,
        })
    }

    /// Like [`Request::new`], for a policy that has only what should change.
    pub fn amending(policy: &Policy) -> anyhow::Result<Self> {
        Ok(Self {
            amends: true,
            ..Self::new(policy)?
        })
    }

    /// Like [`Request::new`]. Where `present` names the same sources, its secrets stand in for those that
    /// this server lacks, because they may have been read on another.
    pub fn repeating(policy: &Policy, present: Option<&Settings>) -> anyhow::Result<Self> {
        let Some(present) = present else {
            return Self::new(policy);
        };
        let mut readable = policy.clone();
        readable.key_file.take_if(|file| {
            !present.policy.disabled
                && present.policy.key_file == policy.key_file
                && matches!(file.try_exists(), Ok(false))
        });
        let absent = readable.s3.take_if(|s3| {
            !policy.disabled && present.policy.bucket() == Some(s3) && Connection::is_absent(s3)
        });
        if readable != *policy {
            eprintln!("note: the cluster keeps those secrets of its backups that aren't on this server");
        }
        let request = Self::new(&readable)?;
        Ok(Self {
            policy: policy.clone(),
            connection: absent.and(present.connection.clone()).or(request.connection),
            ..request
        })
    }

    /// Opens the bucket, if there is one.
    pub async fn bucket(&self) -> anyhow::Result<Option<Bucket>> {
        match self.policy.bucket().zip(self.connection.as_ref()) {
            Some((s3, connection)) => Bucket::open(s3, connection).await.map(Some),
            None => Ok(None),
        }
    }

    /// Asks the cluster who it is. Its backups may have its present passphrase, or the requested one.
    pub async fn claimant(&self, access: &Access) -> anyhow::Result<Claimant> {
        let present = match Stored::open(access)?.read().await {
            Err(error) if error.is::<Damaged>() => None,
            present => present?.map(|present| present.passphrase),
        };
        let mut passphrases: Vec<_> = present.into_iter().chain(self.key.clone()).collect();
        passphrases.dedup();
        super::source::claimant(access, passphrases).await
    }

    /// Returns the settings that follow `present`, unless they stay.
    pub fn after(&self, present: Option<&Settings>) -> Option<Settings> {
        let is_default = present.is_some_and(|present| present.origin == Origin::Default);
        if is_default && !self.amends && self.policy == Policy::default() {
            return None;
        }
        let mut policy = self.policy.clone();
        let key = self.key.clone();
        let mut connection = self.connection.clone();
        if let Some(present) = present.filter(|_| self.amends) {
            policy = policy.amending(&present.policy);
            if self.policy.s3.is_none() && policy.s3.is_some() {
                connection.clone_from(&present.connection);
            }
        }
        Some(Settings::chosen(present, policy, key, connection, self.made))
            .filter(|next| Some(next) != present)
    }

    /// Like [`Request::after`], for a request that has waited.
    /// It yields to a choice that was made in the meantime.
    fn after_waiting(&self, present: Option<&Settings>) -> Option<Settings> {
        let is_outdated =
            present.is_some_and(|present| present.origin == Origin::Chosen && present.changed > self.made);
        self.after(present).filter(|_| !is_outdated)
    }

    /// Damaged settings have the only copy of the passphrase, unless the request has one.
    fn if_damaged(&self) -> IfDamaged {
        match self.key {
            Some(_) => IfDamaged::Replace,
            None => IfDamaged::Fail,
        }
    }

    /// Makes it the cluster's policy. Returns the settings, and whether they have changed.
    pub async fn submit(&self, stored: &Stored) -> anyhow::Result<(Settings, bool)> {
        let updating = stored.update(self.if_damaged(), |present| self.after(present));
        let (settings, has_changed) = updating.await?;
        Ok((settings.context("the schedule wasn't stored")?, has_changed))
    }

    /// Leaves it to the server whose PKI directory is `keys`.
    pub fn postpone(&self, keys: &Path) -> anyhow::Result<()> {
        files::write(&keys.join(WAITING), &serde_json::to_vec(self)?, files::SECRET)
    }

    /// Submits the request that waits in `keys`, if there is one.
    pub async fn resume(keys: &Path, stored: &Stored) -> anyhow::Result<()> {
        let file = keys.join(WAITING);
        if !file.exists() {
            return Ok(());
        }
        // The parser's message may quote a secret.
        let request = serde_json::from_str::<Self>(&files::read(&file)?).ok();
        let request = request.filter(|request| request.policy.check().is_ok());
        let request = request.with_context(|| {
            format!(
                "{} is damaged; run `trireme backup schedule` again",
                file.display()
            )
        })?;
        let updating = stored.update(request.if_damaged(), |present| request.after_waiting(present));
        if updating.await?.1 {
            tracing::info!("the cluster has taken over the schedule of backups that was set on this server");
        } else {
            tracing::info!(
                "the cluster has the schedule of backups that was set on this server, or a later one"
            );
        }
        files::remove(&file)
    }
}

#[cfg(test)]
mod tests {
    use super::{Policy, Request, Settings, Timestamp};

    #[test]
    fn a_request_that_has_waited_yields_only_to_a_later_choice() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let request = |keep, made| Request {
            policy: Policy {
                keep: Some(keep),
                ..Policy::default()
            },
            key: None,
            connection: None,
            made: at(made),
            amends: false,
        };
        let default = Settings::by_default(None, at(50));
        let chosen = request(1, 20).after_waiting(Some(&default)).expect("a change");
        assert_eq!(chosen.passphrase, default.passphrase);
        assert!(request(2, 10).after_waiting(Some(&chosen)).is_none());
        assert!(request(2, 30).after_waiting(Some(&chosen)).is_some());
        assert!(request(2, 10).after(Some(&chosen)).is_some());
        assert!(request(1, 30).after(Some(&chosen)).is_none());
    }

    #[test]
    fn a_flag_changes_only_its_own_value() {
        let after = |present: Option<&Settings>, flags: serde_json::Value| {
            let policy = serde_json::from_value(flags).expect("a policy");
            let next = Request::amending(&policy).expect("a request").after(present);
            next.expect("a change")
        };
        let shown = |settings: &Settings| serde_json::to_string(&settings.policy).expect("JSON");
        let first = after(
            None,
            serde_json::json!({"every": "2h", "keep": 500, "folder": "/b"}),
        );
        let second = after(Some(&first), serde_json::json!({"every": "3h"}));
        assert_eq!(shown(&second), r#"{"every":"3h","keep":500,"folder":"/b"}"#);
        let off = after(Some(&second), serde_json::json!({"disabled": true}));
        let on = after(Some(&off), serde_json::json!({}));
        assert_eq!(shown(&on), r#"{"every":"3h","keep":500}"#);
    }
}
