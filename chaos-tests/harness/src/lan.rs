//! An isolated LAN: a virtual switch and the machines that are connected to it.

use crate::backend::Backend;
use crate::backend::namespaces::Namespaces;
use crate::backend::systemd::Systemd;
use crate::host::{directory, link_or_copy, quietly, run};
use crate::machine::Machine;
use crate::switch::{Namespace, Switch};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Number of LANs that this process has created.
static LANS: AtomicUsize = AtomicUsize::new(0);

pub struct Lan {
    /// The common prefix of the names of its namespaces.
    name: String,
    switch: Switch,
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
        let name = format!("tm{}-{number}", std::process::id());
        let lan = Self {
            switch: Switch::create(&format!("{name}-lan")).expect("a switch"),
            name,
            program: directory.path().join("trireme"),
            directory,
        };
        // This comes before the mount below, because a hard link can't cross mounts.
        link_or_copy(&program.into(), &lan.program);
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
        let machine = self.add(number, Namespaces::new);
        machine.install(&self.program);
        machine
    }

    /// Like [`Lan::machine`], but with systemd, which manages what `trireme init` and `trireme join` set up.
    /// `data` is a separate directory on a real disk.
    ///
    /// # Panics
    /// When a system command fails.
    pub fn booted_machine(&self, number: u8, data: &str) -> Machine {
        let machine = self.add(number, |path, namespace| Systemd::new(path, namespace, data));
        machine.wait_for_boot().expect("systemd");
        machine
    }

    /// The machine whose address ends in 1 is connected to its `port1`.
    pub fn switch(&self) -> &Switch {
        &self.switch
    }

    /// Creates a machine in a network namespace that is connected to the switch.
    fn add<B: Backend + 'static>(
        &self,
        number: u8,
        backend: impl FnOnce(PathBuf, Namespace) -> B,
    ) -> Machine {
        let name = format!("{}-{number}", self.name);
        let namespace = Namespace::create(&name).expect("a namespace");
        let port = format!("port{number}");
        self.switch.plug_in(&port, &namespace, "eth0").expect("a link");
        let address = format!("10.77.0.{number}");
        for line in [
            &format!("addr add {address}/24 dev eth0"),
            "link set eth0 up",
            "route add default via 10.77.0.254",
        ] {
            namespace.ip(line).expect("a network");
        }
        let path = directory(&self.directory.path().join(format!("m{number}")));
        Machine::new(&name, address, path.clone(), Box::new(backend(path, namespace)))
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        quietly("umount", &["-l", &self.directory.path().to_string_lossy()]);
    }
}
