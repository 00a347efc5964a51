//! The Lock service, in which a lease holds a named lock (etcd `server/etcdserver/api/v3lock`).
//!
//! A lock is advisory, as in etcd: a holder whose lease has expired isn't stopped. To make sure that
//! something doesn't happen twice, use the revision at which the key was created as a fencing token.

use super::caller::Caller;
use super::wait_queue::{self, Entry};
use crate::local::Local;
use crate::status;
use bytes::Bytes;
use kvstore_core::LeaseId;
use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_server};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

/// etcd's Lock service, built on KV, Watch and Lease.
#[derive(Clone)]
pub struct LockService {
    services: Local,
    cancel: CancellationToken,
}

impl LockService {
    pub fn new(services: Local, cancel: CancellationToken) -> Self {
        Self { services, cancel }
    }
}

#[tonic::async_trait]
impl lock_server::Lock for LockService {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let (caller, request) = Caller::from_request(&self.services, request);
        let entry = Entry {
            name: request.name,
            lease: LeaseId(request.lease),
            value: Bytes::new(),
        };
        let position = wait_queue::enter(&caller, entry).await?;
        let held = wait_queue::hold(caller, position, status::session_expired, self.cancel.clone()).await?;
        Ok(Response::new(LockResponse {
            header: held.header,
            key: held.key,
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let (caller, request) = Caller::from_request(&self.services, request);
        let deleted = caller.delete(request.key).await?;
        Ok(Response::new(UnlockResponse {
            header: deleted.header,
        }))
    }
}
