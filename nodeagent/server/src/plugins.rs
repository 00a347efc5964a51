//! Registers CSI drivers, DRA drivers and device plugins with the node.

mod device_socket;
mod slices;
mod watcher;

pub(crate) use device_socket::serve_device_plugins;
pub(crate) use watcher::watch_plugins;
