//! Kubernetes API access for components: a client that uses the injected network, informers, a work queue, leader
//! election and events.
//!
//! Invariants:
//! - Every byte goes through `Env::net`, every delay through tokio time, every random choice through `Env::random`:
//!   components built on this crate run unchanged inside a simulation.
//! - A dead server never blocks a client: connections are checked by HTTP/2 pings and replaced.
//! - A client prefers a near server that is ready, and returns to it after a failure.
//! - Servers and credentials of a client can be replaced while it runs.
//! - No change of an object is lost between an [`Informer`] and its subscribers; intermediate states may be.
//! - Whatever an API server accepts can be read, and no object keeps another from being read.

mod adapter;
mod client;
mod config;
mod credentials;
mod degraded;
mod election;
mod events;
mod informer;
mod queue;
mod request_error;
mod server_discovery;
mod servers;
mod term;
mod transport;

pub use adapter::is_unreadable;
pub use client::{client, replaceable_client};
pub use config::ClientConfig;
pub use credentials::{ClientError, ClientHandle, Credentials};
pub use degraded::Degraded;
pub use election::{LeaderElection, LeaderElectionConfig, Leadership, LeadershipLost, LeaseRecord};
pub use events::{EventKind, EventRecorder};
pub use informer::{Change, Changes, Informer, ObjectKey, Store, Writer, object_key};
pub use queue::{Processing, Queue};
pub use request_error::RequestError;
pub use servers::Servers;
pub use term::add_fence;
