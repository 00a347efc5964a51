//! Calls on one connection to a member.

use super::{Lane, MAX_PEER_MESSAGE, Peers};
use kvstore_core::MemberId;
use proto::raftpb::members_client::MembersClient;
use proto::raftpb::raft_client::RaftClient;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// A connection to a member. It is replaced when its calls fail or time out.
#[derive(Clone)]
pub struct Link {
    pub(super) peers: Peers,
    pub(super) id: MemberId,
    pub(super) lane: Lane,
    pub(super) address: String,
    pub(super) channel: Channel,
}

/// Why a call has no response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("the peer sent no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Failed(#[from] Status),
}

impl Link {
    pub fn raft(&self) -> RaftClient<Channel> {
        RaftClient::new(self.channel.clone())
            .max_decoding_message_size(MAX_PEER_MESSAGE)
            .max_encoding_message_size(MAX_PEER_MESSAGE)
    }

    pub fn members(&self) -> MembersClient<Channel> {
        MembersClient::new(self.channel.clone())
    }

    /// Waits for the response to `call` for at most `timeout`.
    pub async fn call<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, CallError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(outcome) => Ok(self.ended(outcome)?.into_inner()),
            Err(_) => Err(self.timed_out(timeout)),
        }
    }

    /// Records the outcome of a call or of a message on a stream, and returns it.
    pub fn ended<T>(&self, outcome: Result<T, Status>) -> Result<T, Status> {
        match &outcome {
            Ok(_) => self.peers.responded(self.id, self.lane),
            Err(status) if status.code() == Code::Unavailable => self.peers.failed(self.id, &self.address),
            Err(_) => {}
        }
        outcome
    }

    /// Records that a call got no response within `timeout`.
    pub fn timed_out(&self, timeout: Duration) -> CallError {
        self.peers.renew_if_silent(self.id, self.lane, timeout);
        CallError::Timeout(timeout)
    }
}
