//! The API servers that an agent has discovered, saved for its next start.

use crate::migrations;
use disk::Checkpoint;
use std::io;
use std::path::Path;

pub fn file(data_dir: &Path) -> Checkpoint<Vec<String>> {
    Checkpoint::new(
        data_dir.join("api-servers.json"),
        "the agent rebuilds it when a server responds; `trireme join ADDRESS` names one",
    )
}

/// The IDs of the stores whose servers the agent no longer uses.
pub fn replaced_stores(data_dir: &Path) -> Checkpoint<Vec<u64>> {
    Checkpoint::new(
        data_dir.join("replaced-stores.json"),
        "the agent rebuilds it when a server responds",
    )
}

/// Returns the saved servers. Damage is only logged, because the servers in the agent's flags may respond.
pub fn load(data_dir: &Path) -> Vec<String> {
    let saved = file(data_dir).load().unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to load the list of API servers");
        None
    });
    saved
        .or_else(|| migrations::plain_servers(data_dir))
        .unwrap_or_default()
}

/// Empties the list. Removing the file would not do, because [`load`] would then read the plain list.
pub fn forget(data_dir: &Path) -> io::Result<()> {
    let file = file(data_dir);
    crate::foreign_files::keep_state(&file)?;
    Ok(file.save(&Vec::new())?)
}

#[cfg(test)]
mod tests {
    use super::{file, forget, load};
    use crate::migrations::PLAIN_SERVERS as PLAIN;
    use std::fs;

    #[test]
    fn no_damage_yields_a_wrong_address_and_the_list_of_a_release_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let saved = vec!["10.0.0.3:6443".to_owned()];
        let earlier = ["10.0.0.1:6443", "[fd00::2]:6443"];
        fs::write(dir.join(PLAIN), earlier.join("\n")).unwrap();
        assert_eq!(load(dir), earlier);
        file(dir).save(&saved).unwrap();
        assert_eq!(load(dir), saved);

        let whole = fs::read(file(dir).path()).unwrap();
        for at in 0..whole.trim_ascii_end().len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &whole[..at]] {
                fs::write(file(dir).path(), damaged).unwrap();
                assert_eq!(load(dir), earlier, "{at}");
            }
        }
        forget(dir).unwrap();
        assert!(load(dir).is_empty());
        assert!(dir.join(PLAIN).exists() && dir.join("api-servers.json.replaced-1").exists());
    }
}
