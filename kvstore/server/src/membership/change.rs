//! A requested change to the membership.

use crate::raft::{PeerNode, node_in, node_out};
use kvstore_core::MemberId;
use proto::raftpb::{ChangeRequest, change_request};

/// A change requested by a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The id is chosen by the member that received the request, so that a retry doesn't add a second member.
    Add {
        id: MemberId,
        peer_urls: Vec<String>,
        learner: bool,
    },
    Remove {
        id: MemberId,
    },
    Update {
        id: MemberId,
        peer_urls: Vec<String>,
    },
    Promote {
        id: MemberId,
    },
}

impl Change {
    /// The member that is changed.
    pub fn member(&self) -> MemberId {
        let (Self::Add { id, .. } | Self::Remove { id } | Self::Update { id, .. } | Self::Promote { id }) =
            self;
        *id
    }

    /// Builds the request to the leader. `repeated` means that an earlier request for this change
    /// may have arrived.
    pub fn request(&self, repeated: bool) -> ChangeRequest {
        let node = |peer_urls: &Vec<String>, learner| PeerNode {
            peer_urls: peer_urls.clone(),
            learner,
            ..PeerNode::default()
        };
        ChangeRequest {
            change: Some(match self {
                Self::Add {
                    id,
                    peer_urls,
                    learner,
                } => change_request::Change::Add(node_out(*id, &node(peer_urls, *learner))),
                Self::Remove { id } => change_request::Change::Remove(id.0),
                Self::Update { id, peer_urls } => {
                    change_request::Change::Update(node_out(*id, &node(peer_urls, false)))
                }
                Self::Promote { id } => change_request::Change::Promote(id.0),
            }),
            repeated,
        }
    }

    /// Decodes the change that another member requests; `None` if this release doesn't know that
    /// kind of change.
    pub fn requested(request: ChangeRequest) -> Option<Self> {
        Some(match request.change? {
            change_request::Change::Add(member) => {
                let (id, node) = node_in(member);
                Self::Add {
                    id,
                    peer_urls: node.peer_urls,
                    learner: node.learner,
                }
            }
            change_request::Change::Remove(id) => Self::Remove { id: MemberId(id) },
            change_request::Change::Update(member) => {
                let (id, node) = node_in(member);
                Self::Update {
                    id,
                    peer_urls: node.peer_urls,
                }
            }
            change_request::Change::Promote(id) => Self::Promote { id: MemberId(id) },
        })
    }
}
