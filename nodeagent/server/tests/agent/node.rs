//! What surrounds an agent in the tests: drivers, plugins, images and clients.

pub mod agent;
pub mod faults;
pub mod image;
pub mod registry;
pub mod rigged_runtime;
pub mod storage_driver;
pub mod streams;
pub mod wait;
