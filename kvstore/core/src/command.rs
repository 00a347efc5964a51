//! The replicated command. It is etcd's `InternalRaftRequest`, so that log entries keep their
//! meaning across releases.

use proto::etcdserverpb::{InternalRaftRequest, RequestOp, TxnRequest, request_op};

/// A decoded log entry.
pub type Command = InternalRaftRequest;

/// Whether a transaction only contains ranges, so that it can be served without the log (etcd
/// `isTxnReadonly`, which treats every nested transaction as a write).
pub fn is_read_only(txn: &TxnRequest) -> bool {
    txn.success
        .iter()
        .chain(&txn.failure)
        .all(|op| matches!(op.request, Some(request_op::Request::RequestRange(_))))
}

/// Whether a command can read or delete an unlimited number of keys, even if the command itself is small.
pub fn may_take_long(command: &Command) -> bool {
    if command.lease_revoke.is_some() {
        return true;
    }
    let delete = command.delete_range.as_ref();
    delete.is_some_and(|delete| !delete.range_end.is_empty()) || command.txn.as_ref().is_some_and(has_ranges)
}

fn has_ranges(txn: &TxnRequest) -> bool {
    let has_range = |op: &RequestOp| match &op.request {
        Some(request_op::Request::RequestRange(range)) => !range.range_end.is_empty(),
        Some(request_op::Request::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
        Some(request_op::Request::RequestTxn(txn)) => has_ranges(txn),
        _ => false,
    };
    txn.compare.iter().any(|compare| !compare.range_end.is_empty())
        || txn.success.iter().chain(&txn.failure).any(has_range)
}
