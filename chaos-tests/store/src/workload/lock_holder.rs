//! A client that never lets its lease expire, like the holder of a lock.

use crate::client::Client;
use crate::history::{Answer, Outcome, Request};
use crate::oracles::lock_ttl;
use crate::stage::RunState;
use proto::etcdserverpb::LeaseGrantRequest;
use std::time::Duration;

const PACE: Duration = Duration::from_millis(300);

/// Works until the faults are over.
pub(crate) async fn lock_holder(mut client: Client, run_state: RunState) {
    let ttl = lock_ttl().as_secs().cast_signed();
    while run_state.working() {
        client.think(PACE).await;
        let id = (client.random.u64() >> 2).cast_signed() + 1;
        if let Outcome::Answered { .. } = client.ask(Request::Grant(LeaseGrantRequest { ttl, id })).await {
            hold(&mut client, &run_state, id).await;
        }
    }
}

/// Renews the lease until it is gone, or until it is known to have survived all faults.
async fn hold(client: &mut Client, run_state: &RunState, id: i64) {
    loop {
        client.think(PACE).await;
        if let Outcome::Answered { answer, .. } = client.ask(Request::KeepAlive(id)).await
            && (answer == Answer::Renewed(0) || !run_state.working())
        {
            client.ask(Request::Revoke(id)).await;
            return;
        }
    }
}
