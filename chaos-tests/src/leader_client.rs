//! The API client of a simulated scheduler or controller manager. It signs the pods that it creates and binds
//! with its machine's name, so that the store's history shows who wrote them, even if the response was lost.

use crate::invariants::{BOUND_BY, CREATED_BY};
use http::{Method, Request};
use kube::Client;
use kube::client::Body;
use serde_json::Value;
use tower::BoxError;

/// Wraps `client`. A blind client reaches only Leases.
pub(crate) fn signing(client: Client, machine: &'static str, is_blind: bool) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        async move {
            if is_blind && !request.uri().path().contains("/leases") {
                return Err(BoxError::from("this client is blind"));
            }
            Ok(client.send(signed(request, machine).await?).await?)
        }
    });
    Client::new(service, "default")
}

async fn signed(request: Request<Body>, machine: &str) -> Result<Request<Body>, BoxError> {
    let annotation = match (request.method(), request.uri().path().rsplit('/').next()) {
        (&Method::POST, Some("pods")) => CREATED_BY,
        // The API server copies the annotations of a binding to the pod.
        (&Method::POST, Some("binding")) => BOUND_BY,
        _ => return Ok(request),
    };
    let (head, body) = request.into_parts();
    let mut object: Value = serde_json::from_slice(&body.collect_bytes().await?)?;
    object["metadata"]["annotations"][annotation] = machine.into();
    Ok(Request::from_parts(head, serde_json::to_vec(&object)?.into()))
}
