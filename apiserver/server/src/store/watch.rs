//! A watch on a key range of the store. It yields batches of events in revision order.

use super::endpoints::{Chosen, cluster_of};
use super::{StoreClient, StoreError, Stored};
use bytes::Bytes;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use proto::mvccpb::event::EventType;
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::metadata::MetadataValue;

/// The capacity of the request stream, which carries one create request and then progress requests.
const REQUEST_QUEUE: usize = 8;

/// A change of one key.
#[derive(Debug)]
pub(crate) enum StoreEvent {
    Put { stored: Stored },
    Delete { key: Bytes, revision: i64 },
}

#[derive(Debug)]
pub(crate) enum WatchMessage {
    /// The member has accepted the watch.
    Created,
    /// All events of one or more whole revisions. The watch is then complete up to `revision`.
    Events { events: Vec<StoreEvent>, revision: i64 },
    /// There are no further events up to `revision`.
    Progress { revision: i64 },
}

/// A write, with the value that it replaced. Nothing is decrypted.
pub(crate) struct Replacement {
    pub key: Bytes,
    pub revision: i64,
    /// Empty for a deletion.
    pub value: Bytes,
    /// The earlier revision and value of the key, unless the write created it.
    pub previous: Option<(i64, Bytes)>,
}

/// An open watch. Dropping it closes the stream.
pub(crate) struct StoreWatch {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    endpoint: Chosen,
    /// The cluster ID of the store when the watch was opened.
    cluster: Option<u64>,
}

impl StoreWatch {
    /// Watches `[start, end)` from `start_revision` on.
    pub(crate) async fn open(
        store: &StoreClient,
        start: &[u8],
        end: &[u8],
        start_revision: i64,
    ) -> Result<Self, StoreError> {
        Self::create(store, start, end, start_revision, false).await
    }

    /// Like [`Self::open`], for [`Self::next_replacements`].
    pub(crate) async fn open_with_previous(
        store: &StoreClient,
        start: &[u8],
        end: &[u8],
        start_revision: i64,
    ) -> Result<Self, StoreError> {
        Self::create(store, start, end, start_revision, true).await
    }

    async fn create(
        store: &StoreClient,
        start: &[u8],
        end: &[u8],
        start_revision: i64,
        prev_kv: bool,
    ) -> Result<Self, StoreError> {
        let cluster = store.endpoints.cluster();
        let (endpoint, channel) = store.endpoints.channel();
        let (requests, queue) = mpsc::channel(REQUEST_QUEUE);
        let create = WatchCreateRequest {
            key: Bytes::copy_from_slice(start),
            range_end: Bytes::copy_from_slice(end),
            start_revision,
            progress_notify: true,
            prev_kv,
            ..Default::default()
        };
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        // This can't fail, because the queue is empty and we still hold its receiver.
        let _ = requests.try_send(create);
        let mut request = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(queue));
        // With `hasleader`, a member that loses its leader ends the stream instead of stalling.
        request
            .metadata_mut()
            .insert("hasleader", MetadataValue::from_static("true"));
        let mut client = WatchClient::new(channel).max_decoding_message_size(1 << 30);
        let opened = endpoint.left.run_until_cancelled(client.watch(request)).await;
        match opened.ok_or_else(left)? {
            Ok(response) => Ok(Self {
                requests,
                responses: response.into_inner(),
                endpoint,
                cluster,
            }),
            Err(status) => {
                store.endpoints.reconsider(&endpoint).await;
                Err(status.into())
            }
        }
    }

    /// Asks the store for the progress of this stream. The response arrives as [`WatchMessage::Progress`].
    pub(crate) fn request_progress(&self) {
        let request = WatchRequest {
            request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
        };
        // If the queue is full, earlier progress requests are still waiting, so this one isn't needed.
        let _ = self.requests.try_send(request);
    }

    /// Makes the next watch use another member.
    pub(crate) async fn abandon(&self, store: &StoreClient) {
        store.endpoints.leave(&self.endpoint).await;
    }

    async fn response(&mut self, store: &StoreClient) -> Result<WatchResponse, StoreError> {
        let message = self
            .endpoint
            .left
            .run_until_cancelled(self.responses.message())
            .await;
        let response = match message.ok_or_else(left)? {
            Ok(Some(response)) => response,
            Ok(None) => {
                store.endpoints.reconsider(&self.endpoint).await;
                return Err(StoreError::Unavailable("the watch stream ended".to_owned()));
            }
            Err(status) => {
                store.endpoints.reconsider(&self.endpoint).await;
                return Err(status.into());
            }
        };
        let cluster = cluster_of(response.header.as_ref());
        if self.cluster.is_some_and(|ours| ours != cluster) {
            store.endpoints.leave(&self.endpoint).await;
            return Err(StoreError::Unavailable(
                "the watch reached the store of another cluster".to_owned(),
            ));
        }
        if response.canceled {
            return Err(match response.compact_revision {
                0 => StoreError::Unavailable(format!("watch cancelled: {}", response.cancel_reason)),
                _ => StoreError::Compacted,
            });
        }
        Ok(response)
    }

    /// Returns the writes of the next message, which may have none. This is cancel safe.
    pub(crate) async fn next_replacements(
        &mut self,
        store: &StoreClient,
    ) -> Result<Vec<Replacement>, StoreError> {
        let events = self.response(store).await?.events;
        let mut writes = Vec::with_capacity(events.len());
        for event in events {
            let Some(kv) = event.kv else { continue };
            // etcd omits a previous value that has been compacted.
            if event.prev_kv.is_none() && kv.create_revision != kv.mod_revision {
                return Err(StoreError::Compacted);
            }
            writes.push(Replacement {
                key: kv.key,
                revision: kv.mod_revision,
                value: kv.value,
                previous: event
                    .prev_kv
                    .map(|previous| (previous.mod_revision, previous.value)),
            });
        }
        Ok(writes)
    }

    /// Returns the next message. This is cancel safe.
    pub(crate) async fn next(&mut self, store: &StoreClient) -> Result<WatchMessage, StoreError> {
        let response = self.response(store).await?;
        let revision = response.header.map_or(0, |header| header.revision);
        if response.events.is_empty() {
            if response.created {
                return Ok(WatchMessage::Created);
            }
            return Ok(WatchMessage::Progress { revision });
        }
        let mut events = Vec::with_capacity(response.events.len());
        let mut newest = 0;
        for event in response.events {
            let Some(kv) = event.kv else { continue };
            newest = newest.max(kv.mod_revision);
            events.push(if event.r#type == EventType::Delete as i32 {
                StoreEvent::Delete {
                    revision: kv.mod_revision,
                    key: kv.key,
                }
            } else {
                StoreEvent::Put {
                    stored: store.endpoints.codec.read(kv),
                }
            });
        }
        // The header's revision isn't used, because a watch that is catching up hasn't received
        // all events up to it.
        Ok(WatchMessage::Events {
            events,
            revision: newest,
        })
    }
}

/// Returns the error that ends a watch when unary calls fail over to another member.
/// The watch must move too, because it can't detect by itself that its member has stopped applying entries.
fn left() -> StoreError {
    StoreError::Unavailable("the client failed over to another store member".to_owned())
}
