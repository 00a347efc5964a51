//! The clients: users of etcd and of Kubernetes, and those that cause other work for the store.
//!
//! Every written value is unique, so that each write can be identified wherever it appears.

mod bulk_writer;
mod etcd_user;
mod event_writer;
mod kubernetes_user;
mod lease_holder;
mod loader;
mod lock_holder;
mod operator;
mod prober;
mod replacer;
mod sentinel;
mod watcher;

pub use bulk_writer::bulk_writer;
pub use etcd_user::etcd_user;
pub(crate) use event_writer::event_writer;
pub use kubernetes_user::kubernetes_user;
pub use lease_holder::lease_holder;
pub(crate) use loader::loader;
pub(crate) use lock_holder::lock_holder;
pub use operator::{OperatorTasks, operator};
pub use prober::prober;
pub use replacer::replacer;
pub(crate) use sentinel::keep_reading;
pub use sentinel::{keep_watching, keep_writing};
pub use watcher::{recorder, watcher};

use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, request_op};

/// Prefix of the keys of etcd users.
pub const PLAIN: &str = "plain/";
/// Prefix of the keys of Kubernetes users.
pub const OBJECTS: &str = "/registry/things/";
/// Prefix of the keys that are attached to leases.
pub const LEASED: &str = "leased/";

/// The end of the range of all keys with this prefix.
pub fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

fn range(key: impl Into<Bytes>) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    }
}

fn range_op(range: RangeRequest) -> RequestOp {
    RequestOp {
        request: Some(request_op::Request::RequestRange(range)),
    }
}

fn put_op(put: PutRequest) -> RequestOp {
    RequestOp {
        request: Some(request_op::Request::RequestPut(put)),
    }
}

fn delete_op(key: impl Into<Bytes>) -> RequestOp {
    RequestOp {
        request: Some(request_op::Request::RequestDeleteRange(DeleteRangeRequest {
            key: key.into(),
            ..DeleteRangeRequest::default()
        })),
    }
}

fn mod_revision_is(key: impl Into<Bytes>, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    }
}
