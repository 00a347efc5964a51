//! Reads and writes the Lease with hedged requests.
//!
//! When a response is overdue, a copy of the request goes to another API server, in case the first server is
//! dead. The first request isn't cancelled, in case it is only slow. This is safe: all copies of a write have
//! the same resourceVersion, so at most one succeeds.

use super::timing::WriteTimes;
use crate::request_error::RequestError;
use crate::term::FENCE;
use crate::transport::LateAfter;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::StatusCode;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{GetParams, PostParams};
use kube::core::Request;
use kube::{Client, Resource as _};
use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// The maximum number of copies of a hedged request, including the first.
const COPIES: u32 = 3;

pub(super) struct LeaseRequests {
    client: Client,
    urls: Request,
    pub(super) name: String,
    /// The runtime that sends the requests, and so drives their connections. `None` means the caller's.
    pub(super) runtime: Option<Handle>,
    times: Mutex<WriteTimes>,
}

pub(super) struct Reply {
    pub lease: Lease,
    /// Whether the responding server supports fencing.
    pub can_fence: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LeaseError {
    #[error("the lease has changed since it was last read")]
    Conflict,
    #[error("the lease doesn't exist")]
    NotFound,
    #[error("the API server responded with {status}: {message}")]
    Rejected { status: StatusCode, message: String },
    #[error("the stored lease lacks a valid holder or acquire time")]
    InvalidLease,
    #[error("failed to build the API request for the lease")]
    Build(#[from] kube::core::request::Error),
    #[error("failed to encode or decode the lease")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl LeaseError {
    /// Whether the error comes from the store itself, so that any other API server would return
    /// the same error.
    pub(super) fn is_definite(&self) -> bool {
        matches!(self, Self::Conflict | Self::NotFound)
    }
}

impl LeaseRequests {
    pub(super) fn new(client: Client, namespace: &str, name: &str) -> Self {
        Self {
            client,
            urls: Request::new(Lease::url_path(&(), Some(namespace))),
            name: name.to_owned(),
            runtime: None,
            times: Mutex::default(),
        }
    }

    pub(super) fn times(&self) -> MutexGuard<'_, WriteTimes> {
        self.times.lock()
    }

    pub(super) async fn read(&self) -> Result<Option<Reply>, LeaseError> {
        let request = self.urls.get(&self.name, &GetParams::default())?;
        match self.send(request, COPIES).await {
            Err(LeaseError::NotFound) => Ok(None),
            reply => reply.map(Some),
        }
    }

    /// Updates the Lease at its resourceVersion, or creates the Lease if it has no resourceVersion.
    pub(super) async fn write(&self, lease: &Lease) -> Result<Reply, LeaseError> {
        let post = PostParams::default();
        let body = serde_json::to_vec(lease)?;
        let (request, copies) = match lease.metadata.resource_version {
            Some(_) => (self.urls.replace(&self.name, &post, body), COPIES),
            // A creation isn't hedged, because a late copy could revive a term after the Lease was deleted.
            None => (self.urls.create(&post, body), 1),
        };
        self.send(request?, copies).await
    }

    async fn send(&self, request: http::Request<Vec<u8>>, copies: u32) -> Result<Reply, LeaseError> {
        let late_after = self.times().late_after();
        let mut attempts = FuturesUnordered::new();
        attempts.push(self.attempt(request.clone(), late_after));
        let mut sent = 1;
        loop {
            // Waiting an extra `late_after / 8` lets the transport switch servers before the next
            // copy is sent.
            let pause = late_after * sent + late_after / 8;
            tokio::select! {
                biased;
                Some(ended) = attempts.next() => {
                    if attempts.is_empty() || ended.as_ref().err().is_none_or(LeaseError::is_definite) {
                        return ended;
                    }
                }
                () = tokio::time::sleep(pause), if sent < copies => {
                    sent += 1;
                    attempts.push(self.attempt(request.clone(), late_after * sent));
                }
            }
        }
    }

    async fn attempt(
        &self,
        mut request: http::Request<Vec<u8>>,
        late_after: Duration,
    ) -> Result<Reply, LeaseError> {
        request.extensions_mut().insert(LateAfter(late_after));
        let client = self.client.clone();
        let send = async move { client.send(request.map(Into::into)).await };
        let response = match &self.runtime {
            Some(runtime) => AbortOnDropHandle::new(runtime.spawn(send))
                .await
                .unwrap_or_else(|error| Err(kube::Error::Service(error.into()))),
            None => send.await,
        };
        let response = response.map_err(RequestError)?;
        let (head, body) = response.into_parts();
        let body = body.collect_bytes().await.map_err(RequestError)?;
        match head.status {
            StatusCode::CONFLICT => Err(LeaseError::Conflict),
            StatusCode::NOT_FOUND => Err(LeaseError::NotFound),
            status if status.is_success() => Ok(Reply {
                lease: serde_json::from_slice(&body)?,
                can_fence: head.headers.contains_key(FENCE),
            }),
            status => {
                let rejection = serde_json::from_slice::<kube::core::Status>(&body);
                let message = rejection.map(|rejection| rejection.message).unwrap_or_default();
                Err(LeaseError::Rejected { status, message })
            }
        }
    }
}
