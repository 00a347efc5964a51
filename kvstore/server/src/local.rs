//! Calls this member's services without a network, for the JSON gateway and for services that use others.

use crate::grpc_server::{Counted, Router};
use http::{Request, Response};
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tower::Service;

/// A channel for generated clients. Calls pass through the same checks as those from outside, with the metadata and
/// extensions that the caller sets.
#[derive(Clone)]
pub struct Local {
    router: Arc<Router>,
    counted: bool,
}

impl Local {
    /// A channel for calls on behalf of a client, which are counted in the gRPC metrics.
    pub fn of_client(router: Arc<Router>) -> Self {
        Self {
            router,
            counted: true,
        }
    }

    /// A channel for calls that are part of another call, which aren't counted.
    pub fn inner(router: Router) -> Self {
        Self {
            router: Arc::new(router),
            counted: false,
        }
    }
}

impl Service<Request<Body>> for Local {
    type Response = Response<Counted<Body>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (router, counted) = (Arc::clone(&self.router), self.counted);
        Box::pin(async move { Ok(router.grpc(request, counted).await) })
    }
}
