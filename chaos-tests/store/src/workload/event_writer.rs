//! A client that writes under a long lease and never renews it, as an API server does with Events.

use super::LEASED;
use crate::client::Client;
use crate::history::{Outcome, Request, now};
use crate::stage::RunState;
use proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use std::time::Duration;

/// Much longer than the grace period, and shorter than the observer waits for clients.
const TTL: i64 = 20;
const PACE: Duration = Duration::from_millis(200);

/// Works until its lease has ended. Each write shows that the store works and that the lease still exists.
pub(crate) async fn event_writer(mut client: Client, run_state: RunState) {
    let id = loop {
        client.think(PACE).await;
        if !run_state.working() {
            return;
        }
        let id = (client.random.u64() >> 2).cast_signed() + 1;
        let grant = LeaseGrantRequest { ttl: TTL, id };
        if let Outcome::Answered { .. } = client.ask(Request::Grant(grant)).await {
            break id;
        }
    };
    loop {
        let put = PutRequest {
            key: format!("{LEASED}{}", client.name).into(),
            value: format!("{} at {:?}", client.name, now()).into(),
            lease: id,
            ..PutRequest::default()
        };
        if let Outcome::Refused(why) = client.ask(Request::Put(put)).await
            && why.contains("lease not found")
        {
            return;
        }
        client.think(PACE).await;
    }
}
