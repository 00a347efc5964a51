//! The cost of a request in terms of the quota (etcd `server/storage/quota.go`).

use crate::encoding;
use crate::read::{Read, ReadError, Space};
use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op};

/// The bytes that are charged for each put in addition to its key and value.
const KEY_OVERHEAD: u64 = 256;
/// The bytes that are charged for a lease.
pub const LEASE_COST: u64 = 64;
/// The bytes that count as a small value, or as a small growth of a value.
const SMALL: u64 = 4 << 10;

/// What a write asks of a store that is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// It replaces small values, as a heartbeat does.
    Small,
    /// It writes this many bytes, nearly all of which a compaction or the end of a lease frees again.
    Passing(u64),
    /// It adds data.
    Growth,
}

/// Classifies a put by what its key holds in `view`.
pub fn put_demand(view: &dyn Read, request: &PutRequest) -> Result<Demand, ReadError> {
    let cost = put_cost(request);
    let Some(record) = view.get(Space::Live, &request.key)? else {
        let expires = request.lease != 0 && cost <= SMALL;
        return Ok(if expires {
            Demand::Passing(cost)
        } else {
            Demand::Growth
        });
    };
    let before = encoding::parse_kv(Space::Live, record)?.value.len() as u64;
    let cost = cost + if request.ignore_value { before } else { 0 };
    Ok(if cost <= SMALL {
        Demand::Small
    } else if request.value.len() as u64 <= before + SMALL {
        Demand::Passing(cost)
    } else {
        Demand::Growth
    })
}

/// Classifies a transaction by the puts of both branches.
pub fn txn_demand(view: &dyn Read, request: &TxnRequest) -> Result<Demand, ReadError> {
    let mut passing = 0;
    for op in request.success.iter().chain(&request.failure) {
        let demand = match &op.request {
            Some(request_op::Request::RequestPut(put)) => put_demand(view, put)?,
            Some(request_op::Request::RequestTxn(txn)) => txn_demand(view, txn)?,
            _ => Demand::Small,
        };
        match demand {
            Demand::Small => {}
            Demand::Passing(bytes) => passing += bytes,
            Demand::Growth => return Ok(Demand::Growth),
        }
    }
    Ok(if passing == 0 {
        Demand::Small
    } else {
        Demand::Passing(passing.max(txn_cost(request)))
    })
}

pub fn put_cost(request: &PutRequest) -> u64 {
    KEY_OVERHEAD + (request.key.len() + request.value.len()) as u64
}

/// The quota cost in bytes of the transaction's more expensive branch; 0 if neither branch contains a put.
pub fn txn_cost(request: &TxnRequest) -> u64 {
    branch_cost(&request.success).max(branch_cost(&request.failure))
}

fn branch_cost(ops: &[RequestOp]) -> u64 {
    ops.iter()
        .map(|op| match &op.request {
            Some(request_op::Request::RequestPut(put)) => put_cost(put),
            Some(request_op::Request::RequestTxn(txn)) => txn_cost(txn),
            _ => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::{put_cost, txn_cost};
    use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, request_op};

    fn put(bytes: usize) -> PutRequest {
        PutRequest {
            key: "k".into(),
            value: vec![0; bytes].into(),
            ..PutRequest::default()
        }
    }

    fn op(request: request_op::Request) -> RequestOp {
        RequestOp {
            request: Some(request),
        }
    }

    #[test]
    fn a_transaction_costs_its_dearer_branch_with_what_is_nested() {
        assert_eq!(put_cost(&put(43)), 300);
        let nested = TxnRequest {
            failure: vec![op(request_op::Request::RequestPut(put(243)))],
            ..TxnRequest::default()
        };
        let txn = TxnRequest {
            success: vec![
                op(request_op::Request::RequestPut(put(43))),
                op(request_op::Request::RequestTxn(nested)),
            ],
            failure: vec![op(request_op::Request::RequestPut(put(743)))],
            ..TxnRequest::default()
        };
        assert_eq!(txn_cost(&txn), 1000);
        let only_deletes = TxnRequest {
            success: vec![op(request_op::Request::RequestDeleteRange(
                DeleteRangeRequest::default(),
            ))],
            ..TxnRequest::default()
        };
        assert_eq!(txn_cost(&only_deletes), 0);
    }
}
