//! The observer's clients of one member: one writes all the time, one reads, and one watches the writes of
//! all members. See [`Progress`].

use super::{prefix_end, range};
use crate::client::Client;
use crate::history::{Outcome, Request, now};
use crate::progress::Progress;
use crate::stage::RunState;
use futures::{StreamExt as _, stream};
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use std::future::ready;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;

const PREFIX: &str = "sentinel/";
const PACE: Duration = Duration::from_millis(400);
const OPENING: Duration = Duration::from_secs(2);

/// Writes through the client's only member until the faults are over.
pub async fn keep_writing(client: Client, run_state: RunState, progress: Progress) {
    let mut client = client.with_patience_ms(1_500..2_000);
    let member = client.member();
    while run_state.working() {
        let called = now();
        let put = PutRequest {
            key: format!("{PREFIX}{member}").into(),
            value: format!("{member} at {called:?}").into(),
            ..PutRequest::default()
        };
        if let Outcome::Answered { revision, .. } = client.ask(Request::Put(put)).await {
            progress.acknowledged(member, called, revision);
        }
        client.think(PACE).await;
    }
}

/// Reads from the client's only member until the faults are over.
pub(crate) async fn keep_reading(client: Client, run_state: RunState, progress: Progress) {
    let mut client = client.with_patience_ms(1_500..2_000);
    let member = client.member();
    let read = || Request::Range(range(format!("{PREFIX}{member}")));
    while run_state.working() {
        let mut outcome = client.ask_and_stay(read()).await;
        if matches!(outcome, Outcome::Unknown(_)) {
            // If the member is suspended, this read waits in its socket, and begins after writes
            // of the next leader.
            outcome = client.ask(read()).await;
        }
        if matches!(outcome, Outcome::Answered { .. }) {
            progress.read_from(member);
        }
        client.think(PACE).await;
    }
}

/// Watches on the client's only member, as an API server does: it requires a leader, and never
/// ends a watch itself.
pub async fn keep_watching(mut client: Client, progress: Progress) {
    loop {
        sleep(PACE).await;
        let Some(from) = progress.revision() else { continue };
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: PREFIX.into(),
                range_end: prefix_end(PREFIX),
                start_revision: from + 1,
                ..WatchCreateRequest::default()
            })),
        };
        let mut request = tonic::Request::new(stream::iter([create]).chain(stream::pending()));
        let required = MetadataValue::from_static("true");
        request.metadata_mut().insert("hasleader", required);
        let mut watch = WatchClient::new(client.channel());
        if let Ok(Ok(responses)) = timeout(OPENING, watch.watch(request)).await {
            let revisions = responses
                .into_inner()
                .take_while(|response| ready(response.as_ref().is_ok_and(|response| !response.canceled)))
                .filter_map(|response| ready(response.ok().as_ref().and_then(newest)));
            progress.follow(client.member(), from, revisions).await;
        }
        client.give_up();
    }
}

fn newest(response: &WatchResponse) -> Option<i64> {
    Some(response.events.last()?.kv.as_ref()?.mod_revision)
}
