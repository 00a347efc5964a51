//! A gRPC service that is set after its listener has opened.
//! The peer listener opens before the member knows its identity.

use crate::peers::check_addressee;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{Request, Response};
use kvstore_core::ClusterId;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::{Service, ServiceExt as _};

/// A service wrapper that answers every call with `Unavailable` until `open` supplies the real service.
/// Afterwards it still refuses the calls of other clusters.
#[derive(Clone)]
pub struct LateService<S> {
    inside: Arc<OnceLock<(S, ClusterId)>>,
}

impl<S> Default for LateService<S> {
    fn default() -> Self {
        Self {
            inside: Arc::new(OnceLock::new()),
        }
    }
}

impl<S> LateService<S> {
    /// Makes `service` available to the members of `cluster`.
    pub fn open(&self, service: S, cluster: ClusterId) {
        // Ignore the result: `set` only fails on a second call, and `open` is called only once.
        let _ = self.inside.set((service, cluster));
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
        let refusal = match self.inside.get() {
            Some((service, cluster)) => match check_addressee(request.headers(), *cluster) {
                Ok(()) => return service.clone().oneshot(request).boxed(),
                Err(status) => status,
            },
            None => Status::unavailable("this member doesn't take part yet"),
        };
        ready(Ok(refusal.into_http())).boxed()
    }
}
