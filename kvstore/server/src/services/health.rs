//! gRPC's `Health/List`, which tonic-health lacks (`grpc/health/v1/health.proto`).

use crate::route::Route;
use futures::FutureExt as _;
use std::collections::BTreeMap;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_health::pb::HealthCheckResponse;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_prost::ProstCodec;
use tower::service_fn;

pub const PATH: &str = "/grpc.health.v1.Health/List";

#[derive(Clone, PartialEq, prost::Message)]
struct HealthListResponse {
    #[prost(btree_map = "string, message", tag = "1")]
    statuses: BTreeMap<String, HealthCheckResponse>,
}

/// Lists the server as a whole, whose name is empty, and `service`. As for `Health/Check`, both serve for as
/// long as the listener does.
pub fn health_list_method(service: &'static str) -> Route {
    Route::new(service_fn(move |request| serve(service, request).map(Ok)))
}

async fn serve(service: &'static str, request: http::Request<Body>) -> http::Response<Body> {
    let list = service_fn(move |_: Request<()>| {
        let status = ServingStatus::Serving.into();
        let statuses = ["", service].map(|name| (name.to_owned(), HealthCheckResponse { status }));
        let statuses = statuses.into();
        std::future::ready(Ok::<_, Status>(Response::new(HealthListResponse { statuses })))
    });
    Grpc::new(ProstCodec::default()).unary(list, request).await
}
