//! Proposals that this member forwards to the leader on behalf of its clients.
//!
//! A leader that dies may or may not have written what it received. So nothing is sent twice, and a client
//! gets an error only when the outcome is certain: either this member applies the command, or it applies an
//! entry of a later leader, after which entries of the earlier one can't be committed any more. (In etcd,
//! `processInternalRaftRequestOnce` in `server/etcdserver/v3_server.go` waits for the whole timeout instead.)

use super::Consensus;
use crate::forwarder::{ForwardError, Target};
use crate::raft::{PeerNode, log_id_out};
use crate::reply::{Reply, decode_reply};
use crate::status;
use bytes::Bytes;
use kvstore_core::{Command, MemberId};
use openraft::async_runtime::WatchReceiver as _;
use prost::Message as _;
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::Status;

/// A forwarded command, and the random number by which it is recognized when it is applied.
pub(super) struct Forwarded<'a> {
    command: &'a Command,
    number: u64,
    bytes: Bytes,
    /// Set when the leader's response to this command may have been lost.
    lost: &'a AtomicBool,
}

impl<'a> Forwarded<'a> {
    /// `bytes` is the encoded `command`. The number is appended so that the command is recognized
    /// when it is applied.
    pub(super) fn new(command: &'a Command, bytes: &Bytes, number: u64, lost: &'a AtomicBool) -> Self {
        let numbered = Command {
            id: number,
            ..Command::default()
        };
        // Protobuf reads concatenated messages as one.
        let bytes = [&bytes[..], &numbered.encode_to_vec()].concat().into();
        Self {
            command,
            number,
            bytes,
            lost,
        }
    }
}

impl Consensus {
    /// Proposes the command through the leader. `None` means that the presumed leader isn't the leader and
    /// nothing was written.
    ///
    /// # Errors
    /// The leader's error, or an error if the result can't be determined any more.
    pub(super) async fn propose_at(
        &self,
        id: MemberId,
        node: &PeerNode,
        proposal: &Forwarded<'_>,
    ) -> Result<Option<Reply>, Status> {
        let to = Target {
            id,
            urls: node.peer_urls.clone(),
        };
        let term = self.view().term;
        let mut awaited = self.store().awaited.expect(proposal.number);
        let response = tokio::select! {
            biased;
            reply = awaited.reply() => return Ok(Some(reply)),
            response = self.forwarder.propose(to, proposal.bytes.clone()) => response,
        };
        match response {
            Ok(response) => decode_reply(proposal.command, response).map(Some),
            Err(ForwardError::NotLeader) => Ok(None),
            Err(ForwardError::Rejected(status)) => Err(status),
            // The command may have arrived. Sending it again could execute it twice.
            Err(ForwardError::Lost) if self.injected_bug.is(support::Bug::RepeatedProposal) => Ok(None),
            Err(ForwardError::Lost) => {
                proposal.lost.store(true, Ordering::Relaxed);
                tokio::select! {
                    biased;
                    reply = awaited.reply() => Ok(Some(reply)),
                    end = self.outlived(term) => Err(end),
                }
            }
        }
    }

    /// The error for a proposal that has timed out. `lost` means that the leader couldn't be reached (etcd
    /// `server/etcdserver/server.go`, `parseProposeCtxErr`).
    pub(super) fn proposal_timed_out(&self, lost: bool) -> Status {
        match self.connected_leader() {
            Some(_) if lost => status::connection_lost(),
            _ => status::timed_out(),
        }
    }

    /// Waits until this member has applied an entry of a term after `term`. Returns the error for the client.
    async fn outlived(&self, term: u64) -> Status {
        let mut metrics = self.raft().data_metrics();
        loop {
            let applied = metrics.borrow_watched().last_applied.as_ref().map(log_id_out);
            if applied.is_some_and(|applied| applied.term > term) {
                return status::leader_failed();
            }
            if metrics.changed().await.is_err() {
                return status::stopped();
            }
        }
    }
}
