//! One machine: its power, and a shell on it over SSH.

use super::container::Container;
use super::network::{self, Network};
use crate::backend::Backend;
use crate::host::{Daemon, output};
use crate::machine::Machine;
use crate::switch::BRIDGE;
use crate::wait;
use anyhow::{Context as _, bail};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// A command that hasn't ended after this time has failed.
const COMMAND_TIMEOUT: &str = "20m";
/// Kernel options that turn off hardening and watchdogs, which are costly on an emulated processor.
const FOR_EMULATION: &str = "mitigations=off init_on_alloc=0 nowatchdog tsc=reliable";
/// The operator's account in the image.
const USER: &str = "user";

#[derive(Clone, Copy)]
pub enum Kind {
    /// A virtual machine under QEMU, with Debian's kernel and a clock of its own.
    Virtual,
    /// A system container. It runs at native speed without KVM, but has the host's kernel and clock.
    Container,
}

struct Guest {
    name: &'static str,
    address: Ipv4Addr,
    mac: String,
    cores: usize,
    image: PathBuf,
    kind: Kind,
    /// `None` while the machine is off.
    power: Option<Power>,
    network: Arc<Network>,
}

/// What runs a machine. Dropping it cuts the power.
enum Power {
    Qemu(Daemon),
    Container { _running: Container },
}

/// Boots machines with new disks. `image` is the directory that `cargo xtask vm` builds.
///
/// # Errors
/// When a machine can't be created, or doesn't boot.
pub fn boot(
    network: &Arc<Network>,
    kind: Kind,
    image: &Path,
    names: &[&'static str],
) -> anyhow::Result<Vec<Machine>> {
    wait::allow_for_emulation();
    let mut machines = Vec::new();
    let hosts: Vec<(&'static str, u8)> = names.iter().copied().zip(11..).collect();
    let cores = std::thread::available_parallelism()?.get();
    // An emulated machine that gets much less than a core gives up waiting for its disk.
    for group in hosts.chunks(cores) {
        for &(name, host) in group {
            let mut guest = Guest {
                name,
                address: network::address(host),
                mac: format!("02:00:00:00:01:{host:02x}"),
                cores: (cores / names.len()).clamp(1, 4),
                image: image.to_owned(),
                kind,
                power: None,
                network: Arc::clone(network),
            };
            guest.create_devices()?;
            guest.power_on(None)?;
            let address = guest.address.to_string();
            machines.push(Machine::new(name, address, network.file(""), Box::new(guest)));
        }
        machines.iter().try_for_each(Machine::wait_for_boot)?;
    }
    Ok(machines)
}

impl Backend for Guest {
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let quote = |word: &&str| format!(" '{}'", word.replace('\'', r"'\''"));
        let words: String = [program].iter().chain(args).map(quote).collect();
        self.shell(&format!("sudo{words}"))
    }

    fn shell(&self, script: &str) -> Command {
        let mut ssh = self.connection();
        ssh.arg(self.address.to_string()).arg(script);
        ssh
    }

    fn has_systemd(&self) -> bool {
        true
    }

    fn cut_power(&mut self) {
        self.power = None;
        self.disconnect();
    }

    fn power_on(&mut self, clock: Option<&str>) -> anyhow::Result<()> {
        self.power = Some(match self.kind {
            Kind::Virtual => self.start_qemu(clock.unwrap_or("utc"))?,
            Kind::Container if clock.is_some() => bail!("a container has no clock of its own"),
            Kind::Container => Power::Container {
                _running: Container::boot(&self.network, self.name, &self.mac, &self.disk())?,
            },
        });
        Ok(())
    }

    fn shut_down(&mut self) -> anyhow::Result<()> {
        self.run_detached("systemctl poweroff")?;
        let Some(Power::Qemu(qemu)) = &mut self.power else {
            bail!("{} isn't running under QEMU", self.name);
        };
        wait::until("the machine is off", || {
            qemu.0.try_wait()?.context("QEMU is running")
        })?;
        self.cut_power();
        Ok(())
    }

    /// Lets the DHCP server assign the address, and lets the machine ask for it.
    fn change_address(&mut self, _old: &str, new: &str) -> anyhow::Result<()> {
        let address = new.parse()?;
        self.network.assign(self.name, &self.mac, address)?;
        self.run_detached("sh -c 'networkctl reconfigure $(cd /sys/class/net && echo en*)'")?;
        self.disconnect();
        self.address = address;
        Ok(())
    }
}

impl Guest {
    fn create_devices(&self) -> anyhow::Result<()> {
        let Self { name, network, .. } = self;
        network.assign(name, &self.mac, self.address)?;
        let (program, flags) = match self.kind {
            Kind::Virtual => {
                network.ip(&format!("tuntap add {name} mode tap"))?;
                network.ip(&format!("link set {name} master {BRIDGE} up"))?;
                ("qemu-img", "create -f qcow2 -F raw -b")
            }
            Kind::Container => ("cp", "--sparse=always"),
        };
        let mut copy = network.command(program);
        copy.args(flags.split(' ')).arg(self.image.join("disk.raw"));
        output(copy.arg(self.disk())).map(drop)
    }

    fn start_qemu(&self, clock: &str) -> anyhow::Result<Power> {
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
        qemu.arg("-kernel").arg(self.image.join("vmlinuz"));
        qemu.arg("-initrd").arg(self.image.join("initrd.img"));
        qemu.arg("-append").arg(format!(
            "root=/dev/vda console=ttyS0 quiet {FOR_EMULATION} systemd.hostname={name}"
        ));
        let qemu = self.network.spawn(&mut qemu, &format!("{name}.console"))?;
        Ok(Power::Qemu(qemu))
    }

    /// Starts a command that breaks the connection, after the connection has returned.
    fn run_detached(&self, command: &str) -> anyhow::Result<()> {
        let timer = "--on-active=2 --timer-property=AccuracySec=1";
        output(&mut self.shell(&format!("sudo systemd-run {timer} {command}"))).map(drop)
    }

    fn disk(&self) -> String {
        format!("{}.disk", self.name)
    }

    /// All commands share one connection, because a handshake takes seconds on an emulated processor.
    fn connection(&self) -> Command {
        let mut ssh = self.network.command("timeout");
        ssh.args([COMMAND_TIMEOUT, "ssh", "-F", "none", "-l", USER, "-i"]);
        ssh.arg(self.image.join("key"));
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

    fn disconnect(&self) {
        // This fails if there is no connection.
        let _ = self.connection().args(["-O", "exit", self.name]).output();
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(self.network.file(&self.disk())) {
            eprintln!("failed to remove the disk of {}: {error}", self.name);
        }
    }
}
