//! Runs the tests that need root or foreign programs. They are built as the user, and run in `sandbox.sh`.

use crate::package::bundle;
use crate::privilege::Privilege;
use crate::tiers::Suite;
use crate::{setup, shell, tools};
use anyhow::{Context as _, bail, ensure};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SANDBOX: &str = "xtask/src/test/sandbox.sh";
/// The variables that tests get from the user. They appear on sudo's command line, which is logged.
const INHERITED: [&str; 3] = ["CI", "TERM", "NO_COLOR"];
const INHERITED_PREFIXES: [&str; 3] = ["TRIREME_", "NEXTEST_", "RUST_"];
const SECRET_WORDS: [&str; 4] = ["TOKEN", "PASS", "SECRET", "KEY"];
/// The sandbox keeps the data of clusters below this directory.
const CLUSTERS: &str = "/var/tmp";
/// The disk space that the clusters of the tests take at one time.
const CLUSTERS_MIB: u64 = 2048;
/// The default eviction threshold of a node.
const EVICTION_PERCENT: u64 = 5;

/// The environment of the tests.
pub struct Sandbox {
    privilege: Privilege,
    variables: Vec<(OsString, OsString)>,
}

impl Sandbox {
    /// Fetches what all suites need, and checks that this machine can run them. It builds none of our code.
    ///
    /// # Errors
    /// When a tool, disk space or a privilege is missing.
    pub fn prepare(root: &Path) -> anyhow::Result<Self> {
        let privilege = Privilege::find()?;
        require_disk_space()?;
        setup::system_tests()?;
        // Tests of other users can't reach the cache.
        bundle::install(privilege)?;
        // This is the order in which the `trireme` binary puts them. The agent's own tests run without it.
        let bundled = Path::new(bundle::INSTALLED);
        let tools = tools::search_path(&[tools::KUBECTL, tools::NODE, tools::NEXTEST])?;
        let path = [
            bundled.join("containerd").into(),
            tools,
            bundled.join("bin").into(),
        ];
        let variables = std::env::vars_os()
            .filter(|(name, _)| is_inherited(&name.to_string_lossy()))
            .collect();
        let sandbox = Self { privilege, variables }
            .with("TRIREME_PYTHON_CLIENT", tools::PYTHON_CLIENT.directory()?)
            .with("TRIREME_JAVASCRIPT_CLIENT", tools::JAVASCRIPT_CLIENT.directory()?)
            .with("PATH", path.join(OsStr::new(":")));
        shell::quiet_output(sandbox.command(root)?.arg("true"))
            .context("failed to create the namespaces of the tests")?;
        Ok(sandbox)
    }

    pub fn with(mut self, variable: &str, value: impl Into<OsString>) -> Self {
        self.variables.push((variable.into(), value.into()));
        self
    }

    /// Builds and runs suites with a profile of nextest, and with further arguments such as names.
    ///
    /// # Errors
    /// When a test fails, or none is selected.
    pub fn run(
        &self,
        root: &Path,
        suites: &[Suite],
        profile: &str,
        arguments: &[&str],
    ) -> anyhow::Result<()> {
        super::build(root)?;
        require_disk_space()?;
        // The user can remove root's report only from a directory of their own.
        let reports = root.join("target/nextest").join(profile);
        fs::create_dir_all(&reports)?;
        let mut nextest = self.command(root)?;
        // Otherwise, an edit during the run would make the tests refuse the binary as stale.
        nextest.args(["env", "TRIREME_JUST_BUILT=1"]);
        nextest.args(["cargo-nextest", "nextest", "run", "--profile", profile]);
        // With these two files, nextest doesn't run cargo.
        let mut packages = shell::cargo(root);
        packages.args([
            "metadata",
            "--format-version=1",
            "--locked",
            "--filter-platform=host-tuple",
        ]);
        let mut programs = super::nextest(root, "list")?;
        programs.args(["--list-type=binaries-only", "--message-format=json"]);
        for (name, mut command) in [("cargo-metadata", packages), ("binaries-metadata", programs)] {
            let file = reports.join(name);
            fs::write(&file, shell::output(&mut command)?)?;
            nextest.arg(format!("--{name}")).arg(file);
        }
        // The kernel would write the build's gigabytes back during the first tests, and their stores'
        // syncs would wait for that.
        shell::run(Command::new("sync").args(["--file-system", CLUSTERS]))?;
        super::run_suites(root, nextest.args(arguments), suites)
    }

    fn command(&self, root: &Path) -> anyhow::Result<Command> {
        let mut command = self.privilege.command("env");
        command.current_dir(root).arg("--ignore-environment");
        let mut visible = vec![root.to_owned(), shell::target_dir(root)?, shell::cache()?];
        for (name, value) in &self.variables {
            command.arg([name.as_os_str(), value].join("=".as_ref()));
            let file = Some(Path::new(value)).filter(|path| path.is_file());
            visible.extend(file.and_then(Path::parent).map(PathBuf::from));
        }
        command.args(["sh", SANDBOX]).arg(std::env::join_paths(visible)?);
        Ok(command)
    }
}

fn is_inherited(name: &str) -> bool {
    let has_prefix = INHERITED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    INHERITED.contains(&name) || has_prefix && !SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Runs the tests of the system tier that take real time.
pub fn real_time(root: &Path) -> anyhow::Result<()> {
    in_parallel(root)?.run(root, &[Suite::RealTime], "default", &[])
}

pub fn operations(root: &Path) -> anyhow::Result<()> {
    setup::applications()?;
    in_parallel(root)?.run(root, &[Suite::Operations], "operations", &[])
}

/// Runs the real-time tests of `verify`, or those of them whose names contain one of `names`.
pub fn named(root: &Path, names: &[&str]) -> anyhow::Result<()> {
    setup::applications()?;
    in_parallel(root)?.run(root, &[Suite::RealTime, Suite::Operations], "default", names)
}

fn in_parallel(root: &Path) -> anyhow::Result<Sandbox> {
    Ok(Sandbox::prepare(root)?.with("NEXTEST_TEST_THREADS", super::threads()?.to_string()))
}

pub fn long(root: &Path, names: &[&str]) -> anyhow::Result<()> {
    setup::applications()?;
    Sandbox::prepare(root)?.run(root, &[Suite::Long], "long", names)
}

pub fn verdicts(root: &Path, names: &[&str]) -> anyhow::Result<()> {
    Sandbox::prepare(root)?
        .with(
            "TRIREME_PATRONI_ROOT",
            tools::PATRONI.directory()?.join("root.tar"),
        )
        .run(root, &[Suite::Verdicts], "verdicts", names)
}

pub fn bucket(root: &Path) -> anyhow::Result<()> {
    Sandbox::prepare(root)?
        .with("TRIREME_S3_SERVER", tools::s3_server()?)
        .run(root, &[Suite::Bucket], "long", &[])
}

/// Tests the add-ons of `binary`, or else of a debug build.
pub fn addons(root: &Path, binary: Option<&str>) -> anyhow::Result<()> {
    let mut sandbox = Sandbox::prepare(root)?.with("TRIREME_ADDON_PROGRAMS", tools::ADDONS.directory()?);
    if let Some(binary) = binary {
        let binary = fs::canonicalize(binary).with_context(|| format!("failed to find {binary}"))?;
        sandbox = sandbox.with("TRIREME_BINARY", binary);
    }
    sandbox.run(root, &[Suite::Addons], "long", &[])
}

/// Fails if the nodes of the end-to-end tests would be under disk pressure.
/// Each test would wait for its time limit.
fn require_disk_space() -> anyhow::Result<()> {
    let printed = shell::quiet_output(Command::new("df").args(["--output=avail,size", "-BM", CLUSTERS]))?;
    let mut numbers = printed
        .split_whitespace()
        .filter_map(|word| word.strip_suffix('M')?.parse::<u64>().ok());
    let (Some(free), Some(size)) = (numbers.next(), numbers.next()) else {
        bail!("failed to read the output of df: {printed}");
    };
    let needed = size * EVICTION_PERCENT / 100 + CLUSTERS_MIB;
    ensure!(
        free >= needed,
        "the tests need {needed} MiB free in {CLUSTERS}, but {free} MiB are: a node runs no pods on a disk with less than \
         {EVICTION_PERCENT}% free. `debug/incremental` in cargo's target directory can be deleted"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_secret_reaches_the_command_line_of_sudo() {
        let names = ["CI", "TRIREME_SEEDS", "CI_JOB_JWT", "TRIREME_TOKEN"];
        assert_eq!(names.map(super::is_inherited), [true, true, false, false]);
    }
}
