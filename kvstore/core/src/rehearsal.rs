//! Finds out what a command would cost, before it is proposed.
//!
//! Every member must apply a committed command, and all other writes wait meanwhile. So a command that would
//! return too much, or read the store again and again, is refused while that still changes nothing.

use crate::command::Command;
use crate::key_range::KeyRange;
use crate::page_counts::PageCounts;
use crate::range::{each_live, range_page};
use crate::read::{Read, ReadError};
use crate::rejection::{Error, Rejection};
use crate::response_memory::Reservation;
use crate::txn::Branch;
use crate::work_limit::within_work_limit;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use std::ops::ControlFlow;

/// Reads what `command` would read in `view`, and reserves the memory of its response in `response`.
/// The reads don't see the command's own writes, so the result is an estimate.
///
/// # Errors
/// [`Rejection::ResponseTooLarge`], [`Rejection::TooManyRequests`] and [`Rejection::TooManyReads`]; or when
/// the store can't be read.
pub fn rehearse(view: &dyn Read, command: &Command, response: &mut Reservation) -> Result<(), Error> {
    if let Some(delete) = &command.delete_range {
        return read(view, &keys_of(delete), response);
    }
    let Some(txn) = &command.txn else {
        return Ok(());
    };
    within_work_limit(view, txn, |view| {
        for op in Branch::choose(view, txn)?.operations() {
            match op {
                Request::RequestRange(range) => read(view, range, response)?,
                Request::RequestDeleteRange(delete) if delete.prev_kv => {
                    read(view, &keys_of(delete), response)?
                }
                Request::RequestDeleteRange(delete) => {
                    let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
                    each_live::<ReadError>(view, &range, |_| Ok(ControlFlow::Continue(())))?;
                }
                // A value that is written again takes disk space that the request's size doesn't show.
                Request::RequestPut(put) if put.prev_kv || put.ignore_value => {
                    let key = RangeRequest {
                        key: put.key.clone(),
                        ..RangeRequest::default()
                    };
                    read(view, &key, response)?;
                }
                Request::RequestPut(_) | Request::RequestTxn(_) => {}
            }
        }
        Ok(())
    })
}

fn keys_of(delete: &DeleteRangeRequest) -> RangeRequest {
    RangeRequest {
        key: delete.key.clone(),
        range_end: delete.range_end.clone(),
        ..RangeRequest::default()
    }
}

fn read(view: &dyn Read, request: &RangeRequest, response: &mut Reservation) -> Result<(), Error> {
    match range_page(view, request, &PageCounts::default(), response) {
        // This member may be behind, so only the log's order decides whether a revision is available.
        Ok(_) | Err(Error::Rejected(Rejection::Compacted | Rejection::FutureRevision)) => Ok(()),
        Err(error) => Err(error),
    }
}
