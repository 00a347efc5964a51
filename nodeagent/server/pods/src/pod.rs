//! Runs this node's pods. Each pod has a worker task that reacts to the API server, the runtime
//! and probe results.

mod action;
mod cleanup;
mod credentials;
mod directory;
mod handlers;
mod handover;
mod images;
mod last_known;
mod log_files;
mod log_rotation;
mod manager;
mod manifests;
mod mirrors;
mod network_readiness;
mod port_check;
mod prober;
mod resize;
mod sandbox;
mod sources;
mod start;
mod status_writer;
mod step;
mod stop;
mod users;
mod volumes;
mod worker;

pub use action::without_ids;
pub use directory::{has_two_disks, kubelet_pods, locate as locate_pod_file};
pub use log_files::remove as remove_logs;
pub use log_rotation::rotate_logs;
pub use manager::PodManager;
pub use manifests::watch_manifests;
pub use mirrors::sync_mirror_pods;
pub use port_check::check_ports;
pub use sandbox::sandbox_of;
pub use sources::pod_network;
pub use volumes::{
    driver_of as volume_driver, in_use as volumes_in_use, maintain_drivers as maintain_csi_drivers,
    plugin_name as volume_plugin, provisioned, recorded as mounted_volumes,
};
pub use worker::PodView;
