//! Launchers: scripts whose interpreter is an installed program. They stand in for it in a directory that
//! installers write to. An installer would write through a link, and a copy would miss the package's updates.

use std::path::Path;
use std::{fs, io};

/// The last line of a launcher, by which the agent knows it as its own.
const MARK: &str = "\n# Trireme's agent generates this file.\n";
const MAX_LAUNCHER_BYTES: u64 = 512;

/// Writes a launcher, unless `path` is another file.
pub(crate) fn write_launcher(path: &Path, installed: &Path) -> io::Result<()> {
    let text = format!("#!{}{MARK}", installed.display());
    let is_absent = path
        .symlink_metadata()
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    if is_absent || (path != installed && launcher_in(path).is_some_and(|old| old != text)) {
        disk::write(path, text.as_bytes(), 0o755)?;
    }
    Ok(())
}

/// Returns the content of a file if it is a launcher.
pub(crate) fn launcher_in(path: &Path) -> Option<String> {
    let file = path.symlink_metadata().ok();
    file.filter(|file| file.is_file() && file.len() <= MAX_LAUNCHER_BYTES)?;
    fs::read_to_string(path).ok().filter(|text| text.ends_with(MARK))
}
