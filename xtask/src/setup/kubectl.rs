//! Provides a kubectl that is recent enough. Debian 12 has 1.20 and Ubuntu has none, so this unpacks the
//! program of Debian 13, which needs only glibc 2.34.

use crate::platform::Platform;
use crate::privilege::Privilege;
use crate::shell;
use anyhow::{Context as _, bail, ensure};
use std::path::Path;
use std::process::Command;

/// The oldest minor version that knows the commands of the manual and the tests.
const OLDEST: u32 = 32;
const PACKAGE: &str = "pool/main/k/kubernetes/kubectl_1.32.3+ds-2";
/// The archive drops a version once it has a later one. The snapshot keeps it, but is slow.
const ARCHIVES: [&str; 2] = [
    "http://deb.debian.org/debian",
    "http://snapshot.debian.org/archive/debian/20250901T000000Z",
];
/// It downloads with apt's settings, such as a proxy, and verifies the checksum.
const APT_HELPER: &str = "/usr/lib/apt/apt-helper";
const INSTALLED: &str = "/usr/local/bin/kubectl";

/// No file is replaced. If the user has chosen an old kubectl, only the tests get the new one.
pub fn ensure() -> anyhow::Result<()> {
    let is_on_path = || shell::find("kubectl").is_some_and(|kubectl| is_recent(&kubectl));
    if is_on_path() {
        return Ok(());
    }
    let own = shell::own_programs()?.join("kubectl");
    if !is_recent(&own) {
        download(&own).with_context(|| {
            format!(
                "failed to get kubectl; install 1.{OLDEST} or later: https://kubernetes.io/docs/tasks/tools/"
            )
        })?;
    }
    let has_no_own = shell::find("kubectl").is_none()
        || super::status("kubernetes-client").as_deref() == Some("installed");
    if has_no_own && Path::new(INSTALLED).symlink_metadata().is_err() {
        Privilege::find()?.install(&own, INSTALLED)?;
    }
    if is_on_path() {
        return Ok(disk::remove_tree(&shell::own_programs()?)?);
    }
    eprintln!(
        "warning: your PATH doesn't lead to kubectl 1.{OLDEST} or later; use {}, as the tests do",
        own.display()
    );
    Ok(())
}

fn download(destination: &Path) -> anyhow::Result<()> {
    let architecture = Platform::native()?.debian;
    let checksum = match architecture {
        "amd64" => "SHA256:9825aaf4c14913027aae04af8688e580459f781c829bd5de00cc4dc2cc5a867f",
        "arm64" => "SHA256:b85800b5e2d2ecc958e2b9dfa7d4ce13b14e1175242de1f71acb4fa4b0b63212",
        _ => bail!("no package is known for {architecture}"),
    };
    ensure!(Path::new(APT_HELPER).exists(), "this machine has no apt");
    let stage = destination.with_extension("download");
    disk::remove_tree(&stage)?;
    std::fs::create_dir_all(&stage).with_context(|| format!("failed to create {}", stage.display()))?;
    let package = stage.join("kubectl.deb");
    let fetch = |archive: &str| {
        let url = format!("{archive}/{PACKAGE}_{architecture}.deb");
        shell::run(
            Command::new(APT_HELPER)
                .args(["download-file", &url])
                .arg(&package)
                .arg(checksum),
        )
    };
    fetch(ARCHIVES[0]).or_else(|_| fetch(ARCHIVES[1]))?;
    shell::run(Command::new("dpkg-deb").arg("--extract").args([&package, &stage]))?;
    let program = stage.join("usr/bin/kubectl");
    ensure!(
        is_recent(&program),
        "{} doesn't run on this machine",
        program.display()
    );
    std::fs::rename(program, destination)?;
    Ok(disk::remove_tree(&stage)?)
}

fn is_recent(kubectl: &Path) -> bool {
    // Google's kubectl asks the context's server even with `--client`. This context has none.
    let arguments = ["version", "--client", "--context=trireme:none"];
    shell::quiet_output(Command::new(kubectl).args(arguments)).is_ok_and(|text| names_recent_version(&text))
}

fn names_recent_version(text: &str) -> bool {
    let minor = || text.split_once("v1.")?.1.split('.').next()?.parse::<u32>().ok();
    minor().is_some_and(|minor| minor >= OLDEST)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_kubectl_of_debian_12_is_too_old() {
        for (text, is_recent) in [
            (
                r#"Client Version: version.Info{Major:"1", Minor:"20", GitVersion:"v1.20.2"}"#,
                false,
            ),
            ("Client Version: v1.31.9\nKustomize Version: v5.4.2", false),
            (
                "Client Version: v1.32.4-dispatcher\nKustomize Version: v5.5.0",
                true,
            ),
            ("", false),
        ] {
            assert_eq!(super::names_recent_version(text), is_recent, "{text}");
        }
    }
}
