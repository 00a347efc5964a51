//! Checks that don't need the state (etcd `server/etcdserver/api/v3rpc/key.go`).

use crate::intervals::Intervals;
use crate::key_range::KeyRange;
use crate::rejection::Rejection;
use bytes::Bytes;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
use std::collections::BTreeSet;

/// How deep transactions may be nested. The protobuf decoder allows 100 levels of messages. Each transaction
/// takes two, and the log's command and the response add some of their own.
pub const MAX_NESTING: usize = 48;

/// # Errors
/// [`Rejection::EmptyKey`], [`Rejection::InvalidSortOption`].
pub fn check_range(request: &RangeRequest) -> Result<(), Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    SortOrder::try_from(request.sort_order).map_err(|_| Rejection::InvalidSortOption)?;
    SortTarget::try_from(request.sort_target).map_err(|_| Rejection::InvalidSortOption)?;
    Ok(())
}

/// # Errors
/// [`Rejection::EmptyKey`], [`Rejection::ValueProvided`], [`Rejection::LeaseProvided`].
pub fn check_put(request: &PutRequest) -> Result<(), Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Rejection::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Rejection::LeaseProvided);
    }
    Ok(())
}

/// # Errors
/// [`Rejection::EmptyKey`].
pub fn check_delete(request: &DeleteRangeRequest) -> Result<(), Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    Ok(())
}

/// Checks a transaction and its nested transactions. The longest of `compare`, `success` and `failure` may
/// have at most `max_ops` items, and its length is subtracted from the limit for nested transactions. A
/// branch may not write a key twice.
///
/// # Errors
/// [`Rejection::TooManyOps`], [`Rejection::NestedTooDeep`], [`Rejection::DuplicateKey`], or the error of an
/// invalid operation.
pub fn check_txn(request: &TxnRequest, max_ops: usize) -> Result<(), Rejection> {
    check_ops(request, max_ops, MAX_NESTING)?;
    writes(&request.success)?;
    writes(&request.failure)?;
    Ok(())
}

fn check_ops(request: &TxnRequest, max_ops: usize, levels: usize) -> Result<(), Rejection> {
    let longest = request
        .compare
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    let left = max_ops.checked_sub(longest).ok_or(Rejection::TooManyOps)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Rejection::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(request_op::Request::RequestRange(range)) => check_range(range)?,
            Some(request_op::Request::RequestPut(put)) => check_put(put)?,
            Some(request_op::Request::RequestDeleteRange(delete)) => check_delete(delete)?,
            Some(request_op::Request::RequestTxn(txn)) => {
                check_ops(txn, left, levels.checked_sub(1).ok_or(Rejection::NestedTooDeep)?)?;
            }
            None => return Err(Rejection::KeyNotFound),
        }
    }
    Ok(())
}

/// The keys that a branch may write, including both branches of its nested transactions.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    /// A set for each operation that deletes, because a request may have tens of thousands of ranges.
    deletes: Vec<Intervals>,
}

impl Writes {
    fn deletes(&self, key: &Bytes) -> bool {
        let key = KeyRange::new(key.clone(), Bytes::new());
        self.deletes.iter().any(|ranges| ranges.covers(&key))
    }
}

/// Checks that a key is put at most once, and that no put overlaps with a delete.
/// The two branches of a nested transaction exclude each other, so both may put the same key.
///
/// This is etcd's `checkIntervals`, except that etcd treats a delete with an open end as empty, and so allows
/// a key to be written twice in a revision.
fn writes(ops: &[RequestOp]) -> Result<Writes, Rejection> {
    let mut all = Writes::default();
    for op in ops {
        if let Some(request_op::Request::RequestDeleteRange(delete)) = &op.request {
            let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
            all.deletes.push(Intervals::new([range]));
        }
    }
    for op in ops {
        let Some(request_op::Request::RequestTxn(txn)) = &op.request else {
            continue;
        };
        let then = writes(&txn.success)?;
        let otherwise = writes(&txn.failure)?;
        for key in then.puts.iter().chain(&otherwise.puts) {
            if all.puts.contains(key) || all.deletes(key) {
                return Err(Rejection::DuplicateKey);
            }
        }
        all.puts.extend(then.puts);
        all.puts.extend(otherwise.puts);
        all.deletes.push(Intervals::union(
            then.deletes.into_iter().chain(otherwise.deletes),
        ));
    }
    for op in ops {
        if let Some(request_op::Request::RequestPut(put)) = &op.request
            && (all.deletes(&put.key) || !all.puts.insert(put.key.clone()))
        {
            return Err(Rejection::DuplicateKey);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::{MAX_NESTING, check_txn};
    use crate::command::{Command, decode_command};
    use crate::rejection::Rejection;
    use bytes::Bytes;
    use prost::Message as _;
    use proto::etcdserverpb::request_op::Request;
    use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

    fn put(key: &'static str) -> RequestOp {
        op(Request::RequestPut(PutRequest {
            key: Bytes::from_static(key.as_bytes()),
            ..PutRequest::default()
        }))
    }

    fn delete(key: &'static str, end: &'static str) -> RequestOp {
        op(Request::RequestDeleteRange(DeleteRangeRequest {
            key: Bytes::from_static(key.as_bytes()),
            range_end: Bytes::from_static(end.as_bytes()),
            prev_kv: false,
        }))
    }

    fn op(request: Request) -> RequestOp {
        RequestOp {
            request: Some(request),
        }
    }

    fn txn(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> TxnRequest {
        TxnRequest {
            compare: Vec::new(),
            success,
            failure,
        }
    }

    fn nested(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        op(Request::RequestTxn(txn(success, failure)))
    }

    #[test]
    fn a_branch_puts_a_key_at_most_once_and_never_beside_a_delete_of_it() {
        let rejected = [
            vec![put("a"), put("a")],
            vec![put("a"), delete("a", "")],
            vec![delete("a", "c"), put("b")],
            vec![nested(vec![put("a")], vec![]), put("a")],
            vec![nested(vec![put("a")], vec![]), nested(vec![], vec![put("a")])],
            vec![nested(vec![delete("a", "\0")], vec![]), put("b")],
        ];
        for ops in rejected {
            assert_eq!(check_txn(&txn(vec![], ops), 128), Err(Rejection::DuplicateKey));
        }
        let allowed = [
            vec![delete("a", "c"), delete("a", "b"), put("c")],
            vec![nested(vec![put("a")], vec![put("a")])],
        ];
        for ops in allowed {
            assert_eq!(check_txn(&txn(ops, vec![]), 128), Ok(()));
        }
    }

    #[test]
    fn the_deepest_transaction_that_passes_can_be_decoded_from_the_log() {
        let nest = |depth| {
            (0..depth).fold(txn(vec![put("a")], vec![]), |inner, _| {
                txn(vec![op(Request::RequestTxn(inner))], vec![])
            })
        };
        for (depth, verdict) in [
            (MAX_NESTING, Ok(())),
            (MAX_NESTING + 1, Err(Rejection::NestedTooDeep)),
        ] {
            assert_eq!(check_txn(&nest(depth), 128), verdict);
            let command = Command {
                txn: Some(nest(depth)),
                ..Command::default()
            };
            assert_eq!(
                decode_command(command.encode_to_vec().into()).is_ok(),
                verdict.is_ok()
            );
        }
    }

    #[test]
    fn nested_transactions_share_the_limit() {
        let inner = || nested(vec![put("x"), put("y")], vec![]);
        assert_eq!(check_txn(&txn(vec![inner(), put("a")], vec![]), 4), Ok(()));
        assert_eq!(
            check_txn(&txn(vec![inner(), put("a")], vec![]), 3),
            Err(Rejection::TooManyOps)
        );
        assert_eq!(
            check_txn(&txn(vec![RequestOp { request: None }], vec![]), 3),
            Err(Rejection::KeyNotFound)
        );
    }
}
