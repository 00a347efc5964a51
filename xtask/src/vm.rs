//! `cargo xtask vm`: tests the Debian package on stock Debian machines under QEMU, as a user with sudo.
//!
//! The machines have Debian's kernel, systemd, cgroup v2, AppArmor, DHCP and systemd-resolved. They share a
//! network namespace that has no route to the outside. Each scenario starts with new disks. With
//! `--containers`, the same image boots as system containers on the host's kernel.

mod bucket;
#[path = "../../chaos-tests/harness/src/debian/container.rs"]
mod container;
#[path = "../../chaos-tests/system/tests/machines/vm/declared.rs"]
mod declared;
#[path = "../../chaos-tests/system/tests/machines/vm/faults.rs"]
mod faults;
mod image;
#[path = "../../chaos-tests/system/tests/machines/vm/inventory.rs"]
mod inventory;
mod kind;
#[path = "../../chaos-tests/system/tests/machines/vm/kubeadm.rs"]
mod kubeadm;
#[path = "../../chaos-tests/harness/src/debian/guest.rs"]
mod machine;
#[path = "../../chaos-tests/system/tests/machines/vm/maintenance.rs"]
mod maintenance;
#[path = "../../chaos-tests/harness/src/debian/network.rs"]
mod network;
#[path = "../../chaos-tests/harness/src/pages.rs"]
mod pages;
#[path = "../../chaos-tests/system/tests/machines/vm/report.rs"]
mod report;
#[path = "../../chaos-tests/system/tests/machines/vm/scenarios.rs"]
mod scenarios;
#[path = "../../chaos-tests/system/tests/machines/vm/workload.rs"]
mod workload;
mod writer;

use crate::platform::Platform;
use crate::{package, setup};
use anyhow::{Context as _, bail};
use image::Debian;
use kind::Kind;
use report::Report;
use scenarios::{Inputs, SCENARIOS};
use std::path::{Path, PathBuf};

/// The command line.
#[derive(Debug, Default, PartialEq)]
struct Options<'a> {
    /// The program to pack, instead of a release build.
    binary: Option<PathBuf>,
    /// The program of the release from which the scenario `upgrade` starts.
    previous: Option<PathBuf>,
    kind: Kind,
    debian: Debian,
    scenarios: Vec<&'a str>,
}

/// Runs the named scenarios, or all that the kind of machine can run.
///
/// # Errors
/// On an invalid option, when a machine can't be created, or when a step fails.
pub fn run(root: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let options = parse(arguments)?;
    setup::virtual_machines(options.kind == Kind::Virtual)?;
    let image = image::Image::cached(options.debian)?;
    let platform = Platform::native()?;
    let binary = match options.binary {
        Some(binary) => binary,
        None => package::build(root, true, platform)?,
    };
    let inputs = Inputs {
        root: root.to_owned(),
        package: package::pack(root, binary, platform)?,
        previous: options.previous,
        kind: options.kind,
        image,
    };
    let mut report = Report::default();
    for (name, scenario) in SCENARIOS {
        if options.scenarios.contains(name) {
            report.scenario(name, |report| scenario(&inputs, report));
        }
    }
    report.finish()
}

fn parse<'a>(arguments: &[&'a str]) -> anyhow::Result<Options<'a>> {
    let known: Vec<&str> = SCENARIOS.iter().map(|(name, _)| *name).collect();
    let mut options = Options::default();
    let mut arguments = arguments.iter().copied();
    while let Some(argument) = arguments.next() {
        let mut file = || {
            let file = arguments
                .next()
                .with_context(|| format!("`{argument}` needs a file"))?;
            std::fs::canonicalize(file).with_context(|| format!("failed to find {file}"))
        };
        match argument {
            "--binary" => options.binary = Some(file()?),
            "--previous" => options.previous = Some(file()?),
            "--debian-13" => options.debian = Debian::Trixie,
            "--containers" => options.kind = Kind::Container,
            name if known.contains(&name) => options.scenarios.push(name),
            other => bail!(
                "unknown option or scenario `{other}`; options: --binary FILE, --previous FILE, --containers, --debian-13; scenarios: {}",
                known.join(" ")
            ),
        }
    }
    let kind = options.kind;
    if let Some(name) = options.scenarios.iter().find(|name| !kind.can_run(name)) {
        bail!("the scenario `{name}` needs a kernel and a clock of its own; run it without `--containers`");
    }
    if options.scenarios.is_empty() {
        options.scenarios = known.into_iter().filter(|name| kind.can_run(name)).collect();
    }
    if options.scenarios.contains(&"upgrade") && options.previous.is_none() {
        bail!("the scenario `upgrade` needs `--previous FILE`, the program of an earlier release");
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn invalid_options_are_reported_before_anything_is_built() {
        for (arguments, reason) in [
            (&[][..], "needs `--previous FILE`"),
            (&["readme", "--binary"], "needs a file"),
            (&["readme", "--binary", "/no/such/file"], "/no/such/file"),
            (&["reedme"], "`reedme`"),
            (&["faults", "--containers"], "`faults` needs a kernel"),
            (
                &["--containers", "readme", "settings"],
                "`settings` needs a kernel",
            ),
        ] {
            let error = parse(arguments).expect_err("invalid").to_string();
            assert!(error.contains(reason), "{error}");
        }
        assert_eq!(parse(&["readme"]).expect("valid").scenarios, ["readme"]);
    }

    #[test]
    fn containers_run_by_default_what_they_can() {
        let options = parse(&["--containers", "--previous", "/"]).expect("valid");
        assert_eq!(
            options.scenarios,
            [
                "readme",
                "operations",
                "maintenance",
                "declared",
                "bucket",
                "kubeadm",
                "store",
                "upgrade"
            ]
        );
    }
}
