//! Transactions: the branches are chosen against the state before the transaction and then executed in order
//! (etcd `server/etcdserver/txn/txn.go`).

use crate::compare;
use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use crate::lease;
use crate::meta::Meta;
use crate::mutation::{Effect, Mutation};
use crate::overlay::Overlay;
use crate::page_counts::PageCounts;
use crate::range::{range_at, range_page};
use crate::read::{Read, Space};
use crate::rejection::{Error, Rejection};
use crate::response_memory::Reservation;
use crate::revision::Revision;
use crate::work_limit::within_work_limit;
use proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse, request_op, response_op,
};

/// Applies a transaction as one revision.
pub fn txn(
    state: &mut Overlay<'_>,
    request: &TxnRequest,
    memory: &mut Reservation,
) -> Result<(TxnResponse, Effect), Error> {
    let chosen = Branch::choose(state, request)?;
    let meta = Meta::read(state)?;
    chosen.check(state, meta)?;
    let mut mutation = Mutation::begin(state, memory)?;
    let mut response = run(&mut mutation, meta, &chosen)?;
    response.header = Some(header(mutation.revision()));
    Ok((response, mutation.finish()))
}

/// Executes a transaction that [only reads](crate::is_read_only).
///
/// # Errors
/// The same as for [`range_page`], and [`Rejection::TooManyReads`].
pub fn read_only_txn(
    view: &dyn Read,
    request: &TxnRequest,
    memory: &mut Reservation,
) -> Result<TxnResponse, Error> {
    within_work_limit(view, request, |view| {
        let branch = Branch::choose(view, request)?;
        let mut responses = Vec::with_capacity(branch.ops.len());
        for op in branch.ops {
            // The caller has checked that there is nothing else.
            let Some(request_op::Request::RequestRange(range)) = &op.request else {
                return Err(Rejection::KeyNotFound.into());
            };
            let range = range_page(view, range, &PageCounts::default(), memory)?;
            responses.push(ResponseOp {
                response: Some(response_op::Response::ResponseRange(range)),
            });
        }
        Ok(TxnResponse {
            header: Some(header(Meta::read(view)?.revision)),
            succeeded: branch.succeeded,
            responses,
        })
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
        prev_kv: previous.filter(|kv| request.prev_kv && mutation.can_return(kv)),
    })
}

pub fn delete_range(
    mutation: &mut Mutation<'_, '_>,
    request: &DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Error> {
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let deleted = mutation.delete(&range, request.prev_kv)?;
    Ok(DeleteRangeResponse {
        header: Some(header(mutation.revision())),
        deleted: deleted.count,
        prev_kvs: deleted.previous,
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
pub struct Branch<'a> {
    succeeded: bool,
    ops: &'a [RequestOp],
    nested: Vec<Branch<'a>>,
}

impl<'a> Branch<'a> {
    pub fn choose(view: &dyn Read, request: &'a TxnRequest) -> Result<Self, Error> {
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

    /// The operations that will run, in their order. Those of a nested transaction stand in its place.
    pub fn operations(&self) -> Vec<&'a request_op::Request> {
        let mut nested = self.nested.iter();
        let mut operations = Vec::with_capacity(self.ops.len());
        for op in self.ops.iter().filter_map(|op| op.request.as_ref()) {
            match op {
                request_op::Request::RequestTxn(_) => {
                    operations.extend(nested.next().into_iter().flat_map(Self::operations));
                }
                _ => operations.push(op),
            }
        }
        operations
    }

    /// Checks all puts, and then that the revisions of all ranges are available. That is etcd's order.
    fn check(&self, view: &dyn Read, meta: Meta) -> Result<(), Error> {
        let operations = self.operations();
        for op in &operations {
            if let request_op::Request::RequestPut(put) = op {
                check_put_state(view, put)?;
            }
        }
        for op in operations {
            if let request_op::Request::RequestRange(RangeRequest { revision, .. }) = op {
                if *revision > meta.revision.0 {
                    return Err(Rejection::FutureRevision.into());
                }
                if *revision != 0 && *revision < meta.compacted.0 {
                    return Err(Rejection::Compacted.into());
                }
            }
        }
        Ok(())
    }
}

/// Executes a range between the writes of a transaction. The writes go on if the response has no room for it.
fn range(
    mutation: &mut Mutation<'_, '_>,
    meta: Meta,
    request: &RangeRequest,
) -> Result<RangeResponse, Error> {
    if mutation.response.was_refused() {
        return Ok(RangeResponse::default());
    }
    let current = mutation.revision();
    match range_at(mutation.state, request, meta, current, mutation.response) {
        Err(Error::Rejected(_)) if mutation.response.was_refused() => Ok(RangeResponse::default()),
        result => result,
    }
}

fn run(mutation: &mut Mutation<'_, '_>, meta: Meta, branch: &Branch<'_>) -> Result<TxnResponse, Error> {
    let mut responses = Vec::with_capacity(branch.ops.len());
    let mut nested = branch.nested.iter();
    for op in branch.ops {
        let response = match &op.request {
            Some(request_op::Request::RequestRange(request)) => {
                response_op::Response::ResponseRange(range(mutation, meta, request)?)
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
