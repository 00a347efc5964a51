//! Appends to a follower over a single stream, each sent without waiting for the response to the
//! previous one.
//!
//! Invariants:
//! - Responses arrive in the order of the appends. The first one that isn't a success ends the stream, and
//!   openraft opens another from the follower's position.
//! - The source of appends is polled by the task that polls the responses, never by the connection's own
//!   task. Dropping the stream therefore drops the source at once.

use super::network::{Route, append_in};
use super::transfer_timeout::TransferTimeout;
use super::types::TypeConfig;
use crate::commit_notice::Notices;
use crate::peers::{CallError, Lane, Link};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use openraft::alias::LogIdOf;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::{OptionalSend, RPCTypes};
use prost::Message as _;
use proto::raftpb;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// The maximum number and total size of appends in flight.
/// Pipelining keeps a distant follower busy while its responses travel.
const IN_FLIGHT: usize = 64;
const BYTES_IN_FLIGHT: usize = 8 << 20;

/// How many times this task yields before it sends a new commit index to a follower.
/// That is about how many turns other tasks need to apply the write and respond to the client.
const AFTER_CLIENTS: usize = 4;

type Item = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;
/// The responses to a stream of appends, if it could be opened.
pub type Opened<'s> = Result<BoxStream<'s, Item>, RPCError<TypeConfig>>;

/// An append that is waiting for its response.
struct Sent {
    previous: Option<LogIdOf<TypeConfig>>,
    last: Option<LogIdOf<TypeConfig>>,
    bytes: usize,
    /// When the append was sent, or when the previous one got its response, whichever is later.
    since: Instant,
}

/// An open gRPC stream of appends.
struct Open {
    link: Link,
    requests: mpsc::Sender<raftpb::AppendRequest>,
    responses: Streaming<raftpb::AppendResponse>,
}

struct AppendStream<'s, S> {
    route: &'s Route,
    timeouts: &'s mut TransferTimeout,
    input: Option<S>,
    /// The gRPC stream; `None` until the first append is sent.
    open: Option<Open>,
    sent: VecDeque<Sent>,
    notices: Notices<AppendEntriesRequest<TypeConfig>>,
}

/// Returns the stream of responses to the appends in `input`.
/// The appends are sent only while that stream is polled.
pub fn open<'s, S>(route: &'s Route, timeouts: &'s mut TransferTimeout, input: S) -> BoxStream<'s, Item>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    let stream = AppendStream {
        route,
        timeouts,
        input: Some(input),
        open: None,
        sent: VecDeque::new(),
        notices: Notices::new(route.network.awaited_commit.clone()),
    };
    futures::stream::unfold(Some(stream), |stream| async move {
        let mut stream = stream?;
        let item = stream.next().await?;
        if item.is_err() {
            stream.route.failed();
        }
        let goes_on = matches!(&item, Ok(Ok(_)));
        Some((item, goes_on.then_some(stream)))
    })
    .boxed()
}

impl<S> AppendStream<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    /// Sends pending appends until the next response arrives; `None` when all appends have their responses.
    async fn next(&mut self) -> Option<Item> {
        loop {
            if self.input.is_none() && self.sent.is_empty() && !self.notices.is_holding() {
                return None;
            }
            let allowed = self
                .sent
                .front()
                .map_or(Duration::ZERO, |sent| self.timeouts.for_data(sent.bytes));
            let deadline = self.sent.front().map(|sent| sent.since + allowed);
            let bytes: usize = self.sent.iter().map(|sent| sent.bytes).sum();
            let sends = self.sent.len() < IN_FLIGHT && bytes < BYTES_IN_FLIGHT;
            let request = tokio::select! {
                biased;
                response = next_response(&mut self.open) => return Some(self.on_response(response, allowed)),
                request = next_of(&mut self.input), if sends && self.input.is_some() => match request {
                    Some(notice) if notice.entries.is_empty() => {
                        let Some(notice) = self.notices.offer(notice) else { continue };
                        for _ in 0..AFTER_CLIENTS {
                            tokio::task::yield_now().await;
                        }
                        notice
                    }
                    Some(request) => request,
                    None => {
                        self.input = None;
                        continue;
                    }
                },
                Some(notice) = self.notices.due(), if sends => notice,
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.timeouts.ran_out();
                    let error = self.open.as_ref()?.link.timed_out(allowed);
                    return Some(Err(self.error(error)));
                }
            };
            if let Err(error) = self.send(&request).await {
                return Some(Err(self.error(error)));
            }
        }
    }

    async fn send(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), CallError> {
        if let Some(first) = request.entries.first()
            && self.route.network.retention.is_given_up(first.log_id.index)
        {
            return Err(Status::out_of_range("the follower lags by more than the log may keep").into());
        }
        let message = self.route.append_out(request);
        let bytes = message.encoded_len();
        match &self.open {
            Some(open) => enqueue(&open.requests, message)?,
            None => self.open = Some(connect(self.route, self.timeouts.for_request(), message).await?),
        }
        let committed = request.leader_commit.map_or(0, |id| id.index);
        self.notices.sent(committed, !request.entries.is_empty());
        self.sent.push_back(Sent {
            previous: request.prev_log_id,
            last: request.last_log_id(),
            bytes,
            since: Instant::now(),
        });
        Ok(())
    }

    fn on_response(&mut self, response: Result<raftpb::AppendResponse, Status>, allowed: Duration) -> Item {
        let response = response.map_err(|status| self.error(status.into()))?;
        let Some(sent) = self.sent.pop_front() else {
            return Err(self.error(Status::internal("received a response without a pending append").into()));
        };
        self.timeouts.progressed(sent.since.elapsed(), allowed);
        if let Some(next) = self.sent.front_mut() {
            next.since = Instant::now();
        }
        append_in(response, sent.previous, sent.last)
    }

    fn error(&self, error: CallError) -> RPCError<TypeConfig> {
        self.route.error(RPCTypes::AppendEntries, error)
    }
}

/// Queues an append. The channel has room for all appends in flight, so this fails only if the
/// stream has ended.
fn enqueue(
    requests: &mpsc::Sender<raftpb::AppendRequest>,
    message: raftpb::AppendRequest,
) -> Result<(), Status> {
    requests
        .try_send(message)
        .map_err(|_| Status::unavailable("the stream of appends has ended"))
}

/// Opens the stream, with `first` already queued so that it is sent without another round trip.
async fn connect(route: &Route, timeouts: Duration, first: raftpb::AppendRequest) -> Result<Open, CallError> {
    let (requests, receiver) = mpsc::channel(IN_FLIGHT);
    enqueue(&requests, first)?;
    let link = route.link(Lane::Data);
    let responses = link
        .call(timeouts, link.raft().append_stream(ReceiverStream::new(receiver)))
        .await?;
    Ok(Open {
        link,
        requests,
        responses,
    })
}

/// The next response. Never returns while there is no stream.
async fn next_response(open: &mut Option<Open>) -> Result<raftpb::AppendResponse, Status> {
    let Some(open) = open else {
        return std::future::pending().await;
    };
    let response = open.link.ended(open.responses.message().await)?;
    response.ok_or_else(|| Status::unavailable("the follower has ended the stream"))
}

async fn next_of<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    match input {
        Some(input) => input.next().await,
        None => None,
    }
}
