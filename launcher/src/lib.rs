//! Runs a local cluster in a container of Docker or Podman. The engine may be in a virtual machine.
//!
//! - The client reaches the container only through the engine's `exec`, and through one published port.
//! - This crate uses no interface that only Linux has, so it also builds for macOS.

mod attendant;
mod container;
mod context;
mod copies;
mod directory;
mod engine;
mod environment;
mod forwarder;
pub mod helper;
mod needs;
mod outputs;
mod record;
mod relay;
mod session;
mod sharing;
pub mod standalone;
mod wire;

pub use container::{hides_own_kubectl, is_running};
pub use engine::Engine;
pub use forwarder::{expose, reaches};
pub use needs::{Needs, Purpose};
pub use record::{
    HOLDER, INSIDE, Kind, SHARED_IMAGES, SOCKETS, STATE, STATE_INSIDE, SUPERVISOR, Sandbox, is_inside,
    take_turn, user_state,
};
pub use relay::{API, relay};
pub use session::{Session, Streams};
pub use wire::Contents;
