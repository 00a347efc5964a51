//! Reads and writes state files through a [`NodeHost`], so that simulated nodes have them too.

use super::NodeHost;
use disk::{Checkpoint, CheckpointError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::ErrorKind::{NotADirectory, NotFound};

impl dyn NodeHost {
    /// Returns `None` only if the file doesn't exist.
    pub async fn load_state<T: DeserializeOwned>(
        &self,
        file: &Checkpoint<T>,
    ) -> Result<Option<T>, CheckpointError> {
        match self.read_file(file.path()).await {
            Ok(bytes) => file.decode(&bytes).map(Some),
            // A stranger's file may lie among the directories of pods.
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
            Err(error) => Err(CheckpointError::Read {
                path: file.path().to_owned(),
                error,
            }),
        }
    }

    pub async fn save_state<T: Serialize>(
        &self,
        file: &Checkpoint<T>,
        value: &T,
    ) -> Result<(), CheckpointError> {
        let bytes = file.encode(value)?;
        let written = self.replace_file(file.path(), &bytes).await;
        written.map_err(|error| CheckpointError::Write {
            path: file.path().to_owned(),
            error,
        })
    }

    /// Saves `value` unless the file has it. This replaces a damaged file, so `value` must come
    /// from a source of truth.
    pub async fn sync_state<T: Serialize + DeserializeOwned + PartialEq>(
        &self,
        file: &Checkpoint<T>,
        value: &T,
    ) -> Result<(), CheckpointError> {
        match self.load_state(file).await {
            Ok(saved) if saved.as_ref() == Some(value) => return Ok(()),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "failed to load a state file; rebuilding it"),
        }
        self.save_state(file, value).await
    }
}
