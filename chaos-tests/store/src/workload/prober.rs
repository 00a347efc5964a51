//! A client that writes to one member continuously, with a short timeout.
//! It measures unavailability to within a few dozen milliseconds.

use crate::client::Client;
use crate::history::Request;
use crate::stage::RunState;
use proto::etcdserverpb::PutRequest;
use std::ops::Range;
use std::time::Duration;

const PATIENCE_MS: Range<u64> = 80..160;
const PACE: Duration = Duration::from_millis(15);

/// Works until the faults are over.
pub async fn prober(client: Client, run_state: RunState) {
    let mut client = client.with_patience_ms(PATIENCE_MS);
    let mut count = 0_u64;
    while run_state.working() {
        count += 1;
        let put = PutRequest {
            key: client.name.clone().into(),
            value: count.to_string().into(),
            ..PutRequest::default()
        };
        client.ask(Request::Put(put)).await;
        client.think(PACE).await;
    }
}
