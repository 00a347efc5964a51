//! Suspends a local cluster: its components use no CPU time, and its pods keep running.
//!
//! The container runtime isn't suspended, because it reads the containers' output.
//! A file marks the cluster as paused. It disappears with a reboot, like the processes.

use crate::cluster::Cluster;
use crate::network;
use crate::profile::Profile;
use anyhow::ensure;
use rustix::process::Signal;
use std::path::PathBuf;
use trireme_host::files;

/// # Errors
/// When there is no such cluster, or it is stopped.
pub fn pause(name: &str) -> anyhow::Result<()> {
    let (_guard, cluster) = Cluster::lock(name)?;
    ensure!(
        network::exists(&cluster.profile),
        "cluster `{name}` is stopped already"
    );
    files::write(&marker(&cluster.profile), b"", files::PUBLIC)?;
    signal(&cluster, Signal::STOP);
    println!(
        "cluster `{name}` is paused, its pods keep running; `trireme profile unpause -p {name}` resumes it"
    );
    Ok(())
}

/// Resumes the cluster and waits until it is ready.
///
/// # Errors
/// When there is no such cluster, or it doesn't become ready.
pub async fn unpause(name: &str) -> anyhow::Result<()> {
    let (_guard, cluster) = Cluster::lock(name)?;
    // `recover` resumes the processes first.
    cluster.recover().await
}

pub fn is_paused(profile: &Profile) -> bool {
    marker(profile).exists()
}

/// Resumes the processes of a paused cluster. Does nothing if the cluster isn't paused.
pub fn resume(cluster: &Cluster) {
    if is_paused(&cluster.profile) {
        signal(cluster, Signal::CONT);
        // Ignore the error. A leftover marker file is harmless: the next command sends SIGCONT to processes
        // that are already running.
        let _left = std::fs::remove_file(marker(&cluster.profile));
    }
}

fn marker(profile: &Profile) -> PathBuf {
    profile.run_directory().join("paused")
}

/// Signals every process in the cluster's namespaces that runs the Trireme binary.
fn signal(cluster: &Cluster, signal: Signal) {
    for (name, _) in cluster.components() {
        for process in cluster.own_processes(&name) {
            process.signal(signal);
        }
    }
}
