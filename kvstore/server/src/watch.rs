//! The hub that distributes a member's events to its watchers.

pub mod batching;
mod changed_keys;
pub(crate) mod event;
mod hub;

pub use changed_keys::Spans;
pub use event::Published;
pub use hub::WatchHub;
