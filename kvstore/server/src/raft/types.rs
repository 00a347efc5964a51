//! The type configuration of openraft.

use super::state_machine::StateMachine;
use crate::reply::Reply;
use bytes::Bytes;
use kvstore_core::MemberId;
use openraft::impls::leader_id_std;
use openraft_rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use std::fmt;

/// openraft's runtime, with seeded randomness so that a simulation can be repeated.
pub type Runtime = DeterministicRng<TokioRuntime>;

openraft::declare_raft_types!(
    /// Standard Raft leader ids: one leader for each term, so that etcd's `raft_term` has its usual meaning.
    pub TypeConfig:
        D = CommandBytes,
        R = Reply,
        NodeId = MemberId,
        Node = PeerNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, MemberId>,
        AsyncRuntime = Runtime,
);

pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// An encoded command; shared, not copied, between the log, the peers and the state machine.
#[derive(Clone, PartialEq, Eq)]
pub struct CommandBytes(pub Bytes);

impl fmt::Debug for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

impl fmt::Display for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A member, as it is stored in Raft's membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerNode {
    pub name: String,
    /// The member's peer URLs, sorted.
    pub peer_urls: Vec<String>,
    /// Whether the member is a learner, which gets no vote until a client promotes it.
    /// Any other member becomes a voter as soon as it has caught up.
    pub learner: bool,
    /// The random id of the member's data directory; 0 for the initial members.
    pub incarnation: u64,
}
