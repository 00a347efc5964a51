//! The machines. Each one is a network namespace on a common bridge, with a small disk.
//!
//! ```text
//!   clients, bridge `stores` (10.213.0.254) ── vN ═ veth ═ eth0 (10.213.0.N) in its own namespace
//! ```
//!
//! Everything is created in the network and mount namespaces in which the program was started,
//! and disappears with them: see [`enter`]. The disks are in memory and limited in size, so they
//! can fill up, and a sync costs nothing.

use crate::shell::run;
use anyhow::{Context as _, bail};
use chaos_engine::{Effect, End};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Set when the program is already in its own namespaces.
const INSIDE: &str = "TRIREME_CHAOS_INSIDE";
/// The size of each machine's disk in MiB.
const DISK_MIB: usize = 256;
/// The name of the file that fills a disk.
const FILLER: &str = "filler";

/// Starts this program again in its own network and mount namespaces. Returns if it is already there.
///
/// # Errors
/// When the system doesn't allow it. Root is required.
pub fn enter() -> anyhow::Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(());
    }
    if !rustix::process::geteuid().is_root() {
        bail!("network namespaces need root");
    }
    let program = std::env::current_exe().context("the program's own path")?;
    let error = Command::new("unshare")
        .args(["--net", "--mount", "--propagation", "private", "--"])
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1")
        .exec();
    Err(error).context("starting in namespaces: is unshare installed?")
}

/// The address of a machine, by its number from 0.
pub fn address(place: usize) -> String {
    format!("10.213.0.{}", place + 1)
}

/// All machines. They disappear with the namespaces.
pub struct Places {
    base: PathBuf,
    names: Vec<&'static str>,
}

impl Places {
    /// # Errors
    /// When a command of the system fails.
    pub fn make(base: &Path, names: &[&'static str]) -> anyhow::Result<Self> {
        fs::create_dir_all("/run/netns")?;
        // This mount is only visible in the current mount namespace.
        run("mount -t tmpfs none /run/netns")?;
        run("ip link set lo up")?;
        run("ip link add stores type bridge")?;
        run("ip addr add 10.213.0.254/24 dev stores")?;
        run("ip link set stores up")?;
        run("nft add table bridge chaos")?;
        for hook in ["forward", "input", "output"] {
            run(&format!(
                "nft add chain bridge chaos {hook} {{ type filter hook {hook} priority 0 ; }}"
            ))?;
        }
        for (place, name) in names.iter().enumerate() {
            let address = address(place);
            let port = port(place);
            run(&format!("ip netns add {name}"))?;
            run(&format!(
                "ip link add {port} type veth peer name eth0 netns {name}"
            ))?;
            run(&format!("ip link set {port} master stores up"))?;
            run(&format!("ip -n {name} link set lo up"))?;
            run(&format!("ip -n {name} addr add {address}/24 dev eth0"))?;
            run(&format!("ip -n {name} link set eth0 up"))?;
            let disk = base.join(name);
            fs::create_dir_all(&disk)?;
            run(&format!(
                "mount -t tmpfs -o size={DISK_MIB}m none {}",
                disk.display()
            ))?;
        }
        Ok(Self {
            base: base.to_owned(),
            names: names.to_vec(),
        })
    }

    pub fn names(&self) -> &[&'static str] {
        &self.names
    }

    pub fn disk(&self, place: usize) -> PathBuf {
        self.base.join(self.names[place])
    }

    /// The data directory on a machine's disk.
    pub fn data(&self, place: usize) -> PathBuf {
        self.disk(place).join("data")
    }

    /// The log file of a process. It isn't on the disk of a machine.
    pub fn log(&self, process: &str) -> PathBuf {
        self.base.join(format!("{process}.log"))
    }

    /// Drops the packets that these effects name, and no others.
    ///
    /// # Errors
    /// When a command of the system fails.
    pub fn drop_packets(&self, effects: &BTreeSet<Effect>) -> anyhow::Result<()> {
        let mut rules = String::from("nft flush table bridge chaos");
        for effect in effects {
            let (link, percent) = match *effect {
                Effect::Drop(link) => (link, 100),
                Effect::Loss(link, percent) => (link, percent),
                _ => continue,
            };
            // The clients are at the bridge itself.
            let passage = match (link.from, link.to) {
                (End::Machine(from), End::Machine(to)) => {
                    format!("forward iifname {} oifname {}", port(from), port(to))
                }
                (End::Machine(from), End::Clients) => format!("input iifname {}", port(from)),
                (End::Clients, End::Machine(to)) => format!("output oifname {}", port(to)),
                (End::Clients, End::Clients) => continue,
            };
            rules += &format!(
                " ; add rule bridge chaos {passage} numgen random mod 100 <= {} drop",
                percent - 1
            );
        }
        run(&rules)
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

fn port(place: usize) -> String {
    format!("v{}", place + 1)
}
