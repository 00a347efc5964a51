//! The protocols of exec, attach and port-forward, for node agents and API servers.
//!
//! Invariants:
//! - The end of one direction doesn't end the other. What a peer sent before it left is still delivered, and
//!   a peer that is still sending gets the rest of its output.
//! - Once a peer is gone, its streams end within [`LINGER_TIMEOUT`].

pub mod command_server;
mod frame_ends;
mod linger;
pub mod port_forward;
mod relay;
pub mod remote_command;
pub mod spdy;
mod subprotocol;
#[cfg(test)]
mod testing;
pub mod upgrade;
mod websocket;

pub use linger::LINGER_TIMEOUT;
pub use relay::{relay, relay_web_socket};
pub use subprotocol::Subprotocol;
pub use websocket::{WebSocket, tunnel};
