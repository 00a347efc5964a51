//! A client that writes large values, so that a member that was away has much to catch up with.

use crate::client::Client;
use crate::history::Request;
use crate::stage::RunState;
use proto::etcdserverpb::PutRequest;
use std::time::Duration;

const PACE: Duration = Duration::from_secs(1);

/// Writes about `kib_per_second` until the faults are over.
pub async fn bulk_writer(mut client: Client, run_state: RunState, kib_per_second: usize) {
    while run_state.working() {
        // Random bytes are unique and can't be compressed.
        let mut value = vec![0; kib_per_second << 10];
        client.random.fill(&mut value);
        let put = PutRequest {
            key: "bulk".into(),
            value: value.into(),
            ..PutRequest::default()
        };
        client.ask(Request::Put(put)).await;
        client.think(PACE).await;
    }
}
