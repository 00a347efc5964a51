//! Requests of the etcd v3 API.

use crate::bench::workers::{Events, since, stamp};
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    PutRequest, RangeRequest, RequestOp, WatchCreateRequest, WatchRequest, WatchResponse,
};
use proto::mvccpb::Event;
use std::time::Duration;
use tonic::Streaming;
use tonic::transport::Channel;

/// The keys in a page of a list, as client-go asks for them.
pub const PAGE: usize = 500;

pub type Kv = KvClient<Channel>;

pub fn kv(channel: &Channel) -> Kv {
    KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX)
}

/// The value is a stamp of 8 bytes, and then random.
pub fn put(key: Bytes, value_bytes: usize) -> PutRequest {
    let mut value = stamp().to_le_bytes().to_vec();
    value.resize(value_bytes, 0);
    rand::fill(&mut value[8..]);
    PutRequest {
        key,
        value: value.into(),
        ..PutRequest::default()
    }
}

pub fn get(key: Bytes) -> RangeRequest {
    RangeRequest {
        key,
        ..RangeRequest::default()
    }
}

pub fn first(prefix: &str, limit: usize) -> RangeRequest {
    RangeRequest {
        range_end: end_of(prefix),
        limit: limit as i64,
        ..get(prefix.to_owned().into())
    }
}

pub fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

pub fn watch(prefix: &str) -> WatchCreateRequest {
    WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: end_of(prefix),
        ..WatchCreateRequest::default()
    }
}

/// Creates the watches on one stream, and reports what they deliver to `events`.
pub async fn open_watches(
    channel: &Channel,
    watches: Vec<WatchCreateRequest>,
    events: &mut Events,
) -> anyhow::Result<()> {
    // After a linearizable read, the member has applied the writes of earlier loads, so the
    // watches won't see them.
    kv(channel).range(get("/".into())).await?;
    let count = watches.len();
    let requests = stream::iter(watches).map(|watch| WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(watch)),
    });
    let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let mut responses = client
        .watch(requests.chain(stream::pending()))
        .await?
        .into_inner();
    for _ in 0..count {
        ensure!(next(&mut responses).await?.created, "a watch wasn't created");
    }
    let log = events.log();
    events.spawn(async move {
        loop {
            let response = next(&mut responses).await?;
            log.record(response.events.iter().map(delay));
        }
    });
    Ok(())
}

async fn next(responses: &mut Streaming<WatchResponse>) -> anyhow::Result<WatchResponse> {
    let response = responses
        .message()
        .await?
        .context("a stream of watches has ended")?;
    ensure!(
        !response.canceled,
        "a watch was cancelled: {}",
        response.cancel_reason
    );
    Ok(response)
}

/// A deletion has no stamp, and counts as no delay.
fn delay(event: &Event) -> Duration {
    let stamp = event.kv.as_ref().and_then(|kv| kv.value.first_chunk::<8>());
    stamp.map_or(Duration::ZERO, |bytes| since(u64::from_le_bytes(*bytes)))
}

/// Returns the first key after a prefix that ends in a slash.
fn end_of(prefix: &str) -> Bytes {
    format!("{}0", prefix.trim_end_matches('/')).into()
}
