//! Adapts openraft to our own log records and messages. openraft's types are used only in this module, in
//! [`crate::consensus`] and in [`crate::election_driver`].

mod append_stream;
mod convert;
mod gate;
mod heartbeats;
mod log_cache;
mod log_purger;
mod log_store;
mod network;
mod roles;
mod sequence;
mod service;
mod settings;
mod snapshot_receiver;
mod snapshot_sender;
mod state_machine;
mod sync_queue;
mod transfer_timeout;
mod types;

pub use convert::{log_id_out, membership_in, node_in, node_out};
pub use gate::{Inside, RaftGate};
pub use log_purger::LogPurger;
pub use log_store::LogStore;
pub use network::RaftNetwork;
pub use roles::{Role, Roles, watch_roles};
pub use service::RaftService;
pub use settings::settings;
pub use state_machine::StateMachine;
pub use sync_queue::SyncQueue;
pub use types::{CommandBytes, PeerNode, Raft, Runtime, TypeConfig};
