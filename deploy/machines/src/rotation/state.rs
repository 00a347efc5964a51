//! The state of a rotation in the store.

use super::authorities::{Sealed, Step};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::store::{ROTATION, StoreClient};

/// The keys below this prefix hold each machine's progress, by address.
const DONE: &str = "/registry/trireme/rotation/";

/// The current rotation.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    pub id: String,
    pub step: Step,
    /// Address of the machine that is asked to perform the step now.
    #[serde(rename = "turn")]
    pub target: Option<String>,
    pub keys: Sealed,
}

/// The last step that a machine has finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    pub id: String,
    pub step: Step,
    /// Whether the machine also rotates the encryption key for Secrets. Only the command of 0.4.0 reads it,
    /// and fails if a server doesn't say so.
    #[serde(default)]
    pub encryption: bool,
}

pub struct StateStore(StoreClient);

impl StateStore {
    pub fn new(env: &Env, server: &Server) -> anyhow::Result<Self> {
        StoreClient::new(env, server).map(Self)
    }

    /// Returns the current rotation, if there is one.
    pub async fn record(&self) -> anyhow::Result<Option<Record>> {
        Ok(self.0.read(ROTATION).await?.map(|note| note.content))
    }

    pub async fn write(&self, record: &Record) -> anyhow::Result<()> {
        self.0.write(ROTATION, record).await
    }

    /// Returns each machine's progress, by address.
    pub async fn done(&self) -> anyhow::Result<BTreeMap<String, Done>> {
        let entries = self.0.below(DONE).await?;
        Ok(entries
            .into_iter()
            .map(|entry| (entry.key, entry.content))
            .collect())
    }

    /// Records the progress of the machine at `address`.
    pub async fn report(&self, address: &str, done: &Done) -> anyhow::Result<()> {
        self.0.write(&format!("{DONE}{address}"), done).await
    }

    /// Returns the underlying store client.
    pub fn store(&self) -> &StoreClient {
        &self.0
    }

    /// Ends the rotation by deleting its records.
    pub async fn clear(&self) -> anyhow::Result<()> {
        self.0.remove(ROTATION, true).await
    }
}
