//! Heartbeats to one follower.
//!
//! openraft sends the next heartbeat only after the response to the last, which takes a round trip and at times a
//! sync. So a heartbeat is repeated at the usual interval until there is a response. Followers then hear
//! from their leader equally often at any distance, and notice a failed leader equally soon.

use super::network::Route;
use super::types::TypeConfig;
use crate::peers::{CallError, Lane, Link};
use openraft::raft::AppendEntriesRequest;
use proto::raftpb::{AppendResponse, append_response};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Heartbeats are no longer repeated for a member that has been silent for this long, unless it
/// responds to probes.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// A response is still accepted if it arrives up to this long after the usual timeout.
const RESPONSE_GRACE_PERIOD: Duration = Duration::from_secs(4);

pub struct Heartbeats {
    /// The time of the last response, or of this value's creation.
    responded: Instant,
    /// Whether the member has been reported as silent.
    inactive: bool,
}

impl Heartbeats {
    pub fn new() -> Self {
        Self {
            responded: Instant::now(),
            inactive: false,
        }
    }

    /// Sends `request` at every heartbeat interval, and returns the first response.
    ///
    /// # Errors
    /// When an attempt fails, or none gets a response before the timeout.
    pub async fn send(
        &mut self,
        route: &Route,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResponse, CallError> {
        let outcome = self.repeat(route, request).await;
        if outcome.is_err() {
            route.failed();
            route.network.metrics.state.heartbeats_failed.inc();
        }
        self.report(route, outcome.as_ref());
        outcome
    }

    async fn repeat(
        &self,
        route: &Route,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResponse, CallError> {
        let contact = &route.network.contact;
        let link = route.link(Lane::Control);
        let timeout = contact.rpc_timeout();
        let (sender, mut outcomes) = mpsc::channel(1);
        let end = Instant::now() + timeout;
        loop {
            // Each attempt runs in its own task, because a late response still counts.
            let beat = beat(route, link.clone(), request, timeout + RESPONSE_GRACE_PERIOD);
            let sender = sender.clone();
            tokio::spawn(async move { drop(sender.try_send(beat.await)) });
            let silence = contact.silence_of(request.vote.leader_id.term, route.target);
            let next = if silence.unwrap_or_else(|| self.responded.elapsed()) < SILENCE_TIMEOUT
                || contact.reaches(route.target)
            {
                end.min(Instant::now() + contact.heartbeat)
            } else {
                end
            };
            tokio::select! {
                biased;
                Some(outcome) = outcomes.recv() => return outcome,
                () = tokio::time::sleep_until(next) => if next == end { return Err(link.timed_out(timeout)) },
            }
        }
    }

    /// Logs once when the member becomes silent and once when it is back (etcd
    /// `server/etcdserver/api/rafthttp/peer_status.go`).
    fn report(&mut self, route: &Route, outcome: Result<&AppendResponse, &CallError>) {
        match outcome {
            Ok(response) => {
                self.responded = Instant::now();
                if std::mem::take(&mut self.inactive) {
                    tracing::info!(parent: &route.span, { "peer-id" = %route.target }, "peer became active");
                }
                // A heartbeat refers to the last entry that the follower has acknowledged, so a conflict
                // means that it has lost data.
                if matches!(response.result, Some(append_response::Result::Conflict(_))) {
                    tracing::warn!(
                        parent: &route.span,
                        { "peer-id" = %route.target },
                        "peer has lost entries that it had acknowledged, as when a disk is restored from a copy; \
                         sending them again"
                    );
                }
            }
            Err(error)
                if !self.inactive && self.responded.elapsed() >= route.network.contact.rpc_timeout() =>
            {
                self.inactive = true;
                tracing::warn!(parent: &route.span, { "peer-id" = %route.target, %error }, "peer became inactive");
            }
            Err(_) => {}
        }
    }
}

/// Sends one heartbeat, and records for how long the follower promises not to vote.
fn beat(
    route: &Route,
    link: Link,
    request: &AppendEntriesRequest<TypeConfig>,
    timeout: Duration,
) -> impl Future<Output = Result<AppendResponse, CallError>> + use<> {
    let message = route.append_out(request);
    let term = request.vote.leader_id.term;
    let route = route.clone();
    async move {
        let sent = Instant::now();
        let round = route.network.contact.rounds.lock().current();
        let response = link.call(timeout, link.raft().append(message)).await?;
        if !matches!(
            response.result,
            None | Some(append_response::Result::HigherVote(_))
        ) {
            let promise = Duration::from_millis(response.promise_ms.into());
            route.network.contact.responded(term, route.target, sent, promise);
            route.network.contact.confirmed(term, route.target, round);
        }
        Ok(response)
    }
}
