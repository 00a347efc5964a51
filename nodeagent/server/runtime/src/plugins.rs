//! Registers CSI drivers, DRA drivers and device plugins with the node.

mod device_socket;
mod slices;
mod volume_limits;
mod watcher;

pub use device_socket::serve_device_plugins;
pub use volume_limits::update_limits;
pub use watcher::watch_plugins;
