//! A server's copy of the passphrase of scheduled backups, for the day on which the store doesn't work.

use std::path::Path;
use trireme_host::files;

const FILE: &str = "scheduled-backups.key";

/// Returns the copy in the PKI directory `keys`, if there is one.
pub fn read(keys: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    Ok(files::read_if_present(&keys.join(FILE))?.filter(|key| !key.is_empty()))
}

/// Makes `key` the copy. A former one is set aside, because older backups open only with it.
pub fn keep(keys: &Path, key: &[u8]) -> anyhow::Result<()> {
    let file = keys.join(FILE);
    match read(keys) {
        Ok(Some(present)) if present == key => return Ok(()),
        Ok(None) => {}
        Ok(Some(_)) | Err(_) => files::set_aside(&file)?,
    }
    files::write(&file, key, files::SECRET)
}

#[cfg(test)]
mod tests {
    use super::{FILE, keep, read};

    #[test]
    fn no_passphrase_is_overwritten_and_an_unreadable_one_is_not_absent() {
        let directory = tempfile::tempdir().expect("a directory");
        let keys = directory.path();
        assert_eq!(read(keys).expect("absent"), None);
        std::os::unix::fs::symlink(FILE, keys.join(FILE)).expect("a link to itself");
        assert!(read(keys).is_err());
        for key in ["first", "first", "second"] {
            keep(keys, key.as_bytes()).expect("kept");
        }
        let former = |number| keys.join(format!("{FILE}.replaced-{number}"));
        assert!(former(1).is_symlink() && !former(3).exists());
        assert_eq!(std::fs::read(former(2)).expect("read"), b"first");
        assert_eq!(read(keys).expect("read").as_deref(), Some(&b"second"[..]));
    }
}
