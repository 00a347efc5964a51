//! A file system of a machine's own, which a test can make hang.

use crate::machine::Machine;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

pub struct Disk {
    freezer: Command,
}

impl Disk {
    /// Mounts a new file system on `directory`. It goes away with the machine.
    /// [`Machine::path`] doesn't lead into it.
    pub fn mount(machine: &Machine, directory: &str) -> Self {
        let script = "truncate -s 4G $0/disk; mkfs.ext4 -q -m 0 -J size=16 $0/disk; mount -o loop $0/disk $0";
        machine.run("sh", &["-ec", script, directory]);
        // Processes that wait for a frozen file system can't be killed.
        // So a process of its own thaws it when its input ends, even if the test is killed.
        let script = "trap '' PIPE; fsfreeze --freeze $0 || exit; echo; cat; fsfreeze --unfreeze $0";
        let mut freezer = machine.command("sh", &["-c", script, directory]);
        freezer
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0);
        Self { freezer }
    }

    /// Blocks all writes while `work` runs. `work` must not kill the machine.
    ///
    /// # Panics
    /// When the file system can't be frozen or thawed.
    pub fn hang_during(&mut self, work: impl FnOnce()) {
        let mut freezer = self.freezer.spawn().expect("nsenter");
        let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            freezer
                .stdout
                .as_mut()
                .expect("a pipe")
                .read_exact(&mut [0])
                .expect("frozen");
            work();
        }));
        let thawed = freezer.wait().expect("its status");
        assert!(worked.is_ok() && thawed.success(), "failed with a hung disk");
    }
}
