//! The machines' network: a bridge with a DHCP and DNS server, in a network namespace without a
//! route to the outside.

use crate::host::Daemon;
use crate::switch::{BRIDGE, Switch};
use anyhow::Context as _;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;

/// The bridge's own address. It is the machines' router and name server.
pub const ROUTER: Ipv4Addr = address(1);

/// An address in the subnet that the examples in the documentation use.
pub const fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, host)
}

pub struct Network {
    pub(super) switch: Switch,
    /// Holds the disks and logs. The logs stay after the run.
    directory: PathBuf,
    /// The MAC and IP address of each machine, by its name.
    leases: Mutex<BTreeMap<String, (String, Ipv4Addr)>>,
    dnsmasq: Mutex<Option<Daemon>>,
}

impl Network {
    /// # Errors
    /// When the namespace can't be created, which needs root.
    pub fn create(directory: PathBuf) -> anyhow::Result<Self> {
        trireme_host::files::remove_tree(&directory).context("failed to remove the files of the last run")?;
        std::fs::create_dir_all(&directory)?;
        let network = Self {
            switch: Switch::create(&format!("trireme-vm-{}", std::process::id()))?,
            directory,
            leases: Mutex::default(),
            dnsmasq: Mutex::default(),
        };
        network.ip(&format!("address add {ROUTER}/24 dev {BRIDGE}"))?;
        Ok(network)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns a command that runs on the router.
    pub fn command(&self, program: &str) -> Command {
        let mut command = self.switch.namespace.command(program);
        command.current_dir(&self.directory);
        for proxy in ["http_proxy", "https_proxy", "all_proxy"] {
            command.env_remove(proxy).env_remove(proxy.to_uppercase());
        }
        command
    }

    /// Starts `command` in the background, with its output in the file `log`.
    ///
    /// # Errors
    /// When the program can't be started.
    pub fn spawn(&self, command: &mut Command, log: &str) -> anyhow::Result<Daemon> {
        Daemon::spawn(command, &self.file(log))
    }

    /// # Errors
    /// When `ip` fails.
    pub fn ip(&self, arguments: &str) -> anyhow::Result<()> {
        self.switch.namespace.ip(arguments)
    }

    /// Assigns `address` to the machine `name` in DHCP and DNS.
    ///
    /// # Errors
    /// When dnsmasq can't be started.
    pub fn assign(&self, name: &str, mac: &str, address: Ipv4Addr) -> anyhow::Result<()> {
        let mut leases = self.leases.lock();
        leases.insert(name.to_owned(), (mac.to_owned(), address));
        let mut dnsmasq = self.command("dnsmasq");
        dnsmasq.args([
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--pid-file=",
            "--log-facility=-",
            "--no-resolv",
            "--no-hosts",
            "--no-ping",
            "--local=/#/",
            "--domain=test",
            "--leasefile-ro",
            "--dhcp-authoritative",
        ]);
        dnsmasq.arg(format!("--dhcp-range={},static,24h", self::address(0)));
        for (name, (mac, address)) in leases.iter() {
            dnsmasq.arg(format!("--dhcp-host={mac},{address}"));
            dnsmasq.arg(format!("--host-record={name}.test,{name},{address}"));
        }
        // The old server must release its ports first.
        *self.dnsmasq.lock() = None;
        *self.dnsmasq.lock() = Some(self.spawn(&mut dnsmasq, "dnsmasq.log")?);
        Ok(())
    }
}
