//! A gRPC service that is set after its listener has opened.
//! The peer listener opens before the member knows its identity.

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{Request, Response};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::{Service, ServiceExt as _};

/// A service wrapper that answers every call with `Unavailable` until `open` supplies the real service.
#[derive(Clone)]
pub struct LateService<S> {
    inside: Arc<OnceLock<S>>,
}

impl<S> Default for LateService<S> {
    fn default() -> Self {
        Self {
            inside: Arc::new(OnceLock::new()),
        }
    }
}

impl<S> LateService<S> {
    /// Makes `service` available.
    pub fn open(&self, service: S) {
        // Ignore the result: `set` only fails on a second call, and `open` is called only once.
        let _ = self.inside.set(service);
    }
}

impl<S: NamedService> NamedService for LateService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for LateService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self.inside.get() {
            Some(service) => service.clone().oneshot(request).boxed(),
            None => {
                let status = Status::unavailable("this member doesn't take part yet");
                ready(Ok(status.into_http())).boxed()
            }
        }
    }
}
