//! `cargo xtask addons`: downloads the add-ons' programs, and runs `chaos-tests/system/tests/addons.rs` with them.

use crate::{conda, rocksdb, setup, shell};
use anyhow::Context as _;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Debian has no Traefik or CoreDNS, and its Prometheus can't discover the targets of a cluster.
/// These versions are independent of those that the add-ons pin.
const FROM_CONDA_FORGE: [&str; 3] = ["traefik=3.7.1", "prometheus=2.34.0", "coredns=1.8.4"];
/// syslog-ng and its libraries. They are unpacked, not installed, because that would replace the
/// machine's logger.
const FROM_DEBIAN: [&str; 7] = [
    "syslog-ng-core",
    "libglib2.0-0",
    "libivykis0",
    "libjson-c5",
    "libnet1",
    "libpcre3",
    "libwrap0",
];

/// Tests `binary`, or else a debug build.
///
/// # Errors
/// When a download or the test fails.
pub fn run(root: &Path, binary: Option<&Path>) -> anyhow::Result<()> {
    setup::run(true)?;
    rocksdb::ensure(root)?;
    let programs = shell::cache()?
        .join("addons")
        .join(FROM_CONDA_FORGE.join("_").replace('=', "-"));
    download(&programs)?;
    let mut test = shell::cargo(root);
    test.args(["test", "--locked", "--workspace", "--test", "addons"])
        .args(["--features", "system-tests/addon-programs", "--", "--nocapture"])
        .env("TRIREME_ADDON_PROGRAMS", programs);
    if let Some(binary) = binary {
        let binary =
            fs::canonicalize(binary).with_context(|| format!("failed to find {}", binary.display()))?;
        test.env("TRIREME_BINARY", binary);
    } else {
        shell::run(shell::cargo(root).args([
            "build",
            "--locked",
            "--workspace",
            "--bin",
            "trireme",
            "--examples",
        ]))?;
    }
    shell::run(&mut test)
}

/// Fills `conda/` and `deb/` in the directory, unless an earlier run has done so.
fn download(directory: &Path) -> anyhow::Result<()> {
    let done = directory.join("complete");
    if done.exists() {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    conda::install(&directory.join("conda"), &FROM_CONDA_FORGE)?;
    shell::run(
        Command::new("apt-get")
            .arg("download")
            .args(FROM_DEBIAN)
            .current_dir(directory),
    )?;
    for entry in fs::read_dir(directory)? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == "deb") {
            shell::run(
                Command::new("dpkg-deb")
                    .arg("--extract")
                    .arg(file)
                    .arg(directory.join("deb")),
            )?;
        }
    }
    Ok(fs::write(done, "")?)
}
