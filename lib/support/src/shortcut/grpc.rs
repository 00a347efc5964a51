//! A gRPC channel that takes a shortcut if its server offers one.

use super::{ASK, HEADER, Shortcut, Shortcuts};
use crate::tasks::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::{BoxError, Service, ServiceExt as _};

/// After a response without a shortcut, calls don't ask for one for this long.
/// It isn't final, because the channel reconnects unnoticed.
pub(super) const SHORTCUT_RETRY_DELAY: Duration = Duration::from_secs(60);

/// A channel for generated clients. A broken shortcut gives the status `Unavailable`, whose source is a
/// [`SendError`](super::SendError).
#[derive(Clone)]
pub struct GrpcChannel {
    network: Channel,
    search: Option<Arc<Search>>,
}

struct Search {
    shortcuts: Arc<Shortcuts>,
    /// The last result. A failure has its time.
    found: Mutex<Option<Result<Shortcut, Instant>>>,
}

impl GrpcChannel {
    /// The server of `network` must not relay the responses of others.
    pub fn new(network: Channel, shortcuts: Option<Arc<Shortcuts>>) -> Self {
        let search = |shortcuts| {
            let found = Mutex::new(None);
            Arc::new(Search { shortcuts, found })
        };
        Self {
            network,
            search: shortcuts.map(search),
        }
    }

    async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let found = self
            .search
            .as_ref()
            .and_then(|search| search.found.lock().clone());
        let search = match found {
            Some(Ok(shortcut)) if shortcut.is_open() => {
                let response = shortcut
                    .send(request)
                    .await
                    .map_err(|error| unavailable(error.into()))?;
                return Ok(response.map(|body| Body::new(body.map_err(unavailable))));
            }
            Some(Err(at)) if at.elapsed() < SHORTCUT_RETRY_DELAY => None,
            _ => self.search,
        };
        if search.is_some() {
            request.headers_mut().insert(HEADER, ASK);
        }
        let response = self.network.oneshot(request).await?;
        if let Some(search) = search {
            *search.found.lock() = Some(search.shortcuts.find(response.headers()).ok_or_else(Instant::now));
        }
        Ok(response)
    }
}

fn unavailable(error: BoxError) -> Status {
    let mut status = Status::unavailable(error.to_string());
    status.set_source(error.into());
    status
}

/// A channel that always uses the network.
impl From<Channel> for GrpcChannel {
    fn from(network: Channel) -> Self {
        Self {
            network,
            search: None,
        }
    }
}

impl std::fmt::Debug for GrpcChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GrpcChannel")
    }
}

impl Service<Request<Body>> for GrpcChannel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}
