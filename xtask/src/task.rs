//! The command line of `cargo xtask`.

use crate::{fuzz, package, vm};
use clap::{Args, Parser};
use std::path::PathBuf;

/// Builds, tests and packages Trireme. Tasks that start clusters need root or sudo.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
pub enum Task {
    /// Install missing packages, build and install the binary, and run `trireme up`
    Up {
        /// Install the optimised build, which packages have; it takes several times as long to build
        #[arg(long)]
        release: bool,
        /// Arguments of `trireme up`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Install the Debian packages that building, running and testing need
    Setup,
    /// Build the optimised RocksDB library once, for `cargo install` and `cargo build --release`
    Rocksdb,
    /// Run the tiers `portable`, `lints`, `system` and `extended`
    Verify {
        /// Only these tiers or steps
        #[arg(value_name = "STEP")]
        only: Vec<String>,
        /// Run one step without its preparations; `verify` starts itself this way
        #[arg(long, hide = true, conflicts_with = "only")]
        step: Option<String>,
    },
    /// Check the crates against the RustSec database; needs the network
    Advisories,
    /// Build the manual's site in target/manual/site, and check its links; needs micromamba
    Manual,
    /// Check .github/workflows with actionlint; needs micromamba
    Workflows,
    /// Run the portable tests, which need only a compiler
    Test(Tests),
    /// Inject every known bug into the simulations, which must find it
    Prove,
    /// Send boundary values for every field and parameter to the optimised binary
    Sweep {
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Measure a cluster with simulated nodes under churn and faults
    Scale(PassedOn),
    /// Flood a small server from one namespace
    Floods(PassedOn),
    /// Fuzz the parsers
    Fuzz(fuzz::Options),
    /// Test the package on Debian machines under QEMU
    Vm(vm::Options),
    /// Run the four add-ons from images of their real programs; needs micromamba
    Addons {
        /// The binary to test [default: the quick build]
        #[arg(long, value_name = "FILE")]
        binary: Option<String>,
    },
    /// Check that chaos tests fail what is broken on purpose, and pass its repaired twin
    Verdicts {
        /// Parts of the tests' names
        #[arg(value_name = "TEST")]
        names: Vec<String>,
    },
    /// Destroy a cluster, and restore it from a real S3 server
    Bucket,
    /// Compare the API's responses with kube-apiserver's
    Apidiff(PassedOn),
    /// Compare the node agent with a kubelet
    Nodediff(PassedOn),
    /// Compare applications' outages with those on Kubernetes
    Matrix(PassedOn),
    /// Run upstream's end-to-end tests
    E2e(PassedOn),
    /// Format the code and apply the suggestions of lints
    Fix,
    /// Measure this clone's cluster, also with --release, or run a benchmark that --help lists
    Bench(PassedOn),
    /// Generate the tables of the README and the manual from docs/results
    Tables,
    /// Build a Debian package, an rpm, an archive with an installer, a bill of materials and a container image
    Package(package::Options),
    /// Make all files of a release in target/dist/VERSION, and publish nothing; see RELEASING.md
    Release { version: String },
    /// Make only the container image
    Image {
        #[arg(long, value_name = "FILE")]
        binary: PathBuf,
        /// Also test a cluster in it, with this engine
        #[arg(long, value_name = "ENGINE", value_parser = ["docker", "podman"])]
        check: Option<String>,
    },
    /// Write the protocols' files from upstream's source
    GenProto(PassedOn),
    /// Write the schemas' tables from upstream's source and server
    GenKubeschema(PassedOn),
    /// Write the constraints of the OpenAPI documents from upstream's server
    GenOpenapi(PassedOn),
    /// Write the OpenAPI definitions of built-in types from the crate k8s-openapi
    GenDefinitions(PassedOn),
}

#[derive(Debug, Args)]
pub struct Tests {
    /// Instead, run the unit tests of all crates
    #[arg(long, group = "suite", conflicts_with = "names")]
    pub quick: bool,
    /// Instead, run the tests that need root or foreign programs, in namespaces of their own
    #[arg(long, group = "suite")]
    pub system: bool,
    /// Like --system, for the tests that are too long for `verify`
    #[arg(long, group = "suite")]
    pub long: bool,
    /// Parts of the tests' names
    #[arg(value_name = "TEST")]
    pub names: Vec<String>,
}

/// The arguments of a task that is a program of its own, which also answers `--help`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct PassedOn {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub arguments: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::Task;
    use clap::{CommandFactory as _, Parser as _};
    use std::assert_matches;

    #[test]
    fn other_programs_get_their_arguments_unchanged() {
        Task::command().debug_assert();
        assert_matches!(
            Task::parse_from(["xtask", "up", "--release", "--nodes", "2", "-p", "a"]),
            Task::Up { release: true, arguments } if arguments == ["--nodes", "2", "-p", "a"]
        );
        assert_matches!(
            Task::parse_from(["xtask", "bench", "--help"]),
            Task::Bench(passed) if passed.arguments == ["--help"]
        );
    }
}
