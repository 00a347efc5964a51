//! The state of a rotation in the store.

use super::authorities::{Sealed, Step};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::store::Notes;

/// The current rotation. The keys below it hold the progress of each machine, by its address.
const RECORD: &str = "/registry/trireme/rotation";
const DONE: &str = "/registry/trireme/rotation/";

/// The current rotation.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    pub id: String,
    pub step: Step,
    /// Address of the machine that may perform the step now.
    pub turn: Option<String>,
    pub keys: Sealed,
}

/// The last step that a machine has finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    pub id: String,
    pub step: Step,
    /// Whether the machine also knows the keys for Secrets in the store, which earlier releases don't replace.
    #[serde(default)]
    pub encryption: bool,
}

pub struct Board(Notes);

impl Board {
    /// # Errors
    /// When the keys can't be read.
    pub fn new(env: &Env, server: &Server) -> anyhow::Result<Self> {
        Notes::new(env, server).map(Self)
    }

    /// The current rotation, if there is one.
    ///
    /// # Errors
    /// When no member of the store answers.
    pub async fn record(&self) -> anyhow::Result<Option<Record>> {
        Ok(self.0.read(RECORD).await?.map(|note| note.content))
    }

    /// # Errors
    /// When no member of the store accepts it.
    pub async fn write(&self, record: &Record) -> anyhow::Result<()> {
        self.0.write(RECORD, record).await
    }

    /// The progress of the machines, by their addresses.
    ///
    /// # Errors
    /// When no member of the store answers.
    pub async fn done(&self) -> anyhow::Result<BTreeMap<String, Done>> {
        let notes = self.0.below(DONE).await?;
        Ok(notes.into_iter().map(|note| (note.key, note.content)).collect())
    }

    /// # Errors
    /// When no member of the store accepts it.
    pub async fn tell(&self, address: &str, done: &Done) -> anyhow::Result<()> {
        self.0.write(&format!("{DONE}{address}"), done).await
    }

    /// The store itself.
    pub fn store(&self) -> &Notes {
        &self.0
    }

    /// Ends the rotation.
    ///
    /// # Errors
    /// When no member of the store accepts it.
    pub async fn clear(&self) -> anyhow::Result<()> {
        self.0.remove(RECORD, true).await
    }
}
