//! An isolated LAN: a virtual switch and the machines that are connected to it.

use crate::booted::Booted;
use crate::host::{link_or_copy, quietly, run, run_words};
use crate::machine::Machine;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Number of LANs that this process has created.
static LANS: AtomicUsize = AtomicUsize::new(0);

pub struct Lan {
    /// The common prefix of the names of its namespaces.
    name: String,
    directory: tempfile::TempDir,
    program: PathBuf,
}

impl Lan {
    /// Creates a switch for machines that run this `trireme` binary.
    ///
    /// # Panics
    /// When a system command fails.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        let number = LANS.fetch_add(1, Ordering::Relaxed);
        let directory = tempfile::tempdir().expect("a folder");
        let lan = Self {
            name: format!("tm{}-{number}", std::process::id()),
            program: directory.path().join("trireme"),
            directory,
        };
        // This comes before the mount below, because a hard link can't cross mounts.
        link_or_copy(&program.into(), &lan.program);
        run("ip", &["netns", "add", &lan.switch()]);
        for line in [
            "link set lo up",
            "link add br0 type bridge forward_delay 0",
            "link set br0 up",
        ] {
            run_words(&format!("ip -n {} {line}", lan.switch()));
        }
        // Mount namespaces can only be pinned on a private mount.
        let directory = lan.directory.path().to_str().expect("plain");
        run("mount", &["--bind", directory, directory]);
        run("mount", &["--make-private", directory]);
        lan
    }

    /// Creates a machine whose IP address ends in `number`.
    ///
    /// # Panics
    /// When a system command fails.
    pub fn machine(&self, number: u8) -> Machine {
        let (namespace, address) = self.plug_in(number);
        Machine::new(self.directory_of(number), namespace, address, &self.program)
    }

    /// Like [`Lan::machine`], but with systemd, which manages what `trireme init` and `trireme join` set up.
    /// `data` is a separate directory on a real disk.
    ///
    /// # Panics
    /// When a system command fails.
    pub fn booted_machine(&self, number: u8, data: &str) -> Booted {
        let (namespace, address) = self.plug_in(number);
        Booted::new(self.directory_of(number), namespace, address, data)
    }

    fn directory_of(&self, number: u8) -> PathBuf {
        self.directory.path().join(format!("m{number}"))
    }

    /// Creates a network namespace that is connected to the switch. Returns its name and address.
    fn plug_in(&self, number: u8) -> (String, String) {
        let namespace = format!("{}-{number}", self.name);
        run("ip", &["netns", "add", &namespace]);
        run_words(&format!(
            "ip -n {} link add port{number} type veth peer name eth0 netns {namespace}",
            self.switch()
        ));
        run_words(&format!(
            "ip -n {} link set port{number} master br0 up",
            self.switch()
        ));
        let address = format!("10.77.0.{number}");
        for line in [
            "link set lo up",
            &format!("addr add {address}/24 dev eth0"),
            "link set eth0 up",
            "route add default via 10.77.0.254",
        ] {
            run_words(&format!("ip -n {namespace} {line}"));
        }
        (namespace, address)
    }

    fn switch(&self) -> String {
        format!("{}-lan", self.name)
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        quietly("ip", &["netns", "delete", &self.switch()]);
        quietly("umount", &["-l", &self.directory.path().to_string_lossy()]);
    }
}
