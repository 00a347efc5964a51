//! Records how far a move has come on this machine, so that an interrupted command can be repeated.

use disk::Checkpoint;
use serde::{Deserialize, Serialize};
use std::path::Path;
use trireme_host::files;

const FILE: &str = "trireme-move.json";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The control plane here has stopped for good. These are the client URLs of etcd's other members.
    SteppedDown(Vec<String>),
    /// `import` has begun to stop the control plane.
    Importing,
    /// `export` has begun to stop the server. etcd doesn't have its data yet.
    Exporting,
    /// etcd has the server's data, and may have newer writes.
    Exported,
}

impl Progress {
    /// `directory` is kubeadm's.
    pub fn read(directory: &Path) -> anyhow::Result<Option<Self>> {
        Ok(file(directory).load()?)
    }

    pub fn save(&self, directory: &Path) -> anyhow::Result<()> {
        Ok(file(directory).save(self)?)
    }

    pub fn clear(directory: &Path) -> anyhow::Result<()> {
        files::remove(&directory.join(FILE))
    }
}

fn file(directory: &Path) -> Checkpoint<Progress> {
    Checkpoint::new(
        directory.join(FILE),
        "remove it if no import or export was interrupted",
    )
}
