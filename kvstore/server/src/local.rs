//! Calls this member's services without a network, for the JSON gateway and for services that use others.

use crate::metrics::Counted;
use futures::future::BoxFuture;
use http::{Request, Response};
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tower::Service;

/// A call in progress.
type Call = BoxFuture<'static, Result<Response<Counted<Body>>, !>>;

/// A channel for generated clients. Calls pass through the same checks as those from outside, with the
/// metadata and extensions that the caller sets.
#[derive(Clone)]
pub struct Local {
    route: Arc<dyn Fn(Request<Body>) -> Call + Send + Sync>,
}

impl Local {
    /// A channel that passes each request to `route`.
    pub fn new(route: impl Fn(Request<Body>) -> Call + Send + Sync + 'static) -> Self {
        Self {
            route: Arc::new(route),
        }
    }
}

impl Service<Request<Body>> for Local {
    type Response = Response<Counted<Body>>;
    type Error = !;
    type Future = Call;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        (self.route)(request)
    }
}
