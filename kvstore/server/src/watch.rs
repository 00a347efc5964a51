//! The hub that distributes a member's events to its watchers.

pub(crate) mod event;
mod hub;

pub use event::Published;
pub use hub::WatchHub;
