//! A client that writes many values while a fault asks for [`Load`].

use crate::client::Client;
use crate::history::Request;
use crate::stage::{Load, RunState};
use proto::etcdserverpb::PutRequest;
use std::time::Duration;

const PACE: Duration = Duration::from_millis(10);
const BALLAST_BYTES: usize = 8 << 10;

/// Works until the faults are over.
pub(crate) async fn loader(mut client: Client, run_state: RunState) {
    let mut count = 0_u64;
    while run_state.working() {
        client.think(PACE).await;
        count += 1;
        let (key, length) = match run_state.load() {
            Load::None => continue,
            Load::Ballast => (format!("ballast/{count}"), BALLAST_BYTES),
            Load::Small => ("load".to_owned(), 16),
        };
        // Random bytes are unique and can't be compressed.
        let mut value = vec![0; length];
        client.random.fill(&mut value);
        let put = PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        };
        client.ask(Request::Put(put)).await;
    }
}
