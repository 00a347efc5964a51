//! Commands, flags and values that minikube's users expect.

use super::{Format, Selected, Shown};
use crate::profile::Size;
use clap::{Args, Subcommand, ValueEnum};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use trireme_machines::cli::Target;

/// Version of the Kubernetes API that this release implements.
pub const KUBERNETES: &str = "1.36";

/// The least memory of a node. A server keeps half of it for the control plane.
const MIN_MEBIBYTES: u32 = 512;
const MAX_CPUS: u32 = 1_000_000;

/// minikube's limits for a node.
#[derive(Debug, Args)]
pub struct Limits {
    /// Number of CPUs of each node of a new cluster, or `max` [default: all]
    #[arg(long, value_name = "N", value_parser = |text: &str| Limit::parse(text, cpus))]
    cpus: Option<Limit>,
    /// Memory of each node of a new cluster, such as 4096 (mebibytes), 4g or `max` [default: all]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| Limit::parse(text, mebibytes))]
    memory: Option<Limit>,
    #[arg(long, hide = true)]
    pub disk_size: Option<String>,
}

impl Limits {
    /// Returns the size of a cluster's nodes, and prints a warning for each flag that has no effect.
    /// `known` is the size in an existing cluster.
    pub fn size(&self, known: Option<Size>) -> Size {
        if self.disk_size.is_some() {
            eprintln!("--disk-size has no effect: nodes share this machine's disk");
        }
        Size {
            cpus: choose("--cpus", self.cpus, known.map(|size| Limit(size.cpus))),
            memory_mib: choose("--memory", self.memory, known.map(|size| Limit(size.memory_mib))),
        }
    }
}

/// A number of CPUs or mebibytes. `None` stands for all that this machine has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limit(Option<u32>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum LimitError {
    #[error("expected a whole number from 1 on, `max` or `no-limit`")]
    Cpus,
    #[error("expected a size from 512mb on, such as 4096 or 4g, `max` or `no-limit`")]
    Memory,
}

impl Limit {
    fn parse(text: &str, amount: fn(&str) -> Result<u32, LimitError>) -> Result<Self, LimitError> {
        match text {
            "max" | "no-limit" => Ok(Self(None)),
            _ => Ok(Self(Some(amount(text)?))),
        }
    }
}

/// As in minikube, an existing cluster keeps its limit, and still starts if another one is given.
fn choose(flag: &str, given: Option<Limit>, known: Option<Limit>) -> Option<u32> {
    if given.zip(known).is_some_and(|(given, known)| given != known) {
        eprintln!("{flag} has no effect: the size of nodes is chosen when their cluster is created");
    }
    known.or(given)?.0
}

fn cpus(text: &str) -> Result<u32, LimitError> {
    let count = text.parse().ok().filter(|count| (1..=MAX_CPUS).contains(count));
    count.ok_or(LimitError::Cpus)
}

/// As in minikube, all units are binary, and a number alone is in mebibytes.
fn mebibytes(text: &str) -> Result<u32, LimitError> {
    let parse = || {
        let text = text.to_ascii_lowercase();
        let number = text.trim_end_matches(char::is_alphabetic);
        let shift = match &text[number.len()..] {
            "b" => 0,
            "k" | "kb" | "ki" | "kib" => 10,
            "" | "m" | "mb" | "mi" | "mib" => 20,
            "g" | "gb" | "gi" | "gib" => 30,
            "t" | "tb" | "ti" | "tib" => 40,
            _ => return None,
        };
        let (whole, fraction) = number
            .trim_end()
            .split_once('.')
            .unwrap_or((number.trim_end(), ""));
        let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
        let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        u32::try_from(((u128::from(digits) << shift) / scale) >> 20).ok()
    };
    let size = parse().filter(|size| *size >= MIN_MEBIBYTES);
    size.ok_or(LimitError::Memory)
}

#[derive(Debug, Args)]
pub struct Ssh {
    #[command(flatten)]
    pub selected: Selected,
    /// Name of a node or a store machine; the cluster name prefix is optional [default: the first node]
    pub machine: Option<String>,
    /// The machine, as minikube names it; an argument is then a command line for the shell
    #[arg(short, long, value_name = "MACHINE")]
    pub node: Option<String>,
    /// Command to run instead of a shell
    #[arg(last = true)]
    pub command: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Ip {
    #[command(flatten)]
    pub shown: Shown,
    /// Name of the node [default: the first node]
    #[arg(short, long)]
    pub node: Option<String>,
}

#[derive(Debug, Args)]
pub struct CopyFile {
    #[command(flatten)]
    pub selected: Selected,
    /// A file of this machine, or NODE:/PATH
    pub source: String,
    /// NODE:/PATH; a path alone is on the first node, or on this machine if the source is on a node
    pub target: String,
    /// Replace a file that the node shares with this machine
    #[arg(long)]
    pub force: bool,
}

impl CopyFile {
    /// Returns the side that is on this machine: the source, unless that is `NODE:/PATH`.
    pub fn own_file(&self) -> Option<PathBuf> {
        let mut sides = [&self.source, &self.target].into_iter();
        sides.find(|side| !side.contains(":/")).map(PathBuf::from)
    }
}

#[derive(Debug, Args)]
pub struct Mount {
    #[command(flatten)]
    pub selected: Selected,
    /// A directory of this machine, and its absolute path on the nodes
    #[arg(value_name = "SOURCE:TARGET")]
    pub directories: String,
}

impl Mount {
    /// Returns the directory of this machine.
    pub fn source(&self) -> Option<PathBuf> {
        self.directories.rsplit_once(':').map(|(source, _)| source.into())
    }
}

#[derive(Debug, Args)]
pub struct Kubectl {
    #[command(flatten)]
    pub selected: Selected,
    /// Arguments of kubectl
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub arguments: Vec<OsString>,
}

/// Arguments that make no difference.
#[derive(Debug, Args)]
pub struct Anything {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    pub arguments: Vec<OsString>,
}

#[derive(Debug, Subcommand)]
pub enum Defaults {
    /// Set the default of a flag
    Set {
        /// Name of the flag, such as `nodes`
        name: String,
        /// Its value, or several values for a repeatable flag
        #[arg(required = true)]
        values: Vec<String>,
    },
    /// Remove the default of a flag
    Unset {
        /// Name of the flag, such as `nodes`
        name: String,
    },
    /// Print the default of a flag
    Get {
        /// Name of the flag, such as `nodes`
        name: String,
        #[command(flatten)]
        format: Format,
    },
    /// Print all defaults
    View(Format),
}

/// An image to be built and loaded.
#[derive(Debug, Args)]
pub struct Build {
    #[command(flatten)]
    pub target: Target,
    /// Name of the image, such as `app:1`
    #[arg(short, long)]
    pub tag: String,
    /// The Dockerfile [default: `Dockerfile` in DIRECTORY]
    #[arg(short, long)]
    pub file: Option<PathBuf>,
    /// Directory with the build context
    pub directory: PathBuf,
}

/// Where a local cluster runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Driver {
    /// In Linux namespaces on this machine
    #[value(alias = "native", alias = "auto")]
    None,
    /// In a Docker container
    Docker,
    /// In a Podman container
    Podman,
    /// In one process with simulated nodes, without any privilege
    Simulated,
}

/// The pod network of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Network {
    BuiltIn,
    /// No pod network is set up; the user installs a CNI plugin.
    None,
    /// The CNI plugin that this manifest installs provides the pod network.
    Plugin(PathBuf),
}

#[derive(Debug, thiserror::Error)]
pub enum CniError {
    #[error(transparent)]
    Path(std::io::Error),
    #[error(
        "neither `bridge`, `none` nor a file; \
         for a plugin such as Calico, download its manifest and give the path"
    )]
    Unknown,
    #[error(
        "a local cluster has no WireGuard; `trireme init --cni wireguard` encrypts the traffic between real machines"
    )]
    WireGuard,
}

/// Parses `--cni`. Accepts minikube's values, except for plugin names such as `calico`.
pub fn cni(text: &str) -> Result<Network, CniError> {
    match text {
        "bridge" | "auto" | "true" | "" => Ok(Network::BuiltIn),
        "none" | "false" => Ok(Network::None),
        _ if Path::new(text).is_file() => std::path::absolute(text)
            .map(Network::Plugin)
            .map_err(CniError::Path),
        "wireguard" => Err(CniError::WireGuard),
        _ => Err(CniError::Unknown),
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this release implements Kubernetes {KUBERNETES} only; \
     use kind or minikube to test with other versions"
)]
pub struct UnsupportedVersion;

/// Parses `--kubernetes-version`. Accepts only the implemented version, in its usual spellings.
pub fn kubernetes_version(text: &str) -> Result<String, UnsupportedVersion> {
    let version = text.strip_prefix('v').unwrap_or(text);
    let patch = version.strip_prefix(KUBERNETES);
    let is_ours = patch.is_some_and(|patch| patch.is_empty() || patch.starts_with('.'));
    if is_ours || matches!(text, "stable" | "latest") {
        return Ok(KUBERNETES.to_owned());
    }
    Err(UnsupportedVersion)
}

#[derive(Debug, thiserror::Error)]
#[error("the nodes of a local cluster run containerd")]
pub struct UnsupportedRuntime;

/// Parses `--container-runtime`.
pub fn container_runtime(text: &str) -> Result<String, UnsupportedRuntime> {
    match text {
        "containerd" | "auto" | "" => Ok("containerd".to_owned()),
        _ => Err(UnsupportedRuntime),
    }
}

#[cfg(test)]
mod tests {
    use super::{Driver, Limits, Network, Size, cni, kubernetes_version, mebibytes};
    use clap::{Args as _, FromArgMatches as _, ValueEnum as _};
    use std::path::PathBuf;

    #[test]
    fn memory_has_minikubes_units() {
        for text in [
            "4096",
            "4096mb",
            "4096M",
            "4g",
            "4GB",
            "4Gi",
            "4 GiB",
            "4.0g",
            "4194304k",
            "4294967296b",
        ] {
            assert_eq!(mebibytes(text), Ok(4096), "{text}");
        }
        assert_eq!(mebibytes("1.5g"), Ok(1536));
        for text in ["", "g", "4", "-4g", "4x", "4é", "1.2.3g", "99999999t", "511"] {
            assert!(mebibytes(text).is_err(), "{text}");
        }
    }

    fn limits(cpus: &str, memory: &str) -> Result<Limits, clap::Error> {
        let command = Limits::augment_args(clap::Command::new("up"));
        Limits::from_arg_matches(&command.try_get_matches_from(["up", "--cpus", cpus, "--memory", memory])?)
    }

    #[test]
    fn a_limit_that_is_no_amount_is_refused() {
        for (cpus, memory, flag) in [("0", "1g", "--cpus"), ("2", "plenty", "--memory")] {
            let error = limits(cpus, memory).unwrap_err().to_string();
            assert!(error.contains(flag), "{error}");
        }
    }

    #[test]
    fn limits_size_only_a_new_cluster() {
        let size = |cpus: &str, memory: &str, known| limits(cpus, memory).unwrap().size(known);
        let small = Size {
            cpus: Some(2),
            memory_mib: Some(1024),
        };
        assert_eq!(size("2", "1g", None), small);
        assert_eq!(size("max", "no-limit", None), Size::default());
        assert_eq!(size("4", "max", Some(small)), small);
        assert_eq!(size("2", "1g", Some(Size::default())), Size::default());
    }

    #[test]
    fn only_the_implemented_version_is_accepted() {
        for good in ["1.36", "v1.36", "v1.36.2", "stable"] {
            assert_eq!(kubernetes_version(good).as_deref(), Ok("1.36"), "{good}");
        }
        for bad in ["1.3", "1.360", "v1.35.0", "2", ""] {
            assert!(kubernetes_version(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn drivers_and_networks_that_do_not_exist_here_are_refused() {
        assert_eq!(Driver::from_str("native", false), Ok(Driver::None));
        assert!(Driver::from_str("kvm2", false).is_err());
        assert_eq!(cni("bridge").ok(), Some(Network::BuiltIn));
        assert_eq!(cni("false").ok(), Some(Network::None));
        assert_eq!(
            cni("/proc/version").ok(),
            Some(Network::Plugin(PathBuf::from("/proc/version")))
        );
        assert!(cni("calico").is_err());
        let refusal = cni("wireguard").expect_err("no WireGuard").to_string();
        assert!(refusal.contains("trireme init --cni wireguard"), "{refusal}");
    }
}
