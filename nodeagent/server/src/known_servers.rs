//! The API servers that an agent has discovered, saved for its next start.

use disk::Checkpoint;
use std::io;
use std::path::Path;

/// Earlier releases wrote one address a line to this file. It stays as it is, for a rollback.
const PLAIN: &str = "servers";

pub(crate) fn file(data_dir: &Path) -> Checkpoint<Vec<String>> {
    Checkpoint::new(
        data_dir.join("api-servers.json"),
        "the agent rebuilds it when a server responds; `trireme join ADDRESS` names one",
    )
}

/// Returns the saved servers. Damage is only logged, because the servers in the agent's flags may respond.
pub fn load(data_dir: &Path) -> Vec<String> {
    let saved = file(data_dir).load().unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to load the list of API servers");
        None
    });
    saved.or_else(|| plain(data_dir)).unwrap_or_default()
}

/// Removes the saved servers.
pub fn forget(data_dir: &Path) -> io::Result<()> {
    if plain(data_dir).is_some() {
        disk::remove_file(&data_dir.join(PLAIN))?;
    }
    disk::remove_file(file(data_dir).path())
}

/// Reads the list of an earlier release, unless the file has other content.
fn plain(data_dir: &Path) -> Option<Vec<String>> {
    let text = std::fs::read_to_string(data_dir.join(PLAIN)).ok()?;
    let has_port = |line: &str| {
        line.rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    let lines = text.lines().filter(|line| !line.is_empty());
    lines
        .map(|line| has_port(line).then(|| line.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{PLAIN, file, forget, load};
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
        fs::write(dir.join(PLAIN), "mail\nweb\n").unwrap();
        forget(dir).unwrap();
        assert!(load(dir).is_empty() && dir.join(PLAIN).exists());
    }
}
