//! The Debian package, which `dpkg-deb` builds.
//!
//! cargo-deb 3.8 would replace little more than the control file, since the archive needs the same staged
//! files.

use super::contents::{self, readable_by_all, write};
use super::linkage::GLIBC;
use super::{DEPENDS, PACKAGING, RECOMMENDS, Release, bundle};
use crate::shell;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

const DESCRIPTION: &str = "highly available Kubernetes in one program
 Control plane, node agent and replicated store of a Kubernetes cluster.
 `trireme up` starts a cluster on this machine, `trireme init` and
 `trireme join` make one of several machines.";
/// The maintainer scripts of the Debian package and the rpm. They are in the directory `PACKAGING`.
pub const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Writes the package, and returns its name.
pub fn make(release: &Release, root: &Path, bill: &str) -> anyhow::Result<String> {
    let stage = release.directory.join("debian");
    contents::stage(release, root, bill, &stage.join("usr"), "/usr")?;
    bundle::stage(release.platform, &stage.join("usr"))?;
    let size = kibibytes(&stage)?;
    let maintainer = maintainer(|variable| std::env::var(variable).ok());
    let control = format!(
        "Package: trireme\nVersion: {}\nArchitecture: {}\nMaintainer: {maintainer}\n\
         Installed-Size: {size}\nSection: admin\nPriority: optional\nDepends: libc6 (>= {GLIBC}), libgcc-s1, \
         {DEPENDS}\nRecommends: {RECOMMENDS}\nDescription: {DESCRIPTION}\n",
        release.version, release.platform.debian
    );
    write(&stage.join("DEBIAN/control"), control.as_bytes())?;
    for script in SCRIPTS {
        let file = stage.join("DEBIAN").join(script);
        write(&file, &fs::read(root.join(PACKAGING).join(script))?)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
    }
    readable_by_all(&stage)?;
    let name = format!("trireme_{}_{}.deb", release.version, release.platform.debian);
    let mut build = Command::new("dpkg-deb");
    build.args(["--root-owner-group", "-Zzstd", "-z9", "--build"]);
    build.arg(&stage).arg(release.directory.join(&name));
    shell::run(build.env("SOURCE_DATE_EPOCH", &release.time))?;
    disk::remove_tree(&stage)?;
    Ok(name)
}

/// Returns the package's maintainer, from the variables that Debian's own tools read.
fn maintainer(environment: impl Fn(&str) -> Option<String>) -> String {
    let get = |variable: &str| environment(variable).filter(|value| !value.is_empty());
    let name = get("DEBFULLNAME").unwrap_or_else(|| "Trireme maintainers".to_owned());
    match get("DEBEMAIL") {
        // The variable may have the name too.
        Some(address) if address.contains('<') => address,
        Some(address) => format!("{name} <{address}>"),
        None => name,
    }
}

/// Returns the installed size as dpkg counts it, independent of the file system: each file is rounded up to
/// whole KiB, and each directory counts as one.
fn kibibytes(directory: &Path) -> anyhow::Result<u64> {
    let mut sum = 1;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        sum += if entry.file_type()?.is_dir() {
            kibibytes(&entry.path())?
        } else {
            entry.metadata()?.len().div_ceil(1024)
        };
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::{kibibytes, maintainer, readable_by_all};
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    #[test]
    fn the_maintainer_has_an_address_only_if_the_builder_gives_one() {
        assert_eq!(maintainer(|_| None), "Trireme maintainers");
        assert_eq!(maintainer(|_| Some(String::new())), "Trireme maintainers");
        assert_eq!(maintainer(|name| Some(name.to_owned())), "DEBFULLNAME <DEBEMAIL>");
    }

    #[test]
    fn a_package_does_not_depend_on_the_builders_umask_or_file_system() {
        let directory = tempfile::tempdir().expect("a folder");
        let inside = directory.path().join("usr/bin");
        std::fs::create_dir_all(&inside).expect("made");
        let program = inside.join("program");
        let text = inside.join("text");
        for (file, mode) in [(&program, 0o700), (&text, 0o600)] {
            std::fs::write(file, [0; 1025]).expect("written");
            std::fs::set_permissions(file, std::fs::Permissions::from_mode(mode)).expect("changed");
        }
        readable_by_all(directory.path()).expect("changed");
        let mode = |path: &Path| std::fs::metadata(path).expect("there").permissions().mode() & 0o777;
        assert_eq!(
            (mode(&inside), mode(&program), mode(&text)),
            (0o755, 0o755, 0o644)
        );
        assert_eq!(kibibytes(directory.path()).expect("counted"), 3 + 2 + 2);
    }
}
