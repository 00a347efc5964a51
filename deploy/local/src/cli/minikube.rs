//! Flags and values that minikube's users expect.

use clap::{Args, ValueEnum};
use std::path::{Path, PathBuf};
use trireme_machines::cli::Target;

/// Version of the Kubernetes API that this release implements.
pub const KUBERNETES: &str = "1.36";

/// minikube's limits for a node's virtual machine or container. Scripts may contain them; here they have no effect.
#[derive(Debug, Args)]
pub struct Limits {
    #[arg(long, hide = true)]
    pub cpus: Option<String>,
    #[arg(long, hide = true)]
    pub memory: Option<String>,
    #[arg(long, hide = true)]
    pub disk_size: Option<String>,
}

impl Limits {
    /// Prints a warning for each of minikube's resource limit flags that was given, because Trireme ignores them.
    pub fn tell(&self) {
        let given = [
            ("--cpus", &self.cpus),
            ("--memory", &self.memory),
            ("--disk-size", &self.disk_size),
        ];
        for (flag, _) in given.into_iter().filter(|(_, value)| value.is_some()) {
            eprintln!("{flag} has no effect: nodes share this machine's processors, memory and disk");
        }
    }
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
    /// Directory with everything that the build needs
    pub directory: PathBuf,
}

/// Where a local cluster runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Driver {
    /// In namespaces of this machine
    #[value(alias = "native", alias = "auto")]
    None,
    /// In a container of Docker
    Docker,
    /// In a container of Podman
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

/// Parses `--cni`. Accepts minikube's values, except for plugin names such as `calico`.
pub fn cni(text: &str) -> Result<Network, String> {
    match text {
        "bridge" | "auto" | "true" | "" => Ok(Network::BuiltIn),
        "none" | "false" => Ok(Network::None),
        _ if Path::new(text).is_file() => std::path::absolute(text)
            .map(Network::Plugin)
            .map_err(|error| error.to_string()),
        _ => Err(
            "neither `bridge`, `none` nor a file; for a plugin such as Calico, download its manifest and give the path"
                .to_owned(),
        ),
    }
}

/// Parses `--kubernetes-version`. Accepts only the implemented version, in its usual spellings.
pub fn kubernetes_version(text: &str) -> Result<String, String> {
    let version = text.strip_prefix('v').unwrap_or(text);
    let patch = version.strip_prefix(KUBERNETES);
    let is_ours = patch.is_some_and(|patch| patch.is_empty() || patch.starts_with('.'));
    if is_ours || matches!(text, "stable" | "latest") {
        return Ok(KUBERNETES.to_owned());
    }
    Err(format!(
        "this release implements Kubernetes {KUBERNETES} only; use kind or minikube to test with other versions"
    ))
}

#[cfg(test)]
mod tests {
    use super::{Driver, Network, cni, kubernetes_version};
    use clap::ValueEnum as _;
    use std::path::PathBuf;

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
        assert_eq!(cni("bridge"), Ok(Network::BuiltIn));
        assert_eq!(cni("false"), Ok(Network::None));
        assert_eq!(
            cni("/proc/version"),
            Ok(Network::Plugin(PathBuf::from("/proc/version")))
        );
        assert!(cni("calico").is_err());
    }
}
