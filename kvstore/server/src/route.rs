//! The handlers that the gRPC server dispatches to.

use http::{Request, Response};
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

/// A gRPC service, or a single method of one.
pub type Route = BoxCloneSyncService<Request<Body>, Response<Body>, !>;
