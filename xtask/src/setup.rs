//! Installs Debian packages that building, running and testing need.
//!
//! - No package is removed, and a second run changes nothing.
//! - Some packages contain services (a container runtime, a store, a registry). These are kept
//!   from starting, now and at the next boot, because clusters start private instances. A service
//!   that was already running keeps running.

mod apt;
mod kubectl;

use crate::shell;
use anyhow::{Context as _, ensure};
use std::process::Command;

/// A package and its purpose.
type Package = (&'static str, &'static str);

const FOR_BUILDS: &[Package] = &[
    ("g++", "compiles RocksDB"),
    ("libclang-dev", "generates RocksDB's bindings"),
    ("make", "builds jemalloc"),
];
const FOR_CLUSTERS: &[Package] = &[
    ("libseccomp2", "runc needs it"),
    ("netbase", "nft looks up protocols in it"),
    ("nftables", "routes Services"),
    ("iptables", "hostPort, through the CNI plugin portmap"),
    ("iproute2", "network namespaces"),
    ("conntrack", "tests compare tracked connections with it"),
    ("procps", "kernel settings"),
    ("curl", "the README reaches a Service with it"),
];
const FOR_TESTS: &[Package] = &[
    ("containerd", "tests run on a machine's own runtime too"),
    ("runc", "a part of that runtime"),
    ("containernetworking-plugins", "a part of that runtime"),
    ("busybox-static", "test images"),
    ("openssl", "tests make certificates as users do"),
    ("docker-registry", "tests pull from a real registry"),
    ("etcd-server", "tests run the API server on stock etcd"),
    ("etcd-client", "tests drive the store with stock etcdctl"),
    ("xz-utils", "tests unpack clusters of released versions"),
    ("zstd", "a test loads a compressed image archive"),
    ("python3-venv", "tests use the Python client"),
    (
        "mmdebstrap",
        "a current Python for that client, and the container image",
    ),
    ("python3-yaml", "apidiff reads its cases"),
    ("python3-grpcio", "nodediff records CRI and CSI calls"),
    ("python3-protobuf", "nodediff decodes those calls"),
    ("protobuf-compiler", "nodediff reads their schemas"),
    ("dbus-daemon", "nodediff announces a shutdown to a kubelet"),
    ("python3-jeepney", "nodediff connects to that bus"),
    ("wireguard-tools", "tests encrypt the pod network"),
    ("wireguard-go", "the same where the kernel has no WireGuard"),
    ("npm", "fetches Node.js and the JavaScript client"),
    ("e2fsprogs", "tests make small disks"),
    ("git", "a test makes a release's commit"),
    ("qemu-user-static", "a test runs the store on an old CPU"),
    ("uidmap", "a test runs a cluster without root"),
    ("slirp4netns", "connects that cluster"),
    ("systemd", "tests run the units that `trireme init` installs"),
];
/// Large packages that only the extended tier and the long tests need.
const APPLICATIONS: &[Package] = &[
    ("chromium", "tests visit the console"),
    ("chromium-driver", "tests visit the console"),
    ("libfaketime", "tests give servers wrong clocks"),
    ("postgresql", "tests run it as users do, in a StatefulSet"),
];
const FOR_LINTS: &[Package] = &[
    ("python3-typeshed", "the types of Python's libraries"),
    ("mypy", "checks the types of apidiff"),
    ("flake8", "lints apidiff"),
    ("npm", "fetches Node.js"),
];
const FOR_PACKAGES: &[Package] = &[("rpm", "builds the rpm")];
const FOR_COMPARISONS: &[Package] = &[("skopeo", "pushes the images of upstream's tests")];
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
/// Files that do a package's job, wherever they come from: a program on the PATH, or a shell pattern. Docker's
/// `containerd.io`, for example, has containerd and runc, and conflicts with their packages.
/// Of the other packages, the tests need Debian's own build or paths.
const PROVIDED_BY: &[(&str, &str)] = &[
    ("g++", "g++"),
    (
        "libclang-dev",
        "/usr/lib*/libclang.so /usr/lib/llvm*/lib/libclang.so",
    ),
    ("make", "make"),
    (
        "libseccomp2",
        "/usr/lib*/libseccomp.so.2 /usr/lib/*/libseccomp.so.2",
    ),
    ("netbase", "/etc/protocols"),
    ("containerd", "containerd"),
    ("runc", "runc"),
    (
        "containernetworking-plugins",
        "/usr/lib*/cni/host-local /opt/cni/bin/host-local",
    ),
    ("nftables", "nft"),
    ("iptables", "iptables"),
    ("iproute2", "ip"),
    ("conntrack", "conntrack"),
    ("procps", "sysctl"),
    ("openssl", "openssl"),
    ("curl", "curl"),
    ("git", "git"),
    ("npm", "npm"),
    ("rpm", "rpmbuild"),
    ("qemu-user-static", "qemu-x86_64-static"),
];

#[derive(Debug, PartialEq, Eq)]
enum State {
    Present,
    Missing,
    Unknown,
}

/// Installs what building needs.
///
/// # Errors
/// When packages are missing and this isn't Debian, the user has no permission to install them, or apt fails.
pub fn compiler() -> anyhow::Result<()> {
    install_missing(FOR_BUILDS)
}

/// Installs what building and running a cluster need.
pub fn clusters() -> anyhow::Result<()> {
    install_missing(&[FOR_BUILDS, FOR_CLUSTERS].concat())?;
    // A cluster runs without it.
    if let Err(error) = kubectl::ensure() {
        eprintln!("warning: {error:#}");
    }
    Ok(())
}

pub fn lints() -> anyhow::Result<()> {
    install_missing(&[FOR_BUILDS, FOR_LINTS].concat())
}

pub fn packages() -> anyhow::Result<()> {
    install_missing(&[FOR_BUILDS, FOR_PACKAGES].concat())
}

pub fn system_tests() -> anyhow::Result<()> {
    install_missing(&[FOR_BUILDS, FOR_CLUSTERS, FOR_TESTS].concat())?;
    // Tests of other users can't reach the one in the cache.
    kubectl::ensure()
}

pub fn applications() -> anyhow::Result<()> {
    install_missing(APPLICATIONS)
}

/// Installs what all tasks but `vm` need.
pub fn everything() -> anyhow::Result<()> {
    system_tests()?;
    install_missing(&[APPLICATIONS, FOR_LINTS, FOR_PACKAGES, FOR_COMPARISONS].concat())
}

/// Installs what building and the virtual machines need.
///
/// # Errors
/// As for [`compiler`].
pub fn virtual_machines(with_qemu: bool) -> anyhow::Result<()> {
    clusters()?;
    let all = FOR_VIRTUAL_MACHINES.iter();
    install_missing(all.filter(|(package, _)| with_qemu || !package.starts_with("qemu-")))
}

fn install_missing<'a>(wanted: impl IntoIterator<Item = &'a Package>) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for (package, purpose) in wanted {
        match state(package, status(package).as_deref(), exists) {
            State::Present => {}
            State::Unknown => println!("not checked without dpkg: {package} ({purpose})"),
            State::Missing => {
                println!("missing: {package} ({purpose})");
                missing.push(*package);
            }
        }
    }
    if missing.is_empty() {
        println!("no package to install");
        return Ok(());
    }
    let names = missing.join(" ");
    ensure!(
        shell::find("apt-get").is_some(),
        "install the packages that Debian calls {names}"
    );
    apt::install(&missing).with_context(|| format!("failed to install {names}"))
}

fn state(package: &str, status: Option<&str>, exists: impl Fn(&str) -> bool) -> State {
    let files = PROVIDED_BY.iter().find(|(name, _)| *name == package);
    match (status, files) {
        (Some("installed"), _) => State::Present,
        // An interrupted installation leaves the files.
        (Some("unpacked" | "half-installed" | "half-configured"), _) => State::Missing,
        (_, Some((_, files))) if files.split(' ').any(exists) => State::Present,
        (None, None) => State::Unknown,
        _ => State::Missing,
    }
}

/// Returns dpkg's word for a package, or `None` if there is no dpkg.
fn status(package: &str) -> Option<String> {
    let query = ["-W", "-f=${db:Status-Status}", package];
    String::from_utf8(Command::new("dpkg-query").args(query).output().ok()?.stdout).ok()
}

fn exists(file: &str) -> bool {
    if file.starts_with('/') {
        shell::quiet_output(Command::new("sh").args(["-c", "ls $0", file])).is_ok()
    } else {
        shell::find(file).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::{FOR_BUILDS, FOR_CLUSTERS, State, state};

    #[test]
    fn a_program_counts_whichever_package_has_brought_it() {
        for (package, _) in FOR_BUILDS.iter().chain(FOR_CLUSTERS) {
            for status in [Some("not-installed"), Some(""), None] {
                assert_eq!(state(package, status, |_| true), State::Present, "{package}");
                assert_eq!(state(package, status, |_| false), State::Missing, "{package}");
            }
        }
        assert_eq!(state("runc", Some("unpacked"), |_| true), State::Missing);
        assert_eq!(state("python3-yaml", Some(""), |_| true), State::Missing);
        assert_eq!(state("python3-yaml", None, |_| true), State::Unknown);
    }
}
