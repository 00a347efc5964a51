//! Fast paths for the KV methods that clients call most.

use super::kv::{KvService, Reserved};
use super::{Shared, kv_range};
use crate::unary::{Reply, UnaryMethod, method};
use std::sync::Arc;
use tonic::Status;

/// The methods by path, for requests of at most `limit` bytes.
pub fn frequent_methods(shared: &Shared, limit: usize) -> [(&'static str, UnaryMethod); 4] {
    let (shared, service) = (Arc::new(shared.clone()), Arc::new(KvService::new(shared.clone())));
    let put = Arc::clone(&service);
    let delete = Arc::clone(&service);
    [
        (
            kv_range::PATH,
            method(limit, move |request| {
                let shared = Arc::clone(&shared);
                async move { kv_range::range(&shared, request).await }
            }),
        ),
        (
            "/etcdserverpb.KV/Put",
            method(limit, move |request| {
                let service = Arc::clone(&put);
                async move { Reply::encode(&service.handle_put(request).await?) }
            }),
        ),
        (
            "/etcdserverpb.KV/Txn",
            method(limit, move |request| {
                let service = Arc::clone(&service);
                async move { reply(service.handle_txn(request).await?) }
            }),
        ),
        (
            "/etcdserverpb.KV/DeleteRange",
            method(limit, move |request| {
                let service = Arc::clone(&delete);
                async move { reply(service.handle_delete(request).await?) }
            }),
        ),
    ]
}

fn reply((response, reservation): Reserved<impl prost::Message>) -> Result<Reply, Status> {
    Ok(Reply::encode(&response)?.holding(reservation))
}
