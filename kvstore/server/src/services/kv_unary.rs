//! Fast paths for the KV methods that clients call most.

use super::kv::KvService;
use super::{Shared, kv_range};
use crate::unary::{Reply, UnaryMethod, method};
use std::sync::Arc;

/// The methods by path, for requests of at most `limit` bytes.
pub fn frequent_methods(shared: &Shared, limit: usize) -> [(&'static str, UnaryMethod); 3] {
    let (shared, service) = (Arc::new(shared.clone()), Arc::new(KvService::new(shared.clone())));
    let put = Arc::clone(&service);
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
                async move { Reply::encode(&service.handle_txn(request).await?) }
            }),
        ),
    ]
}
