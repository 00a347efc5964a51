//! Starts the process that delays a cluster's packets, and connects it to the switch.

use crate::cluster::Cluster;
use crate::network;
use crate::profile::Profile;
use anyhow::{Context as _, ensure};
use chaos_runner::forwarder::{Delays, PORT};
use std::path::PathBuf;
use std::time::Duration;
use trireme_config::api;
use trireme_host::command::run_with_input;
use trireme_host::files;
use trireme_host::process::Launch;

/// The name of the process.
pub const FORWARDER: &str = "forwarder";
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes the cluster's forwarder use these delays. Starts it if necessary.
///
/// # Errors
/// Fails if the forwarder process doesn't start, for example on a kernel without TAP devices.
pub async fn configure(cluster: &Cluster, delays: &Delays) -> anyhow::Result<()> {
    let profile = &cluster.profile;
    let lan = cluster.profile.lan_namespace();
    files::write(&file(profile), &serde_json::to_vec(delays)?, files::PUBLIC)?;
    cluster.processes.start(&Launch {
        name: FORWARDER,
        entrance: Vec::new(),
        program: cluster.program(),
        args: ["forwarder", &lan, &file(profile).to_string_lossy()]
            .map(str::to_owned)
            .into(),
        environment: Vec::new(),
    })?;
    api::wait_for(START_TIMEOUT, || async {
        let processes = &cluster.processes;
        ensure!(
            processes.find(FORWARDER).is_some(),
            "the forwarder process has ended{}",
            processes.log_tail(FORWARDER)
        );
        let exists = network::interface_exists(Some(&lan), PORT);
        Ok(exists.then_some(()).ok_or_else(|| "it has no device".to_owned()))
    })
    .await
    .context("failed to start the process that delays packets")?;
    // Give the TAP port a high MAC address, because a bridge adopts the lowest address among its ports. Turn
    // MAC learning off, or the bridge would conclude that the senders of delayed frames are behind this port.
    let commands = format!(
        "link set dev {PORT} address fe:ff:ff:ff:ff:ff txqueuelen 10000\n\
         link set dev {PORT} master br0\n\
         link set dev {PORT} type bridge_slave learning off flood off mcast_flood off\n\
         link set dev {PORT} up\n"
    );
    run_with_input("ip", &["-n", &lan, "-batch", "-"], commands.as_bytes()).map(drop)
}

/// Returns the path of the delay file, which exists from the first delay until the cluster stops.
pub fn file(profile: &Profile) -> PathBuf {
    profile.run_directory().join("delays.json")
}
