//! The programs that a node runs, and where they are. `trireme doctor` and the agent check the same table.
//!
//! The table omits the programs that come with the thing that they control, such as `systemctl`
//! and `firewall-cmd`. The programs that a release brings are found through `PATH`; see `trireme_host::bundle`.

pub mod command;
pub(crate) mod launcher;

use Need::{Always, Encryption, LocalCluster, Optional, OwnRuntime, Plugin, SystemdCgroups, Volumes};
use launcher::launcher_in;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, io};

/// Where Debian, Fedora and upstream's archive install the CNI plugins. `PATH`, which has the bundled
/// ones, is searched first.
const PLUGIN_DIRECTORIES: [&str; 3] = ["/usr/lib/cni", "/usr/libexec/cni", "/opt/cni/bin"];
/// Directories that are in root's `PATH`, but often not in other users'.
const ROOT_PATH: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];
/// The end of the path of the directory with the bundled containerd, its shim and runc.
pub const BUNDLED_RUNTIME: &str = "lib/trireme/containerd";
const PLUGINS: &str = "containernetworking-plugins";

pub const PROGRAMS: &[Program] = &[
    program(OwnRuntime, "containerd", "containerd"),
    program(OwnRuntime, "runc", "runc"),
    program(Plugin, "ptp", PLUGINS),
    program(Plugin, "bridge", PLUGINS),
    program(Plugin, "host-local", PLUGINS),
    program(Plugin, "portmap", PLUGINS),
    program(Plugin, "loopback", PLUGINS),
    program(Plugin, "bandwidth", PLUGINS).or_else("the bandwidth annotations of pods are ignored"),
    program(Always, "nft", "nftables"),
    program(Always, "iptables", "iptables"),
    program(Encryption, "wg", "wireguard-tools"),
    program(SystemdCgroups, "busctl", "systemd"),
    program(LocalCluster, "ip", "iproute2"),
    program(LocalCluster, "mount", "mount"),
    program(LocalCluster, "nsenter", "util-linux"),
    program(LocalCluster, "unshare", "util-linux"),
    program(LocalCluster, "setsid", "util-linux"),
    program(LocalCluster, "sysctl", "procps"),
    program(Optional, "kubectl", "kubernetes-client"),
    program(Optional, "modprobe", "kmod"),
    program(Optional, "wireguard-go", "wireguard-go"),
    program(Optional, "podman", "podman"),
    program(Optional, "tc", "iproute2"),
    program(Optional, "taskset", "util-linux"),
    program(Volumes, "mount", "mount"),
    program(Volumes, "mount.nfs", "nfs-common"),
    program(Volumes, "blkid", "util-linux"),
    program(Volumes, "fsck", "util-linux"),
    program(Volumes, "mkfs.ext4", "e2fsprogs"),
    program(Volumes, "resize2fs", "e2fsprogs"),
    program(Volumes, "mkfs.xfs", "xfsprogs"),
    program(Volumes, "xfs_growfs", "xfsprogs"),
    program(Volumes, "mkfs.btrfs", "btrfs-progs"),
    program(Volumes, "btrfs", "btrfs-progs"),
];

#[derive(Debug, Clone, Copy)]
pub struct Program {
    pub need: Need,
    pub name: &'static str,
    /// The Debian package.
    pub package: &'static str,
    /// What happens without the program, if pods still run.
    pub loss: Option<&'static str>,
}

/// What a program is needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Always,
    OwnRuntime,
    /// It is a CNI plugin of the agent's own containerd.
    Plugin,
    Encryption,
    SystemdCgroups,
    LocalCluster,
    /// Only some kernels, runtimes or commands need it. No machine is checked for it.
    Optional,
    /// Only some volumes need it. No node is checked for it, and the pod's event names it if it is missing.
    Volumes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32, pub u32);

const fn program(need: Need, name: &'static str, package: &'static str) -> Program {
    Program {
        need,
        name,
        package,
        loss: None,
    }
}

impl Program {
    const fn or_else(self, loss: &'static str) -> Self {
        Self {
            loss: Some(loss),
            ..self
        }
    }

    pub fn find(&self) -> Option<PathBuf> {
        match self.need {
            Plugin => find_plugin(self.name),
            _ => find(self.name),
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.need == Plugin {
            "the CNI plugin "
        } else {
            ""
        };
        write!(f, "{kind}{}", self.name)
    }
}

pub fn missing(needs: &[Need]) -> Vec<&'static Program> {
    let is_missing = |program: &&Program| needs.contains(&program.need) && program.find().is_none();
    PROGRAMS.iter().filter(is_missing).collect()
}

/// Explains why a program didn't start. If it is missing, the error names its package.
pub fn start_error(name: &str, error: &io::Error) -> io::Error {
    let text = match PROGRAMS.iter().find(|program| program.name == name) {
        Some(Program { package, .. }) if error.kind() == io::ErrorKind::NotFound => {
            format!("the program {name} is missing; install the package {package}")
        }
        _ => format!("failed to start {name}: {error}"),
    };
    io::Error::new(error.kind(), text)
}

/// Finds a program in `PATH` and, for users other than root, in the `sbin` directories.
pub fn find(program: &str) -> Option<PathBuf> {
    // If the program's path is absolute, `join` ignores the directory.
    let mut files = search_path().into_iter().map(|directory| directory.join(program));
    files.find(|file| is_executable(file))
}

/// Returns the directory with the standard CNI plugins.
/// It is known by `host-local`, because iproute2 has a `bridge` too.
pub fn plugin_directory() -> Option<PathBuf> {
    let mut directories = search_path()
        .into_iter()
        .chain(PLUGIN_DIRECTORIES.map(PathBuf::from));
    let is_plugin = |file: &Path| is_executable(file) && launcher_in(file).is_none();
    directories.find(|directory| is_plugin(&directory.join("host-local")))
}

pub fn find_plugin(name: &str) -> Option<PathBuf> {
    Some(plugin_directory()?.join(name)).filter(|file| is_executable(file))
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

fn search_path() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let root_path = ROOT_PATH.iter().filter(|_| !rustix::process::geteuid().is_root());
    std::env::split_paths(&path)
        .chain(root_path.map(PathBuf::from))
        .collect()
}

impl Version {
    /// Parses the first version number in a program's output.
    pub fn find(text: &str) -> Option<Self> {
        text.split(|c: char| !c.is_ascii_digit() && c != '.')
            .find_map(|word| {
                let mut numbers = word.split('.').map(|number| number.parse().ok());
                Some(Self(
                    numbers.next()??,
                    numbers.next()??,
                    numbers.next().flatten().unwrap_or(0),
                ))
            })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

#[cfg(test)]
mod tests {
    use super::{Need, PROGRAMS, start_error};
    use std::io::ErrorKind::{NotFound, PermissionDenied};

    #[test]
    fn only_the_error_for_a_missing_program_names_its_package() {
        for kind in [NotFound, PermissionDenied] {
            let error = start_error("wg", &kind.into());
            assert_eq!(error.kind(), kind);
            assert_eq!(error.to_string().contains("wireguard-tools"), kind == NotFound);
        }
    }

    #[test]
    fn the_requirements_and_the_debian_package_name_the_packages_in_the_table() {
        let read = |file: &str| std::fs::read_to_string(format!("../../../{file}")).unwrap();
        let page = read("docs/requirements.md");
        let package = read("xtask/src/package.rs");
        for program in PROGRAMS {
            assert!(page.contains(&format!("`{}`", program.package)), "{program}");
            let is_optional = matches!(
                program.need,
                Need::Encryption | Need::SystemdCgroups | Need::Optional | Need::Volumes
            );
            let is_bundled = matches!(program.need, Need::OwnRuntime | Need::Plugin);
            let mut listed = package.split(['"', ',']).map(str::trim);
            assert!(
                is_optional || is_bundled || listed.any(|name| name == program.package),
                "{program}"
            );
        }
    }
}
