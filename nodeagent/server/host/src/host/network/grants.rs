//! Remembers across reboots which Node has which WireGuard key and address.
//! Routes never wait for a write of the file.

use crate::{foreign_files, tasks};
use disk::Checkpoint;
use nodeagent_core::{Grant, Held};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;

pub(super) struct Grants {
    file: Checkpoint<Vec<Grant>>,
    current: Mutex<Vec<Grant>>,
    /// What the file has. It is locked during a write.
    saved: Arc<tokio::sync::Mutex<Vec<Grant>>>,
}

impl Grants {
    pub fn load(path: PathBuf) -> Self {
        let file = Checkpoint::new(
            path,
            "it is rebuilt, and of two conflicting Nodes the older one may win",
        );
        let saved: Option<Vec<Grant>> = file.load().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load the WireGuard peers");
            None
        });
        let saved = saved.unwrap_or_default();
        Self {
            file,
            current: Mutex::new(saved.clone()),
            saved: Arc::new(saved.into()),
        }
    }

    pub fn add_to(&self, held: &mut Held) {
        held.recall(&self.current.lock());
    }

    /// If a write is under way or fails, the next call makes up for it.
    pub fn replace(&self, grants: Vec<Grant>) {
        self.current.lock().clone_from(&grants);
        let idle = Arc::clone(&self.saved).try_lock_owned().ok();
        let Some(mut saved) = idle.filter(|saved| **saved != grants) else {
            return;
        };
        let file = self.file.clone();
        let write = tasks::blocking(move || {
            foreign_files::keep_state(&file)?;
            file.save(&grants)?;
            *saved = grants;
            Ok(())
        });
        support::spawn(async move {
            if let Err(error) = write.await {
                tracing::warn!(%error, "failed to save the WireGuard peers");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{Grants, Held};

    #[tokio::test]
    async fn grants_outlast_the_kernels_state() {
        let dir = tempfile::tempdir().unwrap();
        let load = || Grants::load(dir.path().join("peers.json"));
        let before = load();
        before.replace(
            serde_json::from_str(r#"[{"pods": "10.244.3.0/24", "key": "", "address": "10.0.0.3"}]"#).unwrap(),
        );
        drop(before.saved.lock().await);
        let mut held = Held::default();
        load().add_to(&mut held);
        assert_ne!(held, Held::default());
    }
}
