//! Injects faults into a local cluster, for both `trireme fault` and `trireme chaos`.
//!
//! - Network faults are kept in a list. After each change, the kernel's rules are generated again
//!   from the whole list. Frames are dropped and delayed at the switch and at the machines'
//!   interfaces, so pods are affected too.
//! - The delay between regions isn't a fault. It stays when everything is healed.
//! - The faults of pods have a list too. All other faults are detected from the state of processes, disks
//!   and clocks, so healing needs no record of them.
//! - Network faults also apply to the host: a machine that is cut off from all others can't be
//!   reached from the host.
//! - Nothing here prints, because healing must also work when the terminal is gone.

mod adapter;
pub mod command;
pub(super) mod kernel;
mod queues;
mod switch;

pub use adapter::{Adapter, access, inventory};

use crate::cluster::disk::Disk;
use crate::cluster::forwarder::{self, FORWARDER};
use crate::cluster::{Cluster, pause};
use crate::machine;
use crate::profile::{Machine, Profile};
use anyhow::{Context as _, ensure};
use chaos_runner::links::{Link, Links};
use chaos_runner::pod_faults;
use rustix::process::Signal;
use std::path::PathBuf;
use trireme_host::files;
use trireme_host::process::{self, Identity};

pub const NO_DISKS: &str = "the store shares the host's disk; \
                            `trireme up --topology TOPOLOGY --store-disk 2Gi` gives each member of a new cluster its own";

/// Kills all processes of a machine. Unlike in a power failure, unsynced writes survive.
pub async fn kill(profile: &Profile, machine: &str) -> anyhow::Result<()> {
    // A process that waits for a frozen disk can't exit.
    own_disks(profile, machine).iter().try_for_each(Disk::thaw)?;
    process::kill(&namespace_processes(profile, machine)).await?;
    kernel::silence(profile, machine);
    Ok(())
}

/// Like [`kill`], but the machine's own disks lose what wasn't synced, and its mounts are gone as
/// after a boot.
pub async fn cut_power(profile: &Profile, name: &str) -> anyhow::Result<()> {
    let disks = disks(profile, name)?;
    restore_power(profile, name).await?;
    kill(profile, name).await?;
    files::write(&power_mark(profile, name), b"", files::PUBLIC)?;
    disks.iter().try_for_each(Disk::lose_power)?;
    restore_power(profile, name).await
}

/// Gives a machine its disks and namespaces back after [`cut_power`], also if that was interrupted.
pub async fn restore_power(profile: &Profile, name: &str) -> anyhow::Result<()> {
    if lacks_power(profile, name) {
        let machine = profile.known_machine(name)?;
        machine::remove(profile, machine)?;
        for disk in own_disks(profile, name) {
            disk.recover().await?;
        }
        machine::make(profile, machine)?;
        files::remove(&power_mark(profile, name))?;
    }
    Ok(())
}

/// Whether a power cut is unfinished. The machine must not start then: it would use the host's directories.
pub fn lacks_power(profile: &Profile, machine: &str) -> bool {
    power_mark(profile, machine).exists()
}

fn power_mark(profile: &Profile, machine: &str) -> PathBuf {
    profile.run_directory().join(format!("{machine}.power-cut"))
}

/// Makes the wall clock of a machine's components go ahead by `seconds`. Zero sets it right.
pub fn shift_clock(profile: &Profile, machine: &str, seconds: i32) -> anyhow::Result<()> {
    let file = clock_file(profile, machine);
    match seconds {
        0 if file.exists() => files::remove(&file),
        0 => Ok(()),
        _ => files::write(&file, seconds.to_string().as_bytes(), files::PUBLIC),
    }
}

pub fn clock_file(profile: &Profile, machine: &str) -> PathBuf {
    profile.run_directory().join(format!("{machine}.clock"))
}

/// Whether the machine has a process that follows its [`clock_file`].
pub fn has_own_clock(cluster: &Cluster, name: &str) -> bool {
    let is_simulator = cluster
        .profile
        .simulators
        .iter()
        .any(|simulator| simulator.name == name);
    !is_simulator && cluster.processes.find(name).is_some()
}

/// Suspends all processes of a machine.
pub fn pause(profile: &Profile, machine: &str) {
    for process in namespace_processes(profile, machine) {
        process.signal(Signal::STOP);
    }
    kernel::silence(profile, machine);
}

/// Resumes a machine's processes, and starts the machine if it isn't running.
pub fn revive(cluster: &Cluster, machine: &str) -> anyhow::Result<()> {
    resume(&cluster.profile, machine);
    cluster.start_again(machine)
}

fn resume(profile: &Profile, machine: &str) {
    kernel::wake(profile, machine);
    for process in namespace_processes(profile, machine) {
        process.signal(Signal::CONT);
    }
}

/// # Errors
/// When the machine has no store member with a disk of its own.
pub fn store_disk<'a>(profile: &'a Profile, machine: &str) -> anyhow::Result<Disk<'a>> {
    profile.store_disk_mib.context(NO_DISKS)?;
    let disk = profile
        .machine(machine)
        .and_then(|machine| Disk::for_store(profile, machine));
    disk.with_context(|| format!("{machine} has no member of the store"))
}

/// # Errors
/// When the machine has no disk of its own.
pub fn disks<'a>(profile: &'a Profile, machine: &str) -> anyhow::Result<Vec<Disk<'a>>> {
    match own_disks(profile, machine) {
        none if none.is_empty() => store_disk(profile, machine).map(|disk| vec![disk]),
        disks => Ok(disks),
    }
}

fn own_disks<'a>(profile: &'a Profile, machine: &str) -> Vec<Disk<'a>> {
    let disks = profile
        .machine(machine)
        .map(|machine| Disk::all_of(profile, machine));
    disks.unwrap_or_default()
}

/// Ends the faults of a machine's disks.
pub fn heal_disk(profile: &Profile, machine: &str) -> anyhow::Result<()> {
    let healed = own_disks(profile, machine).into_iter().map(|disk| {
        // Clearing is a write, which a frozen disk would block.
        disk.thaw().and(disk.speed_up()).and(disk.clear())
    });
    healed.fold(Ok(()), Result::and)
}

/// Ends all faults, but doesn't restart killed machines. If one fault can't be healed, the others still are.
///
/// # Errors
/// The first failure.
pub async fn end_all(cluster: &Cluster) -> anyhow::Result<()> {
    let mut healed = set_links_and_rates(cluster, &Links::default()).await;
    healed = healed.and(pod_faults::end_all(&cluster.profile.run_directory()));
    for machine in names(&cluster.profile) {
        healed = healed.and(heal_machine(&cluster.profile, &machine).await);
    }
    healed
}

/// Ends the faults of a machine's disks, clock and running processes.
async fn heal_machine(profile: &Profile, machine: &str) -> anyhow::Result<()> {
    let healed = restore_power(profile, machine)
        .await
        .and(heal_disk(profile, machine))
        .and(shift_clock(profile, machine, 0));
    resume(profile, machine);
    healed
}

/// Describes the current faults for `trireme status`, one per line.
pub fn list(profile: &Profile) -> anyhow::Result<Vec<String>> {
    let mut lines = load(profile)?.describe();
    lines.extend(pod_faults::describe(&profile.run_directory())?);
    let processes = process::Processes::new(&profile.run_directory(), &profile.logs());
    if forwarder::file(profile).exists() && processes.find(FORWARDER).is_none() {
        lines.push("the process that delays packets has ended, so they are dropped".to_owned());
    }
    for machine in names(profile) {
        lines.extend(
            clock_file(profile, &machine)
                .exists()
                .then(|| format!("the clock of {machine} is wrong")),
        );
        lines.extend(lacks_power(profile, &machine).then(|| format!("{machine} has no power")));
        for disk in own_disks(profile, &machine) {
            lines.extend(disk.is_frozen().then(|| format!("the disk of {machine} hangs")));
            lines.extend(disk.is_full().then(|| format!("the disk of {machine} is full")));
            lines.extend(disk.is_slow().then(|| format!("the disk of {machine} is slow")));
        }
        lines.extend(hangs(profile, &machine).then(|| format!("{machine} hangs")));
    }
    Ok(lines)
}

/// `trireme profile pause` also suspends processes, but isn't a fault.
fn hangs(profile: &Profile, machine: &str) -> bool {
    let all = namespace_processes(profile, machine);
    !pause::is_paused(profile) && !all.is_empty() && all.iter().all(|one| one.is_stopped())
}

/// Fails if a fault keeps a machine from getting healthy after a restart.
/// Waiting for it would hold the lock that `trireme fault heal` needs.
pub fn ensure_restartable(profile: &Profile) -> anyhow::Result<()> {
    let cut = load(profile)?.cut;
    for Machine { name, .. } in profile.with_runtime() {
        let is_cut_off = |link: &Link| link.from.as_ref().xor(link.to.as_ref()) == Some(name);
        refuse(profile, cut.iter().any(is_cut_off), name, "is cut off")?;
        refuse(profile, hangs(profile, name), name, "hangs")?;
    }
    for Machine { name, .. } in profile.all_machines().filter(|one| one.role.is_control_plane()) {
        let is_own = |link: &Link| [link.from.as_ref(), link.to.as_ref()].contains(&Some(name));
        refuse(profile, cut.iter().any(is_own), name, "has a cut link")?;
        refuse(profile, hangs(profile, name), name, "hangs")?;
        let disks = own_disks(profile, name);
        let is_stuck = disks.iter().any(|disk| disk.is_frozen() || disk.is_full());
        refuse(profile, is_stuck, name, "can't write to its disk")?;
    }
    Ok(())
}

pub fn refuse(profile: &Profile, has_fault: bool, machine: &str, fault: &str) -> anyhow::Result<()> {
    let remedy = format!("trireme fault heal -p {}", profile.name);
    ensure!(!has_fault, "{machine} {fault}; run `{remedy}` first");
    Ok(())
}

/// Returns the names of all machines that faults can be injected into.
pub fn names(profile: &Profile) -> Vec<String> {
    profile
        .all_machines()
        .map(|machine| machine.name.clone())
        .collect()
}

pub(super) fn namespace_processes(profile: &Profile, name: &str) -> Vec<Identity> {
    process::namespace_processes(&match profile.machine(name) {
        Some(machine) => profile.namespace_of(machine),
        None => profile.lan_namespace(),
    })
}

/// The file that lists the network faults. Like the network, it is removed by `trireme stop` and by a reboot.
fn file(profile: &Profile) -> PathBuf {
    profile.run_directory().join("faults.json")
}

fn load(profile: &Profile) -> anyhow::Result<Links> {
    Ok(record(profile).load()?.unwrap_or_default())
}

fn record(profile: &Profile) -> disk::Checkpoint<Links> {
    disk::Checkpoint::new(file(profile), "run `trireme stop` and `trireme start`")
}

/// Deletes the records of faults and delays, so that they don't apply when the network is created again.
pub fn forget(profile: &Profile) -> anyhow::Result<()> {
    let clocks = names(profile)
        .into_iter()
        .map(|machine| clock_file(profile, &machine));
    for file in clocks.chain([
        file(profile),
        forwarder::file(profile),
        pod_faults::file(&profile.run_directory()),
    ]) {
        files::remove(&file)?;
    }
    Ok(())
}

/// Applies the packet delays between regions and those from faults.
/// Call this after creating the network or adding machines.
pub async fn restore_delays(cluster: &Cluster) -> anyhow::Result<()> {
    let profile = &cluster.profile;
    if profile.regions.is_none() && !forwarder::file(profile).exists() {
        return Ok(());
    }
    let mut links = load(profile)?;
    links.keep_only(&names(profile));
    set_links(cluster, &links).await
}

/// Replaces the set of cut, lossy and delayed links.
pub async fn set_links(cluster: &Cluster, links: &Links) -> anyhow::Result<()> {
    cluster.ensure_started()?;
    let profile = &cluster.profile;
    files::private_directory(&profile.run_directory())?;
    switch::apply(cluster, links).await?;
    Ok(record(profile).save(links)?)
}

/// Like [`set_links`], but also applies bandwidth limits, which take much longer to set.
async fn set_links_and_rates(cluster: &Cluster, links: &Links) -> anyhow::Result<()> {
    cluster.ensure_started()?;
    queues::apply(&cluster.profile, links)?;
    set_links(cluster, links).await
}
