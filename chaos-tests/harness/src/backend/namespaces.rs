//! A machine that is a set of namespaces: network, mounts and host name. It shares most files with the host.

use super::Backend;
use crate::host::{directory, quietly, remove_cgroups, run};
use crate::switch::Namespace;
use rustix::process::Signal;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use trireme_host::process::namespace_processes;

/// The directories of which each machine has its own copy.
const DIRECTORIES: [&str; 10] = [
    "/etc/trireme",
    "/var/lib/trireme-server",
    "/var/lib/trireme-agent",
    "/run/trireme-agent",
    "/var/log",
    "/var/lib/kubelet",
    "/var/lib/cni",
    "/var/backups",
    "/etc/cni/net.d",
    "/opt/cni/bin",
];

pub struct Namespaces {
    directory: PathBuf,
    namespace: Namespace,
}

impl Namespaces {
    pub fn new(path: PathBuf, namespace: Namespace) -> Self {
        let machine = Self {
            directory: path,
            namespace,
        };
        for name in ["mnt", "uts"] {
            File::create(machine.directory.join(name)).expect("a file");
        }
        // Network namespaces of pods are files in /run/netns.
        let mut script = "set -e; mount --make-rshared /; mount -t tmpfs tmpfs /run/netns".to_owned();
        for (number, place) in DIRECTORIES.iter().enumerate() {
            std::fs::create_dir_all(place).expect("a mount point");
            let own = directory(&machine.directory.join(number.to_string()));
            script.push_str(&format!("; mount --bind {} {place}", own.display()));
        }
        script.push_str(&format!("; hostname {}", machine.namespace.name()));
        let pin = |what: &str| format!("--{what}={}", machine.directory.join(&what[..3]).display());
        // `mount` is pinned in `mnt`.
        let mounts = format!("--mount={}", machine.directory.join("mnt").display());
        unshare(&[&mounts, &pin("uts"), "sh", "-c", &script]);
        machine
    }
}

impl Backend for Namespaces {
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{}", self.namespace.name()))
            .arg(format!("--mount={}", self.directory.join("mnt").display()))
            .arg(format!("--uts={}", self.directory.join("uts").display()))
            .args(["--", program])
            .args(args);
        command
    }

    fn has_systemd(&self) -> bool {
        false
    }

    fn path(&self, file: &str) -> Option<PathBuf> {
        let mut places = DIRECTORIES.iter().enumerate();
        let (number, rest) = places.find_map(|(number, place)| Some((number, file.strip_prefix(place)?)))?;
        let own = self.directory.join(number.to_string());
        Some(own.join(rest.trim_start_matches('/')))
    }

    fn cut_power(&mut self) {
        crate::wait::wait("the machine's processes don't end", || {
            let found = namespace_processes(self.namespace.name());
            found.iter().for_each(|process| process.signal(Signal::KILL));
            found.is_empty().then_some(()).ok_or(format!("{found:?}"))
        });
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for name in ["mnt", "uts"] {
            quietly("umount", &["-l", &self.directory.join(name).to_string_lossy()]);
        }
        remove_cgroups(&format!("*/trireme-{}*", self.namespace.name()));
    }
}

/// Runs `unshare`, if necessary on one CPU after the other. A mount namespace can only be pinned
/// to a file of an older one, and in a container, Linux 6.18 determines the age from numbers that
/// each CPU assigns by itself.
fn unshare(args: &[&str]) {
    let processors = std::thread::available_parallelism().expect("processors").get();
    let tried = (0..processors).any(|processor| {
        let list = processor.to_string();
        let mut command = Command::new("taskset");
        command.args(["--cpu-list", &list, "unshare"]).args(args);
        command.output().expect("taskset").status.success()
    });
    if !tried {
        // Run it once more, to panic with its error message.
        run("unshare", args);
    }
}
