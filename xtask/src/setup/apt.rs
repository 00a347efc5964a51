//! Installs packages with `apt.sh`, which cleans up also after Ctrl-C.

use crate::privilege::Privilege;
use anyhow::{Context as _, ensure};
use std::path::Path;
use std::process::Command;

const POLICY: &str = "/usr/sbin/policy-rc.d";
/// The packages that would start a service, each with the name of its systemd unit.
const SERVICES: &[(&str, &str)] = &[
    ("containerd", "containerd"),
    ("docker-registry", "docker-registry"),
    ("etcd-server", "etcd"),
    ("postgresql", "postgresql"),
];

pub fn install(packages: &[&str]) -> anyhow::Result<()> {
    let mut script = command(Privilege::find()?, Path::new(POLICY), packages);
    let status = script.status().context("failed to start sh")?;
    ensure!(
        status.success(),
        "apt-get failed; if it has to remove a package for these, install them yourself"
    );
    Ok(())
}

fn command(privilege: Privilege, policy: &Path, packages: &[&str]) -> Command {
    let services = SERVICES.iter().filter(|(package, _)| packages.contains(package));
    let services: Vec<_> = services.map(|(_, service)| *service).collect();
    let mut script = privilege.command("sh");
    script.args(["-c", include_str!("apt.sh"), "apt.sh"]);
    script.arg(policy).arg(services.join(" ")).args(packages);
    script
}

#[cfg(test)]
mod tests {
    use super::{Command, Path, Privilege, command};
    use std::fs;

    /// Installs etcd with stand-ins, and returns their calls. That for apt-get ends with `last`.
    fn install(directory: &Path, last: &str) -> String {
        let stand_ins = format!(
            r#"printf '#!/bin/sh\necho systemctl $*\n' > systemctl
            printf '#!/bin/sh\nsh policy\necho policy $? for $*\n{last}\n' > apt-get
            chmod +x systemctl apt-get"#
        );
        let written = Command::new("sh")
            .args(["-ec", &stand_ins])
            .current_dir(directory)
            .status();
        assert!(written.unwrap().success());
        for tool in ["sh", "cat", "chmod", "mv", "rm"] {
            if !directory.join(tool).exists() {
                std::os::unix::fs::symlink(crate::shell::find(tool).unwrap(), directory.join(tool)).unwrap();
            }
        }
        let mut script = command(Privilege::Root, &directory.join("policy"), &["etcd-server"]);
        script.current_dir(directory).env("PATH", directory);
        String::from_utf8(script.output().unwrap().stdout).unwrap()
    }

    #[test]
    fn no_service_starts_and_nothing_stays_however_apt_ends() {
        for last in ["true", "false", "kill -TERM $PPID"] {
            let directory = tempfile::tempdir().unwrap();
            let calls = install(directory.path(), last);
            assert!(
                calls.starts_with("policy 101 for install --yes --no-remove "),
                "{calls}"
            );
            assert!(calls.ends_with("systemctl disable --quiet etcd\n"), "{calls}");
            assert!(!directory.path().join("policy").exists(), "{last}");
        }
    }

    #[test]
    fn the_policy_of_a_killed_run_refuses_nothing_and_the_next_run_removes_it() {
        let directory = tempfile::tempdir().unwrap();
        let policy = directory.path().join("policy");
        install(directory.path(), "kill -KILL $PPID");
        assert!(Command::new(&policy).status().unwrap().success());
        assert!(install(directory.path(), "true").starts_with("policy 101"));
        assert!(!policy.exists());
    }

    #[test]
    fn a_policy_that_may_be_the_administrators_stays() {
        let directory = tempfile::tempdir().unwrap();
        let policy = directory.path().join("policy");
        for text in ["#!/bin/sh\nexit 101\n", "#!/bin/sh\n# Mine.\nexit 101\n"] {
            fs::write(&policy, text).unwrap();
            install(directory.path(), "true");
            assert_eq!(fs::read_to_string(&policy).unwrap(), text);
        }
    }
}
