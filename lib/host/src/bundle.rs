//! The programs that every installation brings, in `lib/trireme` beside the binary's `bin`.
//!
//! They are added to `PATH`, so that containerd and the CNI plugins find them too. containerd and runc come before
//! the machine's own programs, which often lack security fixes. The network tools come after the machine's, which
//! fit its firewall.

use anyhow::Context as _;
use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Where installations put the binary by default.
const INSTALLED: [&str; 2] = ["/usr/local/bin/trireme", "/usr/bin/trireme"];
/// The `PATH` of sudo, cron or an ordinary user lacks some of these.
const SYSTEM_DIRECTORIES: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];

/// Adds the bundled programs to this process's `PATH`, unless it has them or there are none.
///
/// # Errors
/// When the process has started a thread already.
pub fn add_to_path() -> anyhow::Result<()> {
    let Ok(program) = std::env::current_exe() else {
        return Ok(());
    };
    let path = std::env::var_os("PATH");
    // A downloaded binary that upgrades a local cluster must find the installation's programs too.
    let installed = || INSTALLED.into_iter().find_map(|path| beside(Path::new(path)));
    let bundle = beside(&program).or_else(installed);
    let directories = bundle.and_then(|bundle| search_path(&bundle, path.as_deref()));
    // A directory with a colon in its name can't be in `PATH`.
    let Some(Ok(path)) = directories.map(std::env::join_paths) else {
        return Ok(());
    };
    syscalls::environment::set("PATH", &path).context("failed to set PATH")
}

/// Returns the bundle of a program. Beside `/tmp/bin`, another user could have made it.
fn beside(program: &Path) -> Option<PathBuf> {
    let bin = program.parent().filter(|directory| directory.ends_with("bin"))?;
    let lib = bin.parent()?.join("lib");
    let bundle = lib.join("trireme");
    let owner = |path: &Path| path.symlink_metadata().ok().map(|file| file.uid());
    let trusted = [0, owner(bin)?];
    (trusted.contains(&owner(&lib)?) && trusted.contains(&owner(&bundle)?)).then_some(bundle)
}

/// Returns the directories of the new `PATH`, or `None` if `path` has the bundle in its place already.
fn search_path(bundle: &Path, path: Option<&OsStr>) -> Option<Vec<PathBuf>> {
    let given: Vec<_> = path.into_iter().flat_map(std::env::split_paths).collect();
    let (runtime, others) = (bundle.join("containerd"), bundle.join("bin"));
    if given.first() == Some(&runtime) && given.contains(&others) {
        return None;
    }
    let mut directories = vec![runtime];
    for directory in given.into_iter().chain(SYSTEM_DIRECTORIES.map(PathBuf::from)) {
        if !directory.starts_with(bundle) && !directories.contains(&directory) {
            directories.push(directory);
        }
    }
    directories.push(others);
    Some(directories)
}

#[cfg(test)]
mod tests {
    use super::{beside, search_path};
    use std::path::Path;

    #[test]
    fn only_the_runtime_comes_before_the_machines_programs() {
        let bundle = Path::new("/own");
        let directories =
            search_path(bundle, Some("/home/a:/usr/bin:/own/containerd:/own/bin".as_ref())).unwrap();
        let path = std::env::join_paths(directories).unwrap();
        assert_eq!(
            path,
            "/own/containerd:/home/a:/usr/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/bin:/own/bin"
        );
        assert_eq!(search_path(bundle, Some(path.as_os_str())), None);
        assert!(!search_path(bundle, None).unwrap().contains(&"".into()));
    }

    #[test]
    fn only_an_installed_program_has_a_bundle() {
        let prefix = tempfile::tempdir().unwrap();
        let at = |path: &str| prefix.path().join(path);
        for directory in ["bin", "debug", "lib"] {
            std::fs::create_dir(at(directory)).unwrap();
        }
        assert_eq!(beside(&at("bin/trireme")), None);
        std::fs::create_dir(at("lib/trireme")).unwrap();
        assert_eq!(beside(&at("bin/trireme")), Some(at("lib/trireme")));
        assert_eq!(beside(&at("debug/trireme")), None);
    }
}
