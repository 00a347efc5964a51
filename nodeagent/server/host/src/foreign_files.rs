//! Keeps a file that the agent is going to replace, unless its content shows that an agent has written it.
//!
//! Such a file is somebody else's, or damaged. It gets a second name, `NAME.replaced-N`.
//! It isn't moved, because a damaged file must not look absent.

use disk::Checkpoint;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

/// Keeps the file at `path`, unless it is absent or empty, or `is_own` accepts its content.
pub fn keep(path: &Path, is_own: impl Fn(&[u8]) -> bool) -> io::Result<()> {
    let failed = |error: io::Error| {
        io::Error::other(format!(
            "failed to keep {}, which may not be the agent's: {error}; move it away",
            path.display()
        ))
    };
    let found = match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(failed)?,
    };
    // A replacement doesn't touch a directory, the target of a link, or a second name.
    let is_at_risk = found.is_file() && found.nlink() == 1 && found.len() > 0;
    if !is_at_risk || fs::read(path).is_ok_and(|content| is_own(&content)) {
        return Ok(());
    }
    let mut number = 1;
    loop {
        let mut kept = path.as_os_str().to_owned();
        kept.push(format!(".replaced-{number}"));
        match fs::hard_link(path, &kept) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(failed(error)),
            Ok(()) => {
                tracing::warn!(?kept, "kept a file that is damaged or isn't the agent's");
                return Ok(());
            }
        }
    }
}

/// Like [`keep`], for a state file. JSON with fields that a `T` doesn't have isn't ours.
pub fn keep_state<T: Serialize + DeserializeOwned>(file: &Checkpoint<T>) -> io::Result<()> {
    let is_own = |content: &[u8]| {
        let known = serde_json::to_value(file.decode(content).ok()?).ok()?;
        let found: Value = serde_json::from_slice(content).ok()?;
        Some(
            found
                .as_object()
                .is_none_or(|fields| fields.keys().all(|key| known.get(key).is_some())),
        )
    };
    keep(file.path(), |content| is_own(content) == Some(true))
}
