//! Detects a store that holds the data of another kind of API server, before anything is read
//! from it or written to it.
//!
//! In a store without our identity record, every object must be in our format. A store with the record may
//! contain corrupt values, which must not stop the cluster. Such a store is rejected only if its first few
//! Namespace objects are all unreadable.

use super::{Codec, Defect, StoreError, client, codec, layout};
use bytes::Bytes;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use proto::mvccpb::KeyValue;
use std::time::Duration;
use tonic::transport::Channel;

const PAGE: i64 = 200;
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of namespaces to check. Every cluster has at least the four system namespaces.
const NAMESPACES: i64 = 4;

/// Checks all objects of a store that has no identity record.
pub(super) async fn check_all(channel: &Channel, codec: &Codec) -> Result<(), StoreError> {
    let mut start = Bytes::from_static(b"/registry/");
    loop {
        let page = read(channel, start, "/registry0", PAGE).await?;
        page.kvs.iter().try_for_each(|kv| check(kv, codec))?;
        match page.kvs.last() {
            Some(last) if page.more => start = [&last.key[..], b"\0"].concat().into(),
            _ => return Ok(()),
        }
    }
}

/// Checks the first few Namespace objects of a store that has an identity record. The record alone proves
/// nothing, because some stores have it beside another API server's data.
pub(super) async fn check_namespaces(channel: &Channel, codec: &Codec) -> Result<(), StoreError> {
    let page = read(
        channel,
        "/registry/namespaces/".into(),
        "/registry/namespaces0",
        NAMESPACES,
    )
    .await?;
    let checked = page.kvs.iter().map(|kv| check(kv, codec));
    checked.reduce(Result::or).unwrap_or(Ok(()))
}

fn check(kv: &KeyValue, codec: &Codec) -> Result<(), StoreError> {
    let value = codec
        .open(&kv.key, &kv.value)
        .unwrap_or_else(|_| kv.value.clone());
    let is_ours = value.starts_with(b"{")
        || value.starts_with(codec::PREFIX)
        || layout::resource_of(&String::from_utf8_lossy(&kv.key)).is_none();
    if is_ours {
        Ok(())
    } else {
        Err(StoreError::ForeignData(Defect::classify(&value).at(&kv.key)))
    }
}

async fn read(
    channel: &Channel,
    key: Bytes,
    end: &'static str,
    limit: i64,
) -> Result<RangeResponse, StoreError> {
    let request = RangeRequest {
        key,
        range_end: end.into(),
        limit,
        ..RangeRequest::default()
    };
    let response = tokio::time::timeout(PAGE_TIMEOUT, client::kv(channel.clone()).range(request)).await;
    let response =
        response.map_err(|_| StoreError::Unavailable("timed out waiting for a response".to_owned()))?;
    Ok(response?.into_inner())
}
