//! The file locks that let only one command at a time change a profile.

use super::directories::{self, RUN_ROOT};
use super::{check_name, how_to_create, snapshots};
use anyhow::Context as _;
use rustix::fs::{FlockOperation, flock};
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use trireme_config::aliases;
use trireme_host::files;

/// The exclusive lock on a profile. Dropping it releases the lock.
pub struct Guard(#[expect(dead_code, reason = "holds the lock while open")] File);

/// Locks the profile, and waits if another command holds the lock.
/// Completes an interrupted restore of a snapshot.
///
/// # Errors
/// When the name is invalid, or the lock file can't be created or locked.
pub fn lock(name: &str) -> anyhow::Result<Guard> {
    check_name(name)?;
    files::private_directory(Path::new(RUN_ROOT))?;
    let guard = lock_in(Path::new(RUN_ROOT), name)?;
    snapshots(name).finish_restore()?;
    Ok(guard)
}

/// Like [`lock`], but creates no lock file for a cluster that doesn't exist. Such a file could never be removed safely.
pub fn lock_existing(name: &str) -> anyhow::Result<Guard> {
    lock_if_present(name)?.with_context(|| format!("no cluster `{name}`: {}", how_to_create(name)))
}

/// Like [`lock_existing`], but an absent cluster is no error.
pub fn lock_if_present(name: &str) -> anyhow::Result<Option<Guard>> {
    check_name(name)?;
    let may_exist = directories::directory(name).try_exists().unwrap_or(true);
    may_exist.then(|| lock(name)).transpose()
}

/// Takes the lock of a profile, whose file is in `directory`.
pub(crate) fn lock_in(directory: &Path, name: &str) -> anyhow::Result<Guard> {
    lock_file(
        &directory.join(format!("{name}.lock")),
        &format!("changing profile `{name}`"),
    )
}

pub(super) fn lock_file(path: &Path, purpose: &str) -> anyhow::Result<Guard> {
    let file = File::options().create(true).append(true).open(path);
    let file = file.with_context(|| format!("failed to open {}", path.display()))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        let holder = std::fs::read_to_string(path).unwrap_or_default();
        let holder = holder.lines().next().unwrap_or("another trireme command");
        eprintln!("waiting for {holder}: {purpose}");
        flock(&file, FlockOperation::LockExclusive)
            .with_context(|| format!("failed to lock {}", path.display()))?;
    }
    let holder = format!(
        "`trireme {}` (pid {})",
        command(std::env::args_os().collect()),
        std::process::id()
    );
    // A full disk must not prevent `trireme delete`.
    let _only_for_messages = std::fs::write(path, holder);
    Ok(Guard(file))
}

/// Returns the subcommand of a command line. Arguments are left out, because they may be secret.
fn command(words: Vec<OsString>) -> String {
    let words = aliases::resolve(words);
    let words = words[aliases::command_index(&words)..].iter();
    let words: Vec<&str> = words.map_while(|word| word.to_str()).collect();
    let groups = ["chaos", "fault", "image", "node", "profile", "snapshot", "store"];
    let depth = 1 + usize::from(words.first().is_some_and(|word| groups.contains(word)));
    let names = words.into_iter().take(depth);
    names
        .take_while(|word| !word.starts_with('-'))
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_holder_is_named_without_its_arguments() {
        let named = |line: &str| super::command(line.split(' ').map(Into::into).collect());
        assert_eq!(named("trireme -p a pause"), "profile pause");
        assert_eq!(named("trireme up secret"), "up");
        assert_eq!(named("trireme fault heal secret"), "fault heal");
        assert_eq!(named("trireme node --token=secret add"), "node");
    }
}
