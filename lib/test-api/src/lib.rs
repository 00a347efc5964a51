//! An in-memory API server for tests of components that act on what they watch.
//!
//! The perturbations are Sieve's (OSDI 2022): a client sees events late, misses intermediate states, and
//! crashes between two of its writes. In addition, responses get lost, and a client is partitioned for a
//! while. One seed determines everything. Time is tokio's paused time, so no test really waits. A [`Server`]
//! serves the same objects over sockets, in real time.
//!
//! Invariants:
//! - Like the real server, it has unique names, preconditions on uid and resourceVersion, a
//!   status that only its own subresource writes, generations, finalizers, pods that disappear
//!   only when their node agent confirms it, and namespaces that accept nothing once they are
//!   terminating. A list shows every earlier write.
//! - A write that names a leader's term is rejected once that term is over, unless fencing is disabled.
//! - A watch reports every event once and in order, or ends with 410 (Gone).
//! - Invariant checks see every write before any client does.
//!
//! It knows no component. It has no defaulting, validation, authorization or versions of a resource.

mod call;
mod faults;
mod kinds;
mod objects;
mod process;
mod request;
mod server;
mod world;

pub use faults::Faults;
pub use kinds::Kind;
pub use objects::{Api, ObjectKey, Objects, Violation, Write, ready};
pub use process::{Process, keep_alive};
pub use server::Server;
pub use world::{World, seeds};
