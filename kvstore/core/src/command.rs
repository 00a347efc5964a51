//! The replicated command. It is etcd's `InternalRaftRequest`, so that log entries keep their
//! meaning across releases.

use crate::rejection::Rejection;
use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb::{InternalRaftRequest, RequestOp, TxnRequest, request_op};

/// A decoded log entry.
pub type Command = InternalRaftRequest;

/// Decodes a log entry's command. Members call this before they propose the entry, and again to apply it.
///
/// # Errors
/// [`Rejection::MalformedCommand`]. Checksums protect the log, so all members get this for the same entries.
pub fn decode_command(bytes: Bytes) -> Result<Command, Rejection> {
    Command::decode(bytes).map_err(|_| Rejection::MalformedCommand)
}

/// Whether a transaction only contains ranges, so that it can be served without the log (etcd
/// `isTxnReadonly`, which treats every nested transaction as a write).
pub fn is_read_only(txn: &TxnRequest) -> bool {
    txn.success
        .iter()
        .chain(&txn.failure)
        .all(|op| matches!(op.request, Some(request_op::Request::RequestRange(_))))
}

/// Whether a command can read, copy or delete far more data than it has.
pub fn may_take_long(command: &Command) -> bool {
    if command.lease_revoke.is_some() {
        return true;
    }
    let delete = command.delete_range.as_ref();
    delete.is_some_and(|delete| !delete.range_end.is_empty()) || command.txn.as_ref().is_some_and(reaches_far)
}

fn reaches_far(txn: &TxnRequest) -> bool {
    let is_wide = |op: &RequestOp| match &op.request {
        Some(request_op::Request::RequestRange(range)) => !range.range_end.is_empty(),
        Some(request_op::Request::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
        Some(request_op::Request::RequestPut(put)) => put.ignore_value,
        Some(request_op::Request::RequestTxn(txn)) => reaches_far(txn),
        _ => false,
    };
    txn.compare.iter().any(|compare| !compare.range_end.is_empty())
        || txn.success.iter().chain(&txn.failure).any(is_wide)
}
