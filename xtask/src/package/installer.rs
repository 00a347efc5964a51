//! `install.sh`, which installs the archive.

use super::{PACKAGING, Release};
use crate::shell;
use anyhow::Context as _;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Writes the script that installs this archive.
/// The script contains the archive's checksum and rejects any other file.
pub fn make(release: &Release, root: &Path, archive: &str) -> anyhow::Result<String> {
    let sum = shell::output(Command::new("sha256sum").arg(release.directory.join(archive)))?;
    let sum = sum.split_whitespace().next().context("sha256sum prints a sum")?;
    let template = fs::read_to_string(root.join(PACKAGING).join("install.sh"))?;
    let script = fill(
        &template,
        &[
            ("VERSION", &release.version),
            ("MACHINE", release.platform.machine),
            ("FILE", archive),
            ("SHA256", sum),
        ],
    );
    // A release has the files of all architectures in one directory.
    let name = match release.platform.machine {
        "x86_64" => "install.sh".to_owned(),
        other => format!("install-{other}.sh"),
    };
    fs::write(release.directory.join(&name), script)?;
    Ok(name)
}

/// Replaces each `@NAME@` in the template with its value.
pub fn fill(template: &str, values: &[(&str, &str)]) -> String {
    values.iter().fold(template.to_owned(), |text, (name, value)| {
        text.replace(&format!("@{name}@"), value)
    })
}

#[cfg(test)]
mod tests {
    use super::{PACKAGING, fill};
    use crate::package::contents::write;
    use std::path::{Path, PathBuf};
    use std::process::{Command, Output};
    use tempfile::TempDir;

    /// The real install script, with an archive whose programs only print a version.
    struct Installer(TempDir);

    impl Installer {
        /// `machine` is the architecture that the archive is for.
        fn new(machine: &str) -> Self {
            let directory = tempfile::tempdir().expect("a folder");
            let path = directory.path();
            let run = |program: &str, arguments: &[&str]| {
                let output = Command::new(program).args(arguments).current_dir(path).output();
                let output = output.expect(program);
                assert!(output.status.success(), "{program}: {output:?}");
                String::from_utf8(output.stdout).expect("text")
            };
            for program in [
                "t/bin/trireme",
                "t/lib/trireme/bin/kubectl",
                "t/lib/trireme/containerd/runc",
            ] {
                write(&path.join(program), b"#!/bin/sh\necho trireme 1\n").expect("written");
                run("chmod", &["+x", program]);
            }
            run("tar", &["--create", "--gzip", "--file", "t.tar.gz", "t"]);
            let sum = run("sha256sum", &["t.tar.gz"]);
            let template = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo"))
                .join("..")
                .join(PACKAGING);
            let template = std::fs::read_to_string(template.join("install.sh")).expect("the script");
            let values = [
                ("VERSION", "1"),
                ("MACHINE", machine),
                ("FILE", "t.tar.gz"),
                ("SHA256", sum.split(' ').next().expect("a sum")),
            ];
            std::fs::write(path.join("install.sh"), fill(&template, &values)).expect("written");
            Self(directory)
        }

        fn prefix(&self) -> PathBuf {
            self.0.path().join("new/prefix")
        }

        fn run(&self, change: impl FnOnce(&mut Command)) -> Output {
            let mut script = Command::new("/bin/sh");
            script.arg(self.0.path().join("install.sh"));
            script.env("PREFIX", self.prefix());
            change(&mut script);
            script.output().expect("sh")
        }

        /// Installs on a machine that has only basic programs and `others`.
        fn install_beside(&self, others: &[&str]) {
            let tools = tempfile::tempdir().expect("a folder");
            let real = "dirname uname gzip mktemp tar sha256sum mkdir cp rm ln".split(' ');
            let stand_ins = others.iter().map(|name| (*name, "true"));
            for (name, tool) in real.map(|tool| (tool, tool)).chain(stand_ins) {
                let found = crate::shell::find(tool).expect(tool);
                std::os::unix::fs::symlink(found, tools.path().join(name)).expect("linked");
            }
            let output = self.run(|script| {
                script.env("PATH", tools.path());
            });
            assert!(output.status.success(), "{output:?}");
        }

        /// Asserts that the script installs nothing, and fails with an error that contains `reason`.
        fn refuses(&self, reason: &str, change: impl FnOnce(&mut Command)) {
            let output = self.run(change);
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && said.contains(reason), "{output:?}");
            assert!(!self.prefix().join("bin/trireme").exists());
        }
    }

    #[test]
    fn the_installer_installs_the_archive_that_it_was_made_for() {
        let installer = Installer::new(std::env::consts::ARCH);
        let output = installer.run(|_| {});
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("trireme 1"));
        assert!(installer.prefix().join("bin/trireme").exists());
    }

    #[test]
    fn the_installer_adds_kubectl_only_where_there_is_none() {
        let installer = Installer::new(std::env::consts::ARCH);
        let kubectl = installer.prefix().join("bin/kubectl");
        installer.install_beside(&["kubectl"]);
        assert!(!kubectl.is_symlink());
        installer.install_beside(&[]);
        assert!(kubectl.is_symlink() && kubectl.is_file());
        std::fs::remove_file(&kubectl).expect("there");
        std::fs::write(&kubectl, "the user's").expect("written");
        installer.install_beside(&[]);
        assert!(!kubectl.is_symlink());
    }

    #[test]
    fn the_installer_refuses_another_archive() {
        let installer = Installer::new(std::env::consts::ARCH);
        let archive = installer.0.path().join("t.tar.gz");
        let mut bytes = std::fs::read(&archive).expect("there");
        *bytes.last_mut().expect("not empty") ^= 1;
        std::fs::write(&archive, bytes).expect("written");
        installer.refuses("checksum", |_| {});
        std::fs::remove_file(&archive).expect("there");
        installer.refuses("has no t.tar.gz", |_| {});
    }

    #[test]
    fn the_installer_names_what_keeps_it_from_installing() {
        let installer = Installer::new(std::env::consts::ARCH);
        installer.refuses("can't write to /proc/trireme", |script| {
            script.env("PREFIX", "/proc/trireme");
        });
        installer.refuses("isn't https", |script| {
            script.arg("http://127.0.0.1/");
        });
        let tools = installer.0.path().join("tools");
        std::fs::create_dir(&tools).expect("made");
        for tool in ["dirname", "uname", "gzip", "mktemp", "tar"] {
            let found = crate::shell::find(tool).expect(tool);
            std::os::unix::fs::symlink(found, tools.join(tool)).expect("linked");
        }
        installer.refuses("sha256sum is not installed", |script| {
            script.env("PATH", &tools);
        });
        Installer::new("s390x").refuses("is for s390x", |_| {});
    }
}
