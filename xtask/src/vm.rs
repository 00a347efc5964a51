//! `cargo xtask vm`: tests the Debian package on stock Debian machines under QEMU, as a user with sudo.
//!
//! It builds the image and the package, and starts the tests in `chaos-tests/system/tests/machines/vm`.

mod image;
mod kubeadm;
mod libraries;

use crate::platform::Platform;
use crate::{package, setup, shell};
use anyhow::bail;
use image::Debian;
use std::path::{Path, PathBuf};

/// The full names of the tests. A scenario has the last part as its name.
const TESTS: [&str; 10] = [
    "vm::scenarios::readme",
    "vm::scenarios::operations",
    "vm::maintenance::maintenance",
    "vm::declared::declared",
    "vm::scenarios::bucket",
    "vm::kubeadm::kubeadm",
    "vm::scenarios::faults",
    "vm::scenarios::settings",
    "vm::scenarios::store",
    "vm::scenarios::upgrade",
];
/// `faults` sets the clock and drops the page cache, and `settings` needs the modules and the cgroup v2 of
/// Debian's kernel.
const NEED_A_KERNEL: [&str; 2] = ["faults", "settings"];

#[derive(Debug, clap::Args)]
pub struct Options {
    /// The program to pack [default: an optimised build]
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    binary: Option<PathBuf>,
    /// The program of the release from which the scenario `upgrade` starts
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    previous: Option<PathBuf>,
    /// Use system containers instead of virtual machines
    #[arg(long)]
    containers: bool,
    /// Use Debian 13 instead of 12
    #[arg(long)]
    debian_13: bool,
    /// Use the oldest supported kernel and libraries
    #[arg(long, conflicts_with_all = ["containers", "debian_13"])]
    minimums: bool,
    /// The scenarios [default: all that the kind of machine can run]
    #[arg(value_name = "SCENARIO", value_parser = TESTS.map(scenario))]
    scenarios: Vec<String>,
}

fn existing_file(path: &str) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(path)
}

/// Runs the scenarios.
///
/// # Errors
/// When the options don't fit a scenario, a machine can't be created, or a step fails.
pub fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let scenarios = options.scenarios()?;
    let debian = if options.minimums {
        Debian::Minimums
    } else if options.debian_13 {
        Debian::Trixie
    } else {
        Debian::default()
    };
    setup::virtual_machines(!options.containers)?;
    let image = image::Image::cached(debian)?;
    let platform = Platform::native()?;
    let binary = match options.binary.clone() {
        Some(binary) => binary,
        None => package::build(root, true, platform)?,
    };
    if debian == Debian::Minimums {
        shell::step("load the programs with the oldest libraries", || {
            libraries::check(&binary, platform)
        })?;
    }
    crate::rocksdb::ensure(root)?;
    let mut test = shell::cargo(root);
    test.args(["test", "--locked", "--workspace", "--test=machines"])
        .args([
            "--features=system-tests/vm",
            "--",
            "--nocapture",
            "--test-threads=1",
        ])
        .args(TESTS.iter().filter(|test| scenarios.contains(&scenario(test))))
        .env("TRIREME_VM_IMAGE", std::path::absolute(image.0)?)
        .env(
            "TRIREME_VM_PACKAGE",
            package::debian_only(root, binary, platform)?,
        )
        .env("TRIREME_VM_DIRECTORY", shell::target_dir(root)?.join("vm"))
        .envs(
            options
                .previous
                .as_ref()
                .map(|file| ("TRIREME_VM_PREVIOUS", file)),
        )
        .envs(options.containers.then_some(("TRIREME_VM_CONTAINERS", "1")));
    if scenarios.contains(&"bucket") {
        test.env("TRIREME_S3_SERVER", crate::tools::s3_server()?);
    }
    if scenarios.contains(&"kubeadm") {
        test.env("TRIREME_VM_KUBEADM", kubeadm::programs()?);
    }
    shell::run(&mut test)
}

fn scenario(test: &str) -> &str {
    test.rsplit_once("::").map_or(test, |(_, name)| name)
}

impl Options {
    /// Returns the named scenarios, or all that the kind of machine can run.
    fn scenarios(&self) -> anyhow::Result<Vec<&str>> {
        let can_run = |name: &&str| !(self.containers && NEED_A_KERNEL.contains(name));
        let mut scenarios: Vec<&str> = self.scenarios.iter().map(String::as_str).collect();
        if let Some(name) = scenarios.iter().find(|name| !can_run(name)) {
            bail!(
                "the scenario `{name}` needs a kernel and a clock of its own; run it without `--containers`"
            );
        }
        if scenarios.is_empty() {
            scenarios = TESTS.map(scenario).into_iter().filter(can_run).collect();
        }
        if scenarios.contains(&"upgrade") && self.previous.is_none() {
            bail!("the scenario `upgrade` needs `--previous FILE`, the program of the previous release");
        }
        Ok(scenarios)
    }
}

#[cfg(test)]
mod tests {
    use super::{Path, TESTS};
    use crate::Task;
    use clap::Parser as _;

    fn scenarios(arguments: &[&str]) -> anyhow::Result<String> {
        let Task::Vm(options) = Task::try_parse_from([&["xtask", "vm"], arguments].concat())? else {
            panic!("another task");
        };
        Ok(options.scenarios()?.join(" "))
    }

    /// A filter that matches no test would pass.
    #[test]
    fn each_scenario_is_a_test() {
        let package = std::env::var("CARGO_MANIFEST_DIR").expect("set by cargo");
        let tests = Path::new(&package).join("../chaos-tests/system/tests/machines");
        let files = std::fs::read_dir(tests.join("vm")).expect("a directory");
        let sources = files.map(|file| std::fs::read_to_string(file.expect("a file").path()).expect("text"));
        assert_eq!(
            sources.into_iter().collect::<String>().matches("#[test]").count(),
            TESTS.len()
        );
        for test in TESTS {
            let (module, name) = test.rsplit_once("::").expect("a path");
            let source = std::fs::read_to_string(tests.join(module.replace("::", "/") + ".rs")).expect(test);
            assert!(source.contains(&format!("#[test]\nfn {name}()")), "{test}");
        }
    }

    #[test]
    fn invalid_options_are_reported_before_anything_is_built() {
        for (arguments, reason) in [
            (&[][..], "needs `--previous FILE`"),
            (&["readme", "--binary"], "a value is required"),
            (&["readme", "--binary", "/no/such/file"], "/no/such/file"),
            (&["reedme"], "'reedme'"),
            (&["readme", "--minimums", "--containers"], "cannot be used with"),
            (&["faults", "--containers"], "`faults` needs a kernel"),
            (
                &["--containers", "readme", "settings"],
                "`settings` needs a kernel",
            ),
        ] {
            let error = scenarios(arguments).expect_err("invalid").to_string();
            assert!(error.contains(reason), "{error}");
        }
        assert_eq!(scenarios(&["readme"]).expect("valid"), "readme");
    }

    #[test]
    fn containers_run_by_default_what_they_can() {
        assert_eq!(
            scenarios(&["--containers", "--previous", "/"]).expect("valid"),
            "readme operations maintenance declared bucket kubeadm store upgrade"
        );
    }
}
