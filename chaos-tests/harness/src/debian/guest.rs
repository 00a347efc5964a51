//! One machine: its power, and a shell on it over SSH.

use super::container::Container;
use super::image::{Image, USER};
use super::kind::Kind;
use super::network::{self, BRIDGE, Daemon, Network};
use super::report::wait;
use crate::shell;
use anyhow::{Context as _, bail, ensure};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};

/// A command that hasn't ended after this time has failed.
const COMMAND_TIMEOUT: &str = "20m";
/// Kernel options that turn off hardening and watchdogs, which are costly on an emulated processor.
const FOR_EMULATION: &str = "mitigations=off init_on_alloc=0 nowatchdog tsc=reliable";
/// The value of QEMU's `-rtc base` for a correct clock.
pub const CORRECT_CLOCK: &str = "utc";

pub struct Machine<'a> {
    pub name: &'static str,
    pub address: Ipv4Addr,
    pub network: &'a Network,
    mac: String,
    cores: usize,
    image: Image,
    kind: Kind,
    /// `None` while the machine is off.
    power: Option<Power>,
}

/// What runs a machine. Dropping it cuts the power.
enum Power {
    Qemu(Daemon),
    Container { _running: Container },
}

impl<'a> Machine<'a> {
    /// Creates a machine with a new disk, and turns it on. `host` is the last byte of its address.
    ///
    /// # Errors
    /// When the disk or the network device can't be created.
    pub fn create(
        network: &'a Network,
        kind: Kind,
        image: &Image,
        name: &'static str,
        host: u8,
        cores: usize,
    ) -> anyhow::Result<Self> {
        let mut machine = Self {
            name,
            address: network::address(host),
            network,
            mac: format!("02:00:00:00:01:{host:02x}"),
            cores,
            image: image.clone(),
            kind,
            power: None,
        };
        network.assign(name, &machine.mac, machine.address)?;
        let disk = machine.disk();
        match kind {
            Kind::Virtual => {
                network.ip(&format!("tuntap add {name} mode tap"))?;
                network.ip(&format!("link set {name} master {BRIDGE} up"))?;
                let mut create = network.command("qemu-img");
                create.args(["create", "-f", "qcow2", "-F", "raw", "-b"]);
                shell::output(create.arg(image.disk()).arg(&disk))?;
                machine.power_on(CORRECT_CLOCK)?;
            }
            Kind::Container => {
                let mut copy = network.command("cp");
                shell::output(copy.arg("--sparse=always").arg(image.disk()).arg(&disk))?;
                machine.boot_container()?;
            }
        }
        Ok(machine)
    }

    /// Turns the machine on with its hardware clock at `clock`, a time such as `2020-01-01T00:00:00`.
    ///
    /// # Errors
    /// When QEMU can't be started, or the machine is a container.
    pub fn power_on(&mut self, clock: &str) -> anyhow::Result<()> {
        ensure!(self.kind == Kind::Virtual, "a container has no clock of its own");
        let name = self.name;
        let mac = &self.mac;
        let mut qemu = self.network.command("qemu-system-x86_64");
        // The first accelerator that works is used, unless the variable names one.
        let accelerators = std::env::var("TRIREME_VM_ACCELERATOR");
        qemu.args([
            "-machine",
            &format!("accel={}", accelerators.as_deref().unwrap_or("kvm:tcg")),
        ]);
        // Baseline x86-64, on which the package must run. It is also quick to emulate.
        qemu.args(["-cpu", "kvm64", "-nodefaults", "-display", "none"]);
        // A machine with several cores may run several local clusters.
        qemu.args(["-m", if self.cores > 1 { "4096" } else { "2560" }]);
        qemu.args(["-smp", &self.cores.to_string()]);
        qemu.args(["-serial", "stdio", "-device", "virtio-rng-pci"]);
        qemu.args(["-rtc", &format!("base={clock}")]);
        qemu.args(["-drive", &format!("file={},if=virtio", self.disk())]);
        qemu.arg("-nic").arg(format!(
            "tap,ifname={name},script=no,downscript=no,model=virtio-net-pci,mac={mac}"
        ));
        qemu.arg("-kernel").arg(self.image.kernel());
        qemu.arg("-initrd").arg(self.image.initrd());
        qemu.arg("-append").arg(format!(
            "root=/dev/vda console=ttyS0 quiet {FOR_EMULATION} systemd.hostname={name}"
        ));
        let qemu = self.network.spawn(&mut qemu, &format!("{name}.console"))?;
        self.power = Some(Power::Qemu(qemu));
        Ok(())
    }

    /// Turns a machine of either kind on after a power cut, and waits until it has booted.
    ///
    /// # Errors
    /// When it doesn't boot.
    pub fn power_on_again(&mut self) -> anyhow::Result<()> {
        match self.kind {
            Kind::Virtual => self.power_on(CORRECT_CLOCK)?,
            Kind::Container => self.boot_container()?,
        }
        self.wait_for_boot()
    }

    fn boot_container(&mut self) -> anyhow::Result<()> {
        self.power = Some(Power::Container {
            _running: Container::boot(self.network, self.name, &self.mac, &self.disk())?,
        });
        Ok(())
    }

    /// Cuts the power. A virtual machine loses its page cache; a container doesn't.
    pub fn cut_power(&mut self) {
        self.power = None;
        self.disconnect();
    }

    /// Shuts the machine down in order, and waits until it is off.
    ///
    /// # Errors
    /// When it stays on.
    pub fn shut_down(&mut self) -> anyhow::Result<()> {
        self.run_detached("systemctl poweroff")?;
        let Some(Power::Qemu(qemu)) = &mut self.power else {
            bail!("{} isn't running under QEMU", self.name);
        };
        wait("the machine is off", || {
            qemu.0.try_wait()?.context("QEMU is running")
        })?;
        self.cut_power();
        Ok(())
    }

    /// Waits until systemd has finished the boot.
    ///
    /// # Errors
    /// When the machine doesn't respond, or its boot doesn't finish.
    pub fn wait_for_boot(&self) -> anyhow::Result<()> {
        wait(&format!("{} has booted", self.name), || {
            let state = self.query("systemctl is-system-running --wait || true")?;
            ensure!(["running", "degraded"].contains(&state.trim()), "{state}");
            Ok(())
        })
    }

    /// Lets the DHCP server assign another address, and lets the machine ask for it.
    ///
    /// # Errors
    /// When the machine doesn't respond at the new address.
    pub fn change_address(&mut self, address: Ipv4Addr) -> anyhow::Result<()> {
        self.network.assign(self.name, &self.mac, address)?;
        self.run_detached("sh -c 'networkctl reconfigure $(cd /sys/class/net && echo en*)'")?;
        self.disconnect();
        self.address = address;
        self.wait_for_boot()
    }

    /// Runs a command as the user, and prints it with its output.
    ///
    /// # Errors
    /// When the command fails.
    pub fn run(&self, command: &str) -> anyhow::Result<String> {
        self.run_with_input(command, "")
    }

    /// Like [`Self::run`], with `input` on the command's standard input.
    ///
    /// # Errors
    /// When the command fails.
    pub fn run_with_input(&self, command: &str, input: &str) -> anyhow::Result<String> {
        println!("{}$ {command}", self.name);
        let mut ssh = self.ssh(&format!("exec 2>&1; set -eo pipefail; {command}"));
        let mut child = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdin = child.stdin.take();
        stdin.context("no pipe")?.write_all(input.as_bytes())?;
        let mut output = String::new();
        for line in BufReader::new(child.stdout.take().context("no pipe")?).lines() {
            let line = line?;
            println!("    {line}");
            output.extend([&line, "\n"]);
        }
        let status = child.wait()?;
        ensure!(status.success(), "`{command}` failed on {}: {status}", self.name);
        Ok(output)
    }

    /// Runs a command as the user, and prints nothing.
    ///
    /// # Errors
    /// When the command fails.
    pub fn query(&self, command: &str) -> anyhow::Result<String> {
        shell::quiet_output(&mut self.ssh(command)).with_context(|| format!("on {}", self.name))
    }

    /// Copies a file into the user's home directory.
    ///
    /// # Errors
    /// When the file can't be read or written.
    pub fn upload(&self, file: &Path, name: &str) -> anyhow::Result<()> {
        let content = fs::File::open(file).with_context(|| format!("failed to open {}", file.display()))?;
        shell::quiet_output(self.ssh(&format!("cat > {name}")).stdin(content)).map(drop)
    }

    /// Starts a command that breaks the connection, after the connection has returned.
    fn run_detached(&self, command: &str) -> anyhow::Result<()> {
        let timer = "--on-active=2 --timer-property=AccuracySec=1";
        self.run(&format!("sudo systemd-run {timer} {command}")).map(drop)
    }

    fn disk(&self) -> String {
        format!("{}.disk", self.name)
    }

    /// All commands share one connection, because a handshake takes seconds on an emulated processor.
    fn connection(&self) -> Command {
        let mut ssh = self.network.command("timeout");
        ssh.args([COMMAND_TIMEOUT, "ssh", "-F", "none", "-l", USER, "-i"]);
        ssh.arg(self.image.key());
        for option in [
            "BatchMode=yes",
            "IdentitiesOnly=yes",
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
            "LogLevel=error",
            "ConnectTimeout=60",
            "ServerAliveInterval=60",
            "ControlMaster=auto",
            "ControlPersist=30m",
            &format!("ControlPath={}.ssh", self.name),
        ] {
            ssh.args(["-o", option]);
        }
        ssh
    }

    fn ssh(&self, command: &str) -> Command {
        let mut ssh = self.connection();
        ssh.arg(self.address.to_string()).arg(command);
        ssh
    }

    fn disconnect(&self) {
        // This fails if there is no connection.
        let _ = self.connection().args(["-O", "exit", self.name]).output();
    }
}

impl Drop for Machine<'_> {
    fn drop(&mut self) {
        let journal = self.query("sudo journalctl --no-pager --output=short-precise");
        let file = self.network.file(&format!("{}.journal", self.name));
        if let Err(error) = journal.and_then(|journal| Ok(fs::write(file, journal)?)) {
            eprintln!("failed to save the journal of {}: {error:#}", self.name);
        }
        self.cut_power();
        if let Err(error) = fs::remove_file(self.network.file(&self.disk())) {
            eprintln!("failed to remove the disk of {}: {error}", self.name);
        }
    }
}
