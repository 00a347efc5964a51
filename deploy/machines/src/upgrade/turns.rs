//! Coordinates concurrent upgrades: machines take turns, and learn whether a release has failed elsewhere.
//!
//! - Servers and store members share a record in the store, and are upgraded one at a time.
//! - Nodes have no access to the store; they share a ConfigMap.
//!   One node tries a release, and then all others follow at once.
//! - A server reports a failure in both records. Servers never depend on what a node has written.

use crate::permissions::{self, SYSTEM};
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use trireme_config::api::{bounded, is_status};
use trireme_config::store::{StoreClient, TURN};

/// Name of the nodes' ConfigMap, and of its Role and RoleBinding.
const NAME: &str = "trireme-upgrade";
const RECORD: &str = "record";
/// A machine's exclusive turn to upgrade expires if it isn't renewed for this long.
/// That is enough to restart the server and the agent, and to roll back.
const TURN_SECONDS: i64 = 900;
/// After a failed upgrade, the machine keeps its turn for this long. That also stops machines with earlier
/// releases, which ignore recorded failures but give up after waiting half an hour for their turn.
const FAILURE_SECONDS: i64 = 3600;
const MAX_SECONDS_AHEAD: i64 = 86_400;

/// A machine, and the digest of the release that it installs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub machine: String,
    pub release: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The machine that is being upgraded. Its turn expires at `until`, in seconds since the Unix epoch.
    holder: String,
    until: i64,
    /// Whether the machine in `holder` has finished its upgrade attempt.
    over: bool,
    failed: Option<Attempt>,
    /// The digest of the last release that was installed successfully on a machine.
    proven: Option<String>,
}

/// What a machine may do now.
#[derive(Debug, PartialEq, Eq)]
pub enum Permission {
    Go,
    /// The named machine has the turn.
    Wait(String),
    /// The release has failed on the named machine.
    Stop(String),
}

impl Record {
    /// No machine takes a turn that ends in the far future, even with a clock that is somewhat ahead.
    fn is_taken(&self, now: i64) -> bool {
        !self.over && (now..now + MAX_SECONDS_AHEAD).contains(&self.until)
    }

    /// Returns the record that the machine must write to take its turn.
    /// If no write is needed or allowed, returns `Err` with the decision whether to proceed, wait or stop.
    fn take(&self, attempt: &Attempt, is_node: bool, now: i64) -> Result<Self, Permission> {
        // A failed release is blocked everywhere except on the machine where it failed, which may retry.
        let failed = self.failed.as_ref();
        let failed = failed.filter(|failed| failed.release == attempt.release);
        if let Some(failed) = failed.filter(|failed| failed.machine != attempt.machine) {
            return Err(Permission::Stop(failed.machine.clone()));
        }
        if is_node && self.proven.as_ref() == Some(&attempt.release) {
            return Err(Permission::Go);
        }
        if self.is_taken(now) && self.holder != attempt.machine {
            return Err(Permission::Wait(self.holder.clone()));
        }
        Ok(Self {
            holder: attempt.machine.clone(),
            until: now + TURN_SECONDS,
            over: false,
            ..self.clone()
        })
    }

    /// Returns the record with the outcome of an attempt. Another machine's turn isn't affected.
    fn finish(mut self, attempt: &Attempt, outcome: Outcome, now: i64) -> Self {
        if self.holder == attempt.machine {
            self.over = true;
            self.until = if outcome == Outcome::Failed {
                now + FAILURE_SECONDS
            } else {
                0
            };
        }
        match outcome {
            Outcome::Worked => {
                self.proven = Some(attempt.release.clone());
                self.failed.take_if(|failed| failed == attempt);
            }
            Outcome::Failed => self.failed = Some(attempt.clone()),
            Outcome::NotTried => {}
        }
        self
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Worked,
    Failed,
    NotTried,
}

/// The location of an upgrade record: the store for servers, or a ConfigMap for nodes.
pub enum Board {
    Servers(StoreClient),
    Nodes(kube::Client),
}

/// Creates the nodes' ConfigMap unless it exists, and allows nodes to read and patch it.
pub async fn offer_to_nodes(admin: &kube::Client) -> anyhow::Result<()> {
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get", "patch"]}]);
    let nodes = json!([{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:nodes"}]);
    let map = json!({"metadata": {"name": NAME, "namespace": SYSTEM}});
    permissions::create::<ConfigMap>(&Api::namespaced(admin.clone(), SYSTEM), map).await?;
    permissions::grant_role(admin, NAME, &Value::Null, &rules, &nodes).await
}

impl Board {
    /// Takes or renews the machine's turn.
    ///
    /// # Errors
    /// Fails if the record can't be read or written, or another machine changed it first.
    pub async fn take(&self, attempt: &Attempt) -> anyhow::Result<Permission> {
        // Proceed if there is no ConfigMap: servers of earlier releases don't create one.
        let Some((record, version)) = self.read().await? else {
            return Ok(Permission::Go);
        };
        let is_node = matches!(self, Self::Nodes(_));
        match record.take(attempt, is_node, Timestamp::now().as_second()) {
            Ok(taken) => self.replace(&version, &taken).await.map(|()| Permission::Go),
            Err(permission) => Ok(permission),
        }
    }

    /// Ends the machine's turn and records the outcome for the other machines.
    ///
    /// # Errors
    /// Fails in the same cases as [`Board::take`].
    pub async fn finish(&self, attempt: &Attempt, outcome: Outcome) -> anyhow::Result<()> {
        let Some((record, version)) = self.read().await? else {
            return Ok(());
        };
        let finished = record
            .clone()
            .finish(attempt, outcome, Timestamp::now().as_second());
        if finished == record {
            return Ok(());
        }
        self.replace(&version, &finished).await
    }

    pub async fn is_taken(&self) -> anyhow::Result<bool> {
        let record = self.read().await?;
        Ok(record.is_some_and(|(record, _)| record.is_taken(Timestamp::now().as_second())))
    }

    /// Whether the release is known to have worked on a machine.
    pub async fn has_proven(&self, attempt: &Attempt) -> bool {
        let record = self.read().await.ok().flatten();
        record.is_some_and(|(record, _)| record.proven.as_ref() == Some(&attempt.release))
    }

    /// Reads the current record, and its version for a later compare-and-swap.
    async fn read(&self) -> anyhow::Result<Option<(Record, String)>> {
        let (text, version) = match self {
            Self::Servers(store) => match store.bytes(TURN).await? {
                Some(note) => (Some(note.content.to_vec()), note.revision.to_string()),
                None => (None, 0.to_string()),
            },
            Self::Nodes(client) => match bounded(maps(client).get(NAME)).await {
                Ok(map) => {
                    let text = map.data.unwrap_or_default().remove(RECORD);
                    (
                        text.map(String::into_bytes),
                        map.metadata.resource_version.unwrap_or_default(),
                    )
                }
                Err(error) if is_status(&error, 403) || is_status(&error, 404) => return Ok(None),
                Err(error) => return Err(error),
            },
        };
        let record = text.map(|text| serde_json::from_slice(&text)).transpose();
        let record = record.context("the record of upgrades is damaged")?;
        Ok(Some((record.unwrap_or_default(), version)))
    }

    async fn replace(&self, version: &str, record: &Record) -> anyhow::Result<()> {
        let written = match self {
            Self::Servers(store) => store.replace(TURN, version.parse()?, record).await?,
            Self::Nodes(client) => {
                let data = json!({RECORD: serde_json::to_string(record)?});
                let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "data": data}));
                match bounded(maps(client).patch(NAME, &PatchParams::default(), &patch)).await {
                    Err(error) if is_status(&error, 409) => false,
                    patched => patched.map(|_| true)?,
                }
            }
        };
        ensure!(written, "another machine has just taken the turn");
        Ok(())
    }
}

fn maps(client: &kube::Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), SYSTEM)
}

#[cfg(test)]
mod tests {
    use super::{Attempt, Outcome, Permission, Record, TURN_SECONDS};

    fn attempt(machine: &str, release: &str) -> Attempt {
        Attempt {
            machine: machine.to_owned(),
            release: release.to_owned(),
        }
    }

    fn taken() -> Record {
        Record::default()
            .take(&attempt("a", "2"), false, 100)
            .expect("free")
    }

    #[test]
    fn servers_go_one_at_a_time_and_nodes_together_after_the_first() {
        for is_node in [false, true] {
            let waits = taken().take(&attempt("b", "2"), is_node, 101);
            assert_eq!(waits, Err(Permission::Wait("a".to_owned())));
        }
        assert!(
            taken()
                .take(&attempt("b", "2"), false, 101 + TURN_SECONDS)
                .is_ok()
        );
        let done = taken().finish(&attempt("a", "2"), Outcome::Worked, 110);
        assert_eq!(done.take(&attempt("b", "2"), true, 111), Err(Permission::Go));
        let second = done.take(&attempt("b", "2"), false, 111).expect("free");
        assert!(second.take(&attempt("c", "2"), false, 112).is_err());
    }

    #[test]
    fn a_failed_release_stops_the_others_until_it_has_worked_on_that_machine() {
        let failed = taken().finish(&attempt("a", "2"), Outcome::Failed, 110);
        let stop = Err(Permission::Stop("a".to_owned()));
        for is_node in [false, true] {
            assert_eq!(failed.take(&attempt("b", "2"), is_node, 1_000_000), stop);
        }
        let other = failed
            .take(&attempt("b", "3"), false, 111)
            .expect("another release");
        let other = other.finish(&attempt("b", "3"), Outcome::Worked, 112);
        assert_eq!(other.take(&attempt("c", "2"), false, 113), stop);

        let again = failed
            .take(&attempt("a", "2"), false, 111)
            .expect("the same machine");
        assert_eq!(again.take(&attempt("b", "2"), false, 112), stop);
        let mended = again.finish(&attempt("a", "2"), Outcome::Worked, 113);
        assert!(mended.take(&attempt("b", "2"), false, 114).is_ok());
    }

    #[test]
    fn the_turn_of_an_earlier_release_is_respected() {
        let record: Record = serde_json::from_str(r#"{"holder": "a", "until": 200}"#).expect("a record");
        assert!(record.take(&attempt("b", "2"), false, 199).is_err());
        let endless = Record {
            until: i64::MAX,
            ..record
        };
        assert!(endless.take(&attempt("b", "2"), true, 199).is_ok());
    }
}
