//! Does what the CRI can't do, through containerd's own API. It imports, exports, shares and mounts images, and
//! runs commands that must get all of their input.
//!
//! containerd 1.6 has no transfer service, so the client does the work, as containerd's
//! `client/import.go` does (2.3).
//!
//! Invariants:
//! - A lease protects each blob and snapshot until a label of its parent refers to it. Garbage collection
//!   follows these labels from an image's name to its manifest, configuration, layers and snapshots.
//! - An image gets its name last, so a failed import replaces no image with an incomplete one.

mod archive;
mod blob_cache;
mod client;
mod content;
mod error;
mod exec;
mod images;
mod mount;
mod oci;
mod shared_pulls;
mod snapshots;

pub use archive::Archive;
pub use client::Client;
pub use error::Error;
pub use exec::{Pipes, Process};
pub use oci::full_name;
pub use shared_pulls::SharedPulls;
