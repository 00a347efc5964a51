//! The machines' network: a bridge with a DHCP and DNS server, in a network namespace without a
//! route to the outside.

use crate::shell;
use anyhow::Context as _;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub const BRIDGE: &str = "lan";
/// The bridge's own address. It is the machines' router and name server.
pub const ROUTER: Ipv4Addr = address(1);

/// An address in the subnet that the examples in the documentation use.
pub const fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, host)
}

/// A process that is killed when it is dropped.
pub struct Daemon(pub Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        // Both calls fail only if the process has already ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Network {
    namespace: String,
    /// Holds the disks and logs. The logs stay after the run.
    directory: PathBuf,
    /// The MAC and IP address of each machine, by its name.
    leases: RefCell<BTreeMap<String, (String, Ipv4Addr)>>,
    dnsmasq: RefCell<Option<Daemon>>,
}

impl Network {
    /// # Errors
    /// When the namespace can't be created, which needs root.
    pub fn create(root: &Path, scenario: &str) -> anyhow::Result<Self> {
        let directory = shell::target_dir(root)?.join("vm").join(scenario);
        if directory.exists() {
            disk::remove_tree(&directory).context("failed to remove the files of the last run")?;
        }
        fs::create_dir_all(&directory)?;
        let namespace = format!("trireme-vm-{}", std::process::id());
        shell::run(Command::new("ip").args(["netns", "add", &namespace]))?;
        let network = Self {
            namespace,
            directory,
            leases: RefCell::default(),
            dnsmasq: RefCell::default(),
        };
        network.ip("link set lo up")?;
        network.ip(&format!(
            "link add {BRIDGE} address 02:00:00:00:00:01 up type bridge"
        ))?;
        network.ip(&format!("address add {ROUTER}/24 dev {BRIDGE}"))?;
        Ok(network)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns a command that runs on the router.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.namespace));
        command.arg(program).current_dir(&self.directory);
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
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.file(log))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn();
        Ok(Daemon(
            child.with_context(|| format!("failed to start {command:?}"))?,
        ))
    }

    /// # Errors
    /// When `ip` fails.
    pub fn ip(&self, arguments: &str) -> anyhow::Result<()> {
        shell::output(self.command("ip").args(arguments.split(' '))).map(drop)
    }

    /// Assigns `address` to the machine `name` in DHCP and DNS.
    ///
    /// # Errors
    /// When dnsmasq can't be started.
    pub fn assign(&self, name: &str, mac: &str, address: Ipv4Addr) -> anyhow::Result<()> {
        let mut leases = self.leases.borrow_mut();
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
        self.dnsmasq.replace(None);
        self.dnsmasq
            .replace(Some(self.spawn(&mut dnsmasq, "dnsmasq.log")?));
        Ok(())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Err(error) = shell::run(Command::new("ip").args(["netns", "delete", &self.namespace])) {
            eprintln!("failed to delete the network namespace: {error:#}");
        }
    }
}
