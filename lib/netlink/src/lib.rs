//! The kernel's network configuration as types, and their netlink messages.
//!
//! Core crates compare what the kernel lists with what they want, and return [`Change`]s. With the feature
//! `kernel`, the type `Kernel` lists and applies them. Only the attributes that Trireme reads are decoded, so
//! an unusual device of another program can't break a listing.

// Most codecs have no caller without the sockets.
#![cfg_attr(not(feature = "kernel"), allow(dead_code))]

mod address;
mod change;
mod conntrack;
mod event;
#[cfg(feature = "kernel")]
mod kernel;
mod link;
mod listener;
mod message;
mod neighbour;
pub mod nftables;
mod route;
#[cfg(feature = "kernel")]
mod socket;

pub use address::{Address, Scope};
pub use change::{Change, Verb};
pub use conntrack::{Flow, Protocol};
pub use event::{Event, events};
#[cfg(feature = "kernel")]
pub use kernel::{Kernel, call};
pub use link::{Link, LinkKind, LinkSetting, Mac};
pub use neighbour::{Neighbour, NeighbourTable};
pub use route::{KERNEL_PROTOCOL, MAIN_TABLE, Route, RouteKind, Rule};
#[cfg(feature = "kernel")]
pub use socket::Socket;
