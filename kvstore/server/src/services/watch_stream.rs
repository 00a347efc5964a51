//! A client's watch stream (etcd `server/etcdserver/api/v3rpc/watch.go`).

use super::watch_catch_up::{Page, Silence, page};
use super::watch_large_revision::{LargeRevision, Sent};
use super::watch_responses::{Gone, Responses};
use crate::access::Access;
use crate::auth::Origin;
use crate::consensus::Consensus;
use crate::encoded::Encoded;
use crate::status;
use crate::store::Store;
use crate::watch::batching::{merge, pause_after};
use crate::watch::event::{Behind, Delivery, EncodedEvents, Interest, Message, Subscription};
use bytes::Bytes;
use kvstore_core::{KeyRange, Rejection, Revision};
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, Random};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

/// The watch id of a progress notification that applies to all watchers of a stream.
/// Responses to rejected watches have this id too.
const ALL: i64 = -1;
/// The maximum number of queued messages that are delivered before the stream handles anything else.
const AT_ONCE: usize = 64;
/// How often a stream that requires a leader looks for one.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

const TOO_LARGE: &str = "etcdserver: the events of one revision are larger than 2 GiB; watch with fragments";

/// The options of a stream.
pub struct StreamOptions {
    pub store: Arc<Store>,
    pub consensus: Consensus,
    pub access: Access,
    /// The credentials of the stream's client.
    pub origin: Origin,
    pub random: Random,
    /// Interval between progress notifications for idle watchers that requested them.
    pub progress_interval: Duration,
    /// A fragmented response holds at most this many bytes of events.
    pub fragment_bytes: usize,
    /// The stream ends after this long without a leader; `None` if the client doesn't require one.
    pub leaderless_timeout: Option<Duration>,
}

/// Serves the stream until its client ends it or `cancel` is cancelled.
pub async fn serve(
    options: StreamOptions,
    mut requests: Streaming<WatchRequest>,
    responses: Responses,
    cancel: CancellationToken,
) {
    let subscription = options.store.hub.subscribe();
    let id = subscription.id;
    let store = Arc::clone(&options.store);
    let mut stream = WatchStream {
        options,
        subscription,
        responses,
        watchers: BTreeMap::new(),
        next_id: 0,
        last_caught_up: -1,
        delivered: 0,
        busy: BTreeSet::new(),
        behind: true,
        behind_queue: false,
    };
    // The cleanup is the same whether or not the client has disconnected.
    let _ = stream.run(&mut requests, &cancel).await;
    store.hub.unsubscribe(id);
}

/// The options and the state of a watcher that the stream's task handles, and not the watch hub.
struct WatcherOptions {
    fragment: bool,
    progress_notify: bool,
    silence: Silence,
}

struct WatchStream {
    options: StreamOptions,
    subscription: Subscription,
    responses: Responses,
    watchers: BTreeMap<i64, WatcherOptions>,
    next_id: i64,
    last_caught_up: i64,
    /// The total number of queued messages that have been delivered.
    delivered: u64,
    /// The watchers that have received events in this progress interval, and so need no progress
    /// notification.
    busy: BTreeSet<i64>,
    /// Whether some watcher of this stream may have missed events and need to catch up.
    behind: bool,
    /// Whether some watcher needs to catch up, but can't until its older events have left the queue.
    behind_queue: bool,
}

impl WatchStream {
    async fn run(
        &mut self,
        requests: &mut Streaming<WatchRequest>,
        cancel: &CancellationToken,
    ) -> Result<(), Gone> {
        let mut progress_at = self.next_progress();
        let mut leader_seen = Instant::now();
        let mut leader_check = Instant::now() + LEADER_CHECK_INTERVAL;
        let mut asking = true;
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {
                    if self.options.store.stalls.is_refusing() && self.options.leaderless_timeout.is_some() {
                        return self.fail(status::no_leader()).await;
                    }
                    return self.fail(status::stopped()).await;
                }
                () = self.responses.closed() => return Err(Gone),
                request = requests.message(), if asking => match request {
                    Ok(Some(request)) => self.request(request).await?,
                    // The client has closed its side of the stream, but still receives events.
                    Ok(None) => asking = false,
                    Err(_) => return Ok(()),
                },
                message = self.subscription.queue.recv() => match message {
                    Some(message) => {
                        // Take a limited number of messages, so that the other `select!` branches
                        // get their turn.
                        let mut messages = vec![message];
                        messages.extend(self.queued().take(AT_ONCE - 1));
                        let pause = pause_after(&messages);
                        self.deliver_all(messages).await?;
                        // A busy queue must not starve the watchers that are behind.
                        if self.behind || self.behind_queue {
                            self.behind = self.catch_up().await?;
                        } else if let Some(pause) = pause {
                            tokio::time::sleep(pause).await;
                        }
                    }
                    None => return Ok(()),
                },
                () = std::future::ready(()), if self.behind => self.behind = self.catch_up().await?,
                () = self.subscription.behind.notified() => self.behind = true,
                () = tokio::time::sleep_until(progress_at) => {
                    let begun = Instant::now();
                    for (id, watcher) in &self.watchers {
                        if watcher.progress_notify && !self.busy.contains(id) {
                            self.options.store.hub.progress(self.subscription.id, Some(*id));
                        }
                    }
                    self.options.store.metrics.watching.noticed(begun.elapsed());
                    self.busy.clear();
                    progress_at = self.next_progress();
                }
                () = tokio::time::sleep_until(leader_check), if self.options.leaderless_timeout.is_some() => {
                    let now = Instant::now();
                    leader_check = now + LEADER_CHECK_INTERVAL;
                    if self.options.store.stalls.is_starved() {
                        return self.fail(status::no_leader()).await;
                    }
                    if self.options.consensus.connected_leader().is_some() {
                        leader_seen = now;
                    } else if self.options.leaderless_timeout.is_some_and(|timeout| now - leader_seen > timeout) {
                        return self.fail(status::no_leader()).await;
                    }
                }
            }
        }
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.options.consensus.injected_bug.is(bug)
    }

    fn next_progress(&self) -> Instant {
        Instant::now() + self.options.random.jitter(self.options.progress_interval, 0.1)
    }

    async fn request(&mut self, request: WatchRequest) -> Result<(), Gone> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                if self.watchers.remove(&cancel.watch_id).is_none() {
                    return Ok(());
                }
                self.options
                    .store
                    .hub
                    .unwatch(self.subscription.id, cancel.watch_id);
                self.drain().await?;
                let revision = self.options.store.hub.revision();
                let response = WatchResponse {
                    watch_id: cancel.watch_id,
                    canceled: true,
                    ..self.response(revision)
                };
                self.handle(response).await
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.options.store.hub.progress(self.subscription.id, None);
                // The notification is valid only for the current watchers, so send it before a
                // new watcher is created.
                self.drain().await
            }
            None => Ok(()),
        }
    }

    /// Takes the messages that are in the queue now.
    fn queued(&mut self) -> impl Iterator<Item = Message> {
        let queue = &mut self.subscription.queue;
        (0..queue.len()).map_while(|_| queue.try_recv().ok())
    }

    /// Sends messages that were taken from the queue.
    async fn deliver_all(&mut self, messages: Vec<Message>) -> Result<(), Gone> {
        self.delivered += messages.len() as u64;
        for message in merge(messages) {
            self.deliver(message).await?;
        }
        Ok(())
    }

    /// Sends everything that is queued. Messages for watchers that no longer exist are dropped.
    async fn drain(&mut self) -> Result<(), Gone> {
        let messages = self.queued().collect();
        self.deliver_all(messages).await?;
        // Watchers that waited for the queue to drain can now catch up.
        self.behind |= self.behind_queue;
        Ok(())
    }

    async fn create(&mut self, create: WatchCreateRequest) -> Result<(), Gone> {
        let revision = self.options.store.hub.revision();
        let filters: Vec<FilterType> = create.filters().collect();
        // As in etcd, an empty key means the smallest possible key.
        // If `range_end` is empty too, only that key is watched.
        let key = if create.key.is_empty() {
            Bytes::from_static(&[0])
        } else {
            create.key
        };
        if create.start_revision < 0 {
            return self.reject(revision, Rejection::Compacted.to_string()).await;
        }
        if let Err(denied) = self.permitted(&key, &create.range_end).await {
            return self.reject(revision, status::in_one_line(&denied)).await;
        }
        let range = KeyRange::new(key, create.range_end);
        if range.is_empty() {
            return self
                .reject(revision, "mvcc: watcher range is empty".to_owned())
                .await;
        }
        let watch_id = if create.watch_id == 0 {
            while self.watchers.contains_key(&self.next_id) {
                self.next_id += 1;
            }
            self.next_id += 1;
            self.next_id - 1
        } else if self.watchers.contains_key(&create.watch_id) {
            let reason = "mvcc: duplicate watch ID provided on the WatchStream";
            return self.reject(revision, reason.to_owned()).await;
        } else {
            create.watch_id
        };
        self.watchers.insert(
            watch_id,
            WatcherOptions {
                fragment: create.fragment,
                progress_notify: create.progress_notify,
                silence: Silence::default(),
            },
        );
        let interest = Interest {
            range,
            no_puts: filters.contains(&FilterType::Noput),
            no_deletes: filters.contains(&FilterType::Nodelete),
            previous: create.prev_kv && !self.has_bug(Bug::PreviousValueMissing),
        };
        let hub = &self.options.store.hub;
        let revision = hub.watch(
            self.subscription.id,
            watch_id,
            interest,
            Revision(create.start_revision),
        );
        // The watcher's events are sent by this task too, so they can't overtake this response.
        let response = WatchResponse {
            watch_id,
            created: true,
            ..self.response(revision)
        };
        self.handle(response).await
    }

    /// Checks that the client may watch a range. As in etcd, this is only checked when the watch is created.
    async fn permitted(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Status> {
        let caller = self.options.access.caller(&self.options.origin).await?;
        let view = self.options.store.view();
        match self.options.access.authorizer(&*view, caller.as_ref())? {
            Some(authorizer) => authorizer.read(key, range_end).map_err(status::rejected),
            None => Ok(()),
        }
    }

    /// Rejects a watch with a response that is both `created` and `canceled`.
    async fn reject(&self, revision: Revision, reason: String) -> Result<(), Gone> {
        self.handle(WatchResponse {
            watch_id: ALL,
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..self.response(revision)
        })
        .await
    }

    async fn deliver(&mut self, message: Message) -> Result<(), Gone> {
        match message {
            Message::Progress { watch_id, revision } => {
                if watch_id != ALL && !self.watchers.contains_key(&watch_id) {
                    return Ok(());
                }
                let response = WatchResponse {
                    watch_id,
                    ..self.response(revision)
                };
                self.send(response).await
            }
            Message::Events(delivery) => self.send_events(delivery).await,
        }
    }

    async fn send_events(&mut self, delivery: Delivery) -> Result<(), Gone> {
        let events = delivery.events;
        let begun = Instant::now();
        let common = self.response(delivery.revision);
        let mut count: usize = 0;
        let mut responses = Vec::with_capacity(delivery.watch_ids.len());
        for watch_id in delivery.watch_ids {
            let Some(watcher) = self.watchers.get(&watch_id) else {
                // The watch was cancelled while these events were queued.
                continue;
            };
            count += events.len();
            if watcher.progress_notify {
                self.busy.insert(watch_id);
            }
            let response = |fragment| WatchResponse {
                watch_id,
                fragment,
                ..common.clone()
            };
            let mut parts = match watcher.fragment {
                _ if self.has_bug(Bug::SplitRevision) => events.parts(1),
                true => events.parts(self.options.fragment_bytes),
                false => Vec::new(),
            };
            let last = parts.pop().unwrap_or_else(|| events.whole());
            for part in parts {
                responses.push(Encoded::with_tail(&response(watcher.fragment), part));
            }
            responses.push(Encoded::with_tail(&response(false), last));
        }
        self.options.store.metrics.state.events_sent.inc_by(count as u64);
        self.responses.send(responses).await?;
        self.options.store.metrics.watching.sent(count, begun.elapsed());
        Ok(())
    }

    /// Sends one page of events to a watcher that is behind. Returns whether any watcher may still be behind.
    async fn catch_up(&mut self) -> Result<bool, Gone> {
        let hub = &self.options.store.hub;
        let found = hub.catch_up(self.subscription.id, self.last_caught_up, self.delivered);
        self.behind_queue = matches!(found, Behind::AfterQueue);
        let Behind::Now(work) = found else {
            return Ok(false);
        };
        self.last_caught_up = work.watch_id;
        let watch_id = work.watch_id;
        let to = work.to;
        match page(&self.options.store, work, self.has_bug(Bug::CompactionHidesGap)).await {
            Ok(Page::Events(read)) => {
                let progress = self
                    .watchers
                    .get_mut(&watch_id)
                    .filter(|watcher| watcher.progress_notify)
                    .and_then(|watcher| watcher.silence.progress(&read, to, Instant::now()));
                if let Some(revision) = progress {
                    self.deliver(Message::Progress { watch_id, revision }).await?;
                }
                let events = read.events;
                let next = read.next_revision;
                if !events.is_empty() {
                    let delivery = Delivery {
                        watch_ids: vec![watch_id],
                        revision: to,
                        events: EncodedEvents::new(&events, true),
                    };
                    self.send_events(delivery).await?;
                }
                self.options
                    .store
                    .hub
                    .caught_up(self.subscription.id, watch_id, next);
                Ok(true)
            }
            Ok(Page::Large(missed)) => self.send_large(watch_id, &missed, to).await.map(|()| true),
            Ok(Page::Compacted(revision)) => self.end_compacted(watch_id, revision, "").await.map(|()| true),
            Err(status) => {
                self.fail(status).await?;
                Err(Gone)
            }
        }
    }

    /// Sends a revision that is too large for a page. `to` is the revision that the watcher catches up to.
    async fn send_large(&mut self, watch_id: i64, missed: &LargeRevision, to: Revision) -> Result<(), Gone> {
        let store = &self.options.store;
        let response = WatchResponse {
            watch_id,
            ..self.response(to)
        };
        let sent = if self
            .watchers
            .get(&watch_id)
            .is_some_and(|watcher| watcher.fragment)
        {
            let bytes = self.options.fragment_bytes;
            missed
                .send_fragments(store, &self.responses, &response, bytes)
                .await?
        } else {
            missed.send_whole(store, &self.responses, &response).await?
        };
        let next = missed.revision + 1;
        match sent {
            Sent::Events(count) => {
                store.metrics.state.events_sent.inc_by(count as u64);
                store.hub.caught_up(self.subscription.id, watch_id, next);
                Ok(())
            }
            // No client could receive these events. All of them read the keys again after a compaction.
            Sent::TooLarge => self.end_compacted(watch_id, next, TOO_LARGE).await,
        }
    }

    /// Tells a watcher that it can't get the events before `revision`.
    async fn end_compacted(&self, watch_id: i64, revision: Revision, reason: &str) -> Result<(), Gone> {
        self.options.store.hub.unwatch(self.subscription.id, watch_id);
        // As in etcd, the watch id stays in use until the client cancels it, and the response has revision 0.
        self.send(WatchResponse {
            watch_id,
            canceled: true,
            compact_revision: revision.0,
            cancel_reason: reason.to_owned(),
            ..self.response(Revision::NONE)
        })
        .await
    }

    fn response(&self, revision: Revision) -> WatchResponse {
        WatchResponse {
            header: Some(self.options.consensus.header(revision)),
            ..WatchResponse::default()
        }
    }

    /// Sends the response to a create or cancel request, and records its duration.
    async fn handle(&self, response: WatchResponse) -> Result<(), Gone> {
        let begun = Instant::now();
        self.send(response).await?;
        self.options.store.metrics.watching.responded(begun.elapsed());
        Ok(())
    }

    async fn send(&self, response: WatchResponse) -> Result<(), Gone> {
        self.responses
            .send(vec![Encoded::with_tail(&response, Bytes::new())])
            .await
    }

    async fn fail(&self, status: Status) -> Result<(), Gone> {
        self.responses.fail(status).await
    }
}
