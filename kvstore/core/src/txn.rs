//! Transactions: the branches are chosen against the state before the transaction and then executed in order
//! (etcd `server/etcdserver/txn/txn.go`).

use crate::compare;
use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use crate::lease;
use crate::meta::Meta;
use crate::mutation::Mutation;
use crate::overlay::Overlay;
use crate::range::{range, range_at};
use crate::read::{Read, Space};
use crate::rejection::{Error, Rejection};
use crate::revision::Revision;
use proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse, request_op, response_op,
};
use proto::mvccpb::Event;

/// Applies a transaction as one revision.
pub fn txn(state: &mut Overlay<'_>, request: &TxnRequest) -> Result<(TxnResponse, Vec<Event>), Error> {
    let chosen = Branch::choose(state, request)?;
    let meta = Meta::read(state)?;
    chosen.check_puts(state)?;
    chosen.check_ranges(meta)?;
    let mut mutation = Mutation::begin(state)?;
    let mut response = run(&mut mutation, meta, &chosen)?;
    let (revision, events) = mutation.finish();
    response.header = Some(header(revision));
    Ok((response, events))
}

/// Executes a read-only transaction.
///
/// # Errors
/// The same as for [`range`].
pub fn read_only_txn(view: &dyn Read, request: &TxnRequest) -> Result<TxnResponse, Error> {
    let succeeded = compare::all_hold(view, &request.compare)?;
    let branch = if succeeded {
        &request.success
    } else {
        &request.failure
    };
    let mut responses = Vec::with_capacity(branch.len());
    for op in branch {
        let response = match &op.request {
            Some(request_op::Request::RequestRange(range_request)) => {
                response_op::Response::ResponseRange(range(view, range_request)?)
            }
            Some(request_op::Request::RequestTxn(nested)) => {
                response_op::Response::ResponseTxn(read_only_txn(view, nested)?)
            }
            // The caller has checked that there are no writes.
            _ => return Err(Rejection::KeyNotFound.into()),
        };
        responses.push(ResponseOp {
            response: Some(response),
        });
    }
    Ok(TxnResponse {
        header: Some(header(Meta::read(view)?.revision)),
        succeeded,
        responses,
    })
}

/// Checks a put against `view`: its lease must exist.
/// With `ignore_value` or `ignore_lease`, the key must exist too.
pub fn check_put_state(view: &dyn Read, put: &PutRequest) -> Result<(), Error> {
    if (put.ignore_value || put.ignore_lease) && view.get(Space::Live, &put.key)?.is_none() {
        return Err(Rejection::KeyNotFound.into());
    }
    check_lease(view, put)
}

/// Checks that the lease of `put` exists, if it has one.
pub fn check_lease(view: &dyn Read, put: &PutRequest) -> Result<(), Error> {
    if put.lease != 0 && lease::lease(view, LeaseId(put.lease))?.is_none() {
        return Err(Rejection::LeaseNotFound.into());
    }
    Ok(())
}

/// Executes a put that has passed its checks.
pub fn put(mutation: &mut Mutation<'_, '_>, request: &PutRequest) -> Result<PutResponse, Error> {
    let mut value = request.value.clone();
    let mut lease = LeaseId(request.lease);
    if (request.ignore_value || request.ignore_lease)
        && let Some(kept) = mutation.get(&request.key)?
    {
        if request.ignore_value {
            value = kept.value;
        }
        if request.ignore_lease {
            lease = LeaseId(kept.lease);
        }
    }
    let previous = mutation.put(request.key.clone(), value, lease)?;
    Ok(PutResponse {
        header: Some(header(mutation.revision())),
        prev_kv: previous.filter(|_| request.prev_kv),
    })
}

pub fn delete_range(
    mutation: &mut Mutation<'_, '_>,
    request: &DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Error> {
    let deleted = mutation.delete(&KeyRange::new(request.key.clone(), request.range_end.clone()))?;
    Ok(DeleteRangeResponse {
        header: Some(header(mutation.revision())),
        deleted: i64::try_from(deleted.len()).unwrap_or(i64::MAX),
        prev_kvs: if request.prev_kv { deleted } else { Vec::new() },
    })
}

pub fn header(revision: Revision) -> ResponseHeader {
    ResponseHeader {
        revision: revision.0,
        ..ResponseHeader::default()
    }
}

/// The branch that a transaction's conditions selected, and the selected branches of its nested
/// transactions in order.
struct Branch<'a> {
    succeeded: bool,
    ops: &'a [RequestOp],
    nested: Vec<Branch<'a>>,
}

impl<'a> Branch<'a> {
    fn choose(view: &dyn Read, request: &'a TxnRequest) -> Result<Self, Error> {
        let succeeded = compare::all_hold(view, &request.compare)?;
        let ops = if succeeded {
            &request.success
        } else {
            &request.failure
        };
        let mut nested = Vec::new();
        for op in ops {
            if let Some(request_op::Request::RequestTxn(txn)) = &op.request {
                nested.push(Self::choose(view, txn)?);
            }
        }
        Ok(Self {
            succeeded,
            ops,
            nested,
        })
    }

    /// Checks all puts in the order of the request, including nested transactions, so that the
    /// first error is reported.
    fn check_puts(&self, view: &dyn Read) -> Result<(), Error> {
        let mut nested = self.nested.iter();
        for op in self.ops {
            match &op.request {
                Some(request_op::Request::RequestPut(put)) => check_put_state(view, put)?,
                Some(request_op::Request::RequestTxn(_)) => {
                    nested.next().map_or(Ok(()), |branch| branch.check_puts(view))?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that the revisions of all ranges are available, in the same order as [`Self::check_puts`].
    fn check_ranges(&self, meta: Meta) -> Result<(), Error> {
        let mut nested = self.nested.iter();
        for op in self.ops {
            match &op.request {
                Some(request_op::Request::RequestRange(RangeRequest { revision, .. })) => {
                    if *revision > meta.revision.0 {
                        return Err(Rejection::FutureRevision.into());
                    }
                    if *revision != 0 && *revision < meta.compacted.0 {
                        return Err(Rejection::Compacted.into());
                    }
                }
                Some(request_op::Request::RequestTxn(_)) => {
                    nested.next().map_or(Ok(()), |branch| branch.check_ranges(meta))?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn run(mutation: &mut Mutation<'_, '_>, meta: Meta, branch: &Branch<'_>) -> Result<TxnResponse, Error> {
    let mut responses = Vec::with_capacity(branch.ops.len());
    let mut nested = branch.nested.iter();
    for op in branch.ops {
        let response = match &op.request {
            Some(request_op::Request::RequestRange(request)) => {
                let current = mutation.revision();
                response_op::Response::ResponseRange(range_at(mutation.state, request, meta, current)?)
            }
            Some(request_op::Request::RequestPut(request)) => {
                response_op::Response::ResponsePut(put(mutation, request)?)
            }
            Some(request_op::Request::RequestDeleteRange(request)) => {
                response_op::Response::ResponseDeleteRange(delete_range(mutation, request)?)
            }
            Some(request_op::Request::RequestTxn(_)) => match nested.next() {
                Some(branch) => response_op::Response::ResponseTxn(run(mutation, meta, branch)?),
                None => return Err(Rejection::KeyNotFound.into()),
            },
            None => return Err(Rejection::KeyNotFound.into()),
        };
        responses.push(ResponseOp {
            response: Some(response),
        });
    }
    Ok(TxnResponse {
        // etcd leaves the header of nested transactions empty.
        header: Some(ResponseHeader::default()),
        succeeded: branch.succeeded,
        responses,
    })
}
