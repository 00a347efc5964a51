//! Installs Debian packages that building, running and testing need.
//!
//! - Installed packages are left alone; a second run changes nothing.
//! - Some packages contain services (a container runtime, a store, a registry). These are kept
//!   from starting, now and at the next boot, because clusters start private instances. A service
//!   that was already running keeps running.

use crate::shell;
use anyhow::{Context as _, bail};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A package and its purpose.
type Package = (&'static str, &'static str);

/// The packages that are needed to build Trireme and run clusters.
const NEEDED: &[Package] = &[
    ("g++", "compiles RocksDB"),
    ("libclang-dev", "generates RocksDB's bindings"),
    ("containerd", "runs containers"),
    ("runc", "runs containers"),
    ("containernetworking-plugins", "connects pods"),
    ("nftables", "routes Services"),
    ("iptables", "hostPort, through the CNI plugin portmap"),
    ("iproute2", "network namespaces"),
    ("conntrack", "tests compare tracked connections with it"),
    ("procps", "kernel settings"),
];
/// The additional packages that the tests need.
const FOR_TESTS: &[Package] = &[
    ("busybox-static", "test images"),
    ("openssl", "tests make certificates as users do"),
    ("curl", "tests use the API without kubectl"),
    ("docker-registry", "tests pull from a real registry"),
    ("etcd-server", "tests run the API server on stock etcd"),
    ("etcd-client", "tests drive the store with stock etcdctl"),
    ("xz-utils", "tests unpack clusters of released versions"),
    ("zstd", "a test loads a compressed image archive"),
    ("chromium", "tests visit the console"),
    ("chromium-driver", "tests visit the console"),
    ("python3-venv", "tests use the Python client"),
    (
        "mmdebstrap",
        "a current Python for that client, and the container image",
    ),
    ("python3-yaml", "apidiff reads its cases"),
    ("python3-typeshed", "the types of that library"),
    ("python3-grpcio", "nodediff records CRI and CSI calls"),
    ("python3-protobuf", "nodediff decodes those calls"),
    ("protobuf-compiler", "nodediff reads their schemas"),
    ("dbus-daemon", "nodediff announces a shutdown to a kubelet"),
    ("python3-jeepney", "nodediff connects to that bus"),
    ("skopeo", "pushes the images of upstream's tests"),
    ("mypy", "checks the types of apidiff"),
    ("flake8", "lints apidiff"),
    ("postgresql", "tests run it as users do, in a StatefulSet"),
    ("wireguard-tools", "tests encrypt the pod network"),
    ("wireguard-go", "the same where the kernel has no WireGuard"),
    ("uidmap", "a test runs a cluster without root"),
    ("slirp4netns", "connects that cluster"),
    ("systemd", "tests run the units that `trireme init` installs"),
];
/// The additional packages that `cargo xtask vm` needs.
const FOR_VIRTUAL_MACHINES: &[Package] = &[
    ("qemu-system-x86", "runs the machines"),
    ("qemu-utils", "creates their disks"),
    ("mmdebstrap", "installs Debian on them"),
    ("dnsmasq-base", "serves DHCP and DNS"),
    ("openssh-client", "runs commands on them"),
    ("tcpdump", "captures their traffic"),
    ("curl", "tests node ports"),
    ("openssl", "creates certificates for etcd"),
    ("etcd-server", "serves as an external store"),
];
/// Debian's kubectl; installed only if there is no other.
const KUBECTL_PACKAGE: &str = "kubernetes-client";
/// The packages that would start a service, each with the name of its systemd unit.
const SERVICES: &[Package] = &[
    ("containerd", "containerd"),
    ("docker-registry", "docker-registry"),
    ("etcd-server", "etcd"),
    ("postgresql", "postgresql"),
];

/// Installs the missing packages. With `with_tests`, also installs those that the tests need.
///
/// # Errors
/// When packages are missing and this isn't Debian, the user has no permission to install them, or apt fails.
pub fn run(with_tests: bool) -> anyhow::Result<()> {
    let for_tests = FOR_TESTS.iter().filter(|_| with_tests);
    let mut missing: Vec<Package> = NEEDED
        .iter()
        .chain(for_tests)
        .copied()
        .filter(|(package, _)| !is_installed(package))
        .collect();
    match shell::find("kubectl") {
        Some(kubectl) => println!("kubectl: {}", kubectl.display()),
        None => missing.push((KUBECTL_PACKAGE, "kubectl")),
    }
    if with_tests && shell::find("npm").is_none() {
        missing.push(("npm", "checks the console"));
    }
    install_missing(&missing)
}

/// Installs what building and the virtual machines need.
///
/// # Errors
/// As for [`run`].
pub fn virtual_machines(with_qemu: bool) -> anyhow::Result<()> {
    run(false)?;
    let missing = || {
        let mut missing = FOR_VIRTUAL_MACHINES.to_vec();
        missing.retain(|(package, _)| (with_qemu || !package.starts_with("qemu-")) && !is_installed(package));
        missing
    };
    install_missing(&missing())?;
    // To install QEMU, apt removes a `qemu-utils` from backports.
    install_missing(&missing())
}

fn install_missing(missing: &[Package]) -> anyhow::Result<()> {
    if missing.is_empty() {
        println!("all packages are installed");
        return Ok(());
    }
    println!("missing packages:");
    for (package, purpose) in missing {
        println!("  {package}: {purpose}");
    }
    let names: Vec<&str> = missing.iter().map(|(package, _)| *package).collect();
    if shell::find("apt-get").is_none() {
        bail!(
            "no apt-get here; install these (or your distribution's equals): {}",
            names.join(" ")
        );
    }
    let privilege = Privilege::find().with_context(|| {
        format!(
            "not root and no sudo; run as root: apt-get install --no-install-recommends {}",
            names.join(" ")
        )
    })?;
    let quiet = QuietInstall::begin(privilege)?;
    // The first attempt fails if the package lists are outdated or missing.
    if install(privilege, &names).is_err() {
        println!("trying again with fresh package lists");
        shell::run(privilege.command("apt-get").arg("update"))?;
        install(privilege, &names)?;
    }
    for (package, service) in SERVICES {
        if names.contains(package) && shell::find("systemctl").is_some() {
            shell::run(
                privilege
                    .command("systemctl")
                    .args(["disable", "--quiet", service]),
            )?;
        }
    }
    drop(quiet);
    println!("installed: {}", names.join(" "));
    Ok(())
}

fn is_installed(package: &str) -> bool {
    Command::new("dpkg-query")
        .args(["-W", "-f=${db:Status-Status}", package])
        .output()
        .is_ok_and(|output| output.stdout == b"installed")
}

fn install(privilege: Privilege, names: &[&str]) -> anyhow::Result<()> {
    shell::run(
        privilege
            .command("env")
            .args([
                "DEBIAN_FRONTEND=noninteractive",
                "apt-get",
                "install",
                "-y",
                "--no-install-recommends",
            ])
            .args(names),
    )
}

/// How commands get root privileges.
#[derive(Clone, Copy)]
enum Privilege {
    Root,
    Sudo,
}

impl Privilege {
    fn find() -> Option<Self> {
        let is_root = Command::new("id")
            .arg("-u")
            .output()
            .is_ok_and(|output| output.stdout == b"0\n");
        if is_root {
            Some(Self::Root)
        } else {
            shell::find("sudo").map(|_| Self::Sudo)
        }
    }

    fn command(self, program: &str) -> Command {
        match self {
            Self::Root => Command::new(program),
            Self::Sudo => {
                let mut command = Command::new("sudo");
                command.arg(program);
                command
            }
        }
    }
}

/// A guard that keeps newly installed packages from starting their services (`policy-rc.d`, see
/// `invoke-rc.d`). An administrator's existing policy is left in place.
struct QuietInstall {
    privilege: Privilege,
    policy: Option<PathBuf>,
}

impl QuietInstall {
    fn begin(privilege: Privilege) -> anyhow::Result<Self> {
        let policy = Path::new("/usr/sbin/policy-rc.d");
        if policy.exists() {
            return Ok(Self {
                privilege,
                policy: None,
            });
        }
        let script = format!(
            "printf '#!/bin/sh\\nexit 101\\n' > {0} && chmod 755 {0}",
            policy.display()
        );
        shell::run(privilege.command("sh").args(["-c", &script]))?;
        Ok(Self {
            privilege,
            policy: Some(policy.to_owned()),
        })
    }
}

impl Drop for QuietInstall {
    fn drop(&mut self) {
        if let Some(policy) = &self.policy
            && let Err(error) = shell::run(self.privilege.command("rm").arg("-f").arg(policy))
        {
            eprintln!(
                "{} is left behind and keeps services from starting: {error:#}",
                policy.display()
            );
        }
    }
}
