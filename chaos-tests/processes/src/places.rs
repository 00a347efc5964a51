//! The machines. Each one is a network namespace on a common switch, with a small disk.
//! This program and its clients have a port of their own.
//!
//! The disks are in memory and limited in size, so they can fill up, and a sync costs nothing.
//! They disappear with the program's mount namespace.

use anyhow::Context as _;
use chaos_engine::{Effect, End};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use test_harness::host::output;
use test_harness::switch::{BRIDGE, Namespace, Switch};
use test_harness::{Daemons, StoreMember};

/// The name of both ends of this program's link.
const CLIENTS: &str = "clients";
/// The size of each machine's disk in MiB.
const DISK_MIB: usize = 256;
/// The name of the file that fills a disk.
const FILLER: &str = "filler";

/// The address of a machine, by its number from 0.
pub fn address(place: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 213, 0, place as u8 + 1)
}

/// All machines.
pub struct Places {
    /// It has the logs, which aren't on the disk of a machine.
    pub base: PathBuf,
    names: Vec<&'static str>,
    switch: Switch,
    namespaces: Vec<Namespace>,
}

impl Places {
    /// # Errors
    /// When a command of the system fails.
    pub fn create(base: &Path, names: &[&'static str]) -> anyhow::Result<Self> {
        let switch = Switch::create("switch")?;
        ip(&format!(
            "link add {CLIENTS} up type veth peer name {CLIENTS} netns switch"
        ))?;
        switch
            .namespace
            .ip(&format!("link set {CLIENTS} master {BRIDGE} up"))?;
        ip(&format!("address add 10.213.0.254/24 dev {CLIENTS}"))?;
        let mut namespaces = Vec::new();
        for (place, name) in names.iter().enumerate() {
            let namespace = Namespace::create(name)?;
            switch.plug_in(name, &namespace, "eth0")?;
            namespace.ip(&format!("address add {}/24 dev eth0", address(place)))?;
            namespace.ip("link set eth0 up")?;
            namespaces.push(namespace);
            let options = format!("--mkdir -t tmpfs -o size={DISK_MIB}m none");
            output(
                Command::new("mount")
                    .args(options.split(' '))
                    .arg(base.join(name)),
            )?;
        }
        Ok(Self {
            base: base.to_owned(),
            names: names.to_vec(),
            switch,
            namespaces,
        })
    }

    /// Starts a machine's member, unless it runs. `words` are the program and its arguments.
    pub fn start(&self, place: usize, words: &[String], daemons: &mut Daemons) -> anyhow::Result<()> {
        let name = self.names[place];
        if daemons.pid(name).is_some() {
            return Ok(());
        }
        let mut command = self.namespaces[place].command(&words[0]);
        command.args(&words[1..]);
        daemons.spawn(name, command.get_program(), command.get_args())
    }

    /// Returns etcd's flags for a machine's member.
    pub fn store_flags(&self, place: usize) -> Vec<String> {
        let member = |place: usize| StoreMember {
            name: self.names[place].to_owned(),
            address: (address(place), 2379).into(),
            peer_port: 2380,
            data: self.data(place).display().to_string(),
        };
        let all: Vec<StoreMember> = (0..self.names.len()).map(member).collect();
        all[place].flags("http", &all)
    }

    pub fn names(&self) -> &[&'static str] {
        &self.names
    }

    fn disk(&self, place: usize) -> PathBuf {
        self.base.join(self.names[place])
    }

    /// The data directory on a machine's disk.
    fn data(&self, place: usize) -> PathBuf {
        self.disk(place).join("data")
    }

    /// Drops the packets that these effects name, and no others.
    ///
    /// # Errors
    /// When a command of the system fails.
    pub fn drop_packets(&self, effects: &BTreeSet<Effect>) -> anyhow::Result<()> {
        let port = |end| match end {
            End::Machine(place) => self.names[place],
            End::Clients => CLIENTS,
        };
        let mut matches = Vec::new();
        for effect in effects {
            let (link, percent) = match *effect {
                Effect::Drop(link) => (link, 100),
                Effect::Loss(link, percent) => (link, percent),
                _ => continue,
            };
            matches.push(format!(
                "iifname {:?} oifname {:?} numgen random mod 100 <= {}",
                port(link.from),
                port(link.to),
                percent - 1
            ));
        }
        self.switch.drop_packets(&matches)
    }

    /// Fills the disk of a machine.
    ///
    /// # Errors
    /// When the disk fails for another reason than being full.
    pub fn fill(&self, place: usize) -> anyhow::Result<()> {
        let mut filler = File::create(self.disk(place).join(FILLER))?;
        for size in [1 << 20, 4 << 10] {
            let piece = vec![0; size];
            loop {
                match filler.write_all(&piece) {
                    Ok(()) => {}
                    Err(error) if error.kind() == std::io::ErrorKind::StorageFull => break,
                    Err(error) => return Err(error).context("filling a disk"),
                }
            }
        }
        Ok(())
    }

    /// Frees the disk again.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn clear(&self, place: usize) -> anyhow::Result<()> {
        match fs::remove_file(self.disk(place).join(FILLER)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Removes the data of a machine on which nothing runs.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn wipe(&self, place: usize) -> anyhow::Result<()> {
        match fs::remove_dir_all(self.data(place)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

fn ip(line: &str) -> anyhow::Result<String> {
    output(Command::new("ip").args(line.split(' ')))
}
