//! A member of the store: Raft between members, etcd v3 for clients.
//!
//! Invariants:
//! - A write is acknowledged after a quorum has it on disk and this member has applied it.
//! - A linearizable read is served from state that is at least as new as the request.
//! - All sockets, time and randomness come from [`support::Env`], and the disk is an engine behind a trait,
//!   so a member runs unchanged in a simulation.

mod access;
mod active_alarms;
mod applied_index;
mod applied_state;
mod auth;
mod auto_compaction;
mod awaited_commands;
mod background_read;
mod background_tasks;
mod batches;
mod budget;
mod checkpoints;
mod clocks;
mod commit_notice;
mod compactor;
mod config;
mod consensus;
mod corruption;
mod descriptors;
mod disk_monitor;
mod election;
mod election_driver;
mod encoded;
mod forwarder;
mod gateway;
mod grpc_server;
mod gzip;
mod http;
mod identity;
mod late_service;
mod leadership;
mod lessor;
mod local;
mod local_proposals;
mod maintenance;
mod member;
mod member_error;
mod member_list;
mod membership;
mod metrics;
mod own_fault;
mod peers;
mod quota;
mod raft;
mod read_barrier;
mod received_state;
mod reclaimer;
mod recovered;
mod repair;
mod reply;
mod restored;
mod retention;
mod route;
mod services;
mod snapshot_room;
mod stall;
mod stall_monitor;
mod start;
mod status;
mod store;
pub mod survey;
mod unary;
mod watch;

pub use config::{
    AutoCompaction, ClientListener, ClusterPeer, CompactionPace, ConnectionLimits, CorruptCheck, DataDir,
    InitialState, ListenerSecurity, MemberConfig, MemoryLimits, MetricsListener, PeerListener, PeerTls,
    Serves,
};
pub use identity::member_id;
pub use kvstore_core::{ClusterId, MemberId, MemberIds, Revision};
pub use kvstore_storage::{holds_store, is_store_entry, remove_store, set_store_aside};
pub use member::runtime;
pub use member_error::MemberError;
pub use recovered::{Recovered, RecoveryError, Succession, recover};
pub use restored::{BootstrapError, bootstrap_restored_cluster};
pub use services::ETCD_VERSION;
pub use start::Member;
