//! Stock Debian machines, under QEMU or as system containers. Their operator is a user with sudo.
//!
//! Under QEMU, they have Debian's kernel, systemd, cgroup v2, AppArmor, DHCP and systemd-resolved.

mod container;
mod guest;
pub mod network;

pub use guest::{Kind, boot};
