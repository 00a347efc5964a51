//! Kubernetes API access for components: a client that uses the injected network, informers, a work queue,
//! leader election and events.
//!
//! Invariants:
//! - All network I/O uses `Env::net`, all delays use tokio time, and all randomness comes from `Env::random`.
//!   So components built on this crate run unchanged inside a simulation.
//! - A dead server never blocks a client: connections are checked by HTTP/2 pings and replaced.
//! - A client prefers a ready server with low latency, and returns to that server once it
//!   recovers from a failure.
//! - Servers and credentials of a client can be replaced while it runs.
//! - The subscribers of an [`Informer`] always get an object's latest state, but may miss
//!   intermediate states.
//! - Every object that an API server accepts can be deserialized, and one malformed object
//!   doesn't fail a whole list.

mod adapter;
mod client;
mod config;
mod credentials;
mod degraded;
mod election;
mod events;
mod informer;
mod lanes;
mod precompiled;
mod queue;
mod replaced_stores;
mod request_error;
mod server_discovery;
mod servers;
mod status;
mod term;
mod transport;

pub use adapter::{Unadapted, UnadaptedResponse, is_unreadable, pack_parameters};
pub use client::{client, replaceable_client};
pub use config::ClientConfig;
pub use credentials::{ClientError, ClientHandle, Credentials};
pub use degraded::Degraded;
pub use election::{
    LeaderElection, LeaderElectionConfig, Leadership, LeadershipLost, LeaseLane, LeaseRecord,
};
pub use events::{EventKind, EventRecorder};
pub use informer::{
    Change, Changes, Delivery, Index, Informer, Namespaces, NarrowInformer, ObjectKey, Store, Writer,
    object_key,
};
pub use kubekinds::{Decode, Encode, from_value};
pub use lanes::Lanes;
pub use precompiled::Precompiled;
pub use queue::{Measured, Processing, Queue, QueueMeters};
pub use replaced_stores::ReplacedStores;
pub use request_error::{RequestError, error_message};
pub use servers::Servers;
pub use status::status_patch;
pub use term::add_fence;
