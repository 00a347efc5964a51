//! A device plugin and a DRA driver, for the tests of the node agent and of whole clusters.

mod driver;
mod plugin;

pub use driver::DeviceDriver;
pub use plugin::{DevicePlugin, Running};
