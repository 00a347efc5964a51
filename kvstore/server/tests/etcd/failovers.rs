//! The responses to clients of a follower when the leader dies.

use super::harness::{channel, get_prefix, kv, put, put_soon, until};
use super::trio::Trio;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Clients that write at once.
const WRITERS: usize = 16;

/// Starts three members. Returns them with the index of the leader and of a follower.
async fn led() -> (Trio, usize, usize) {
    let trio = Trio::start(1000);
    put_soon(trio.address(0), "k", "v").await;
    let leader = trio.leader(0).await;
    let via = (leader + 1) % 3;
    put_soon(trio.address(via), "k", "v").await;
    (trio, leader, via)
}

/// Waits until the counter has this value.
async fn reached(counter: &AtomicUsize, wanted: usize) {
    until("clients are answered", async || {
        (counter.load(Ordering::Relaxed) >= wanted).then_some(())
    })
    .await;
}

/// etcd `server/etcdserver/server.go`, `parseProposeCtxErr`: clients get the error of a leader change, and
/// only once the outcome is known. A write that succeeded is acknowledged by the member that sent it, even
/// under a new leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_under_way_to_a_leader_that_dies_are_settled_under_the_next() {
    let (mut trio, leader, via) = led().await;
    let done = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicUsize::new(0));
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let done = Arc::clone(&done);
            let written = Arc::clone(&written);
            let mut client = kv(trio.address(via));
            tokio::spawn(async move {
                let mut acknowledged = Vec::new();
                let mut failures = Vec::new();
                for number in 0.. {
                    let key = format!("w/{writer}/{number}");
                    let request = PutRequest {
                        key: key.clone().into(),
                        ..PutRequest::default()
                    };
                    match client.put(request).await {
                        Ok(_) => acknowledged.push(key),
                        Err(status) => failures.push(status.message().to_owned()),
                    }
                    written.fetch_add(1, Ordering::Relaxed);
                    if done.load(Ordering::Relaxed) {
                        break;
                    }
                }
                (acknowledged, failures)
            })
        })
        .collect();
    reached(&written, 10 * WRITERS).await;
    trio.kill(leader);
    put_soon(trio.address((leader + 2) % 3), "k", "again").await;
    done.store(true, Ordering::Relaxed);
    let mut acknowledged = Vec::new();
    let mut failures = BTreeSet::new();
    for writer in writers {
        let (keys, texts) = writer.await.unwrap();
        acknowledged.extend(keys);
        failures.extend(texts);
    }
    let settled = "etcdserver: request timed out, possibly due to previous leader failure";
    assert!(failures.iter().all(|text| text == settled), "{failures:?}");
    let kept = get_prefix(trio.address(via), "w/").await.unwrap();
    let kept: BTreeSet<Vec<u8>> = kept.kvs.into_iter().map(|kv| kv.key.into()).collect();
    let lost = acknowledged.iter().find(|key| !kept.contains(key.as_bytes()));
    assert_eq!(lost, None);
}

/// A write with an unknown outcome isn't reported as failed before its timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_waits_its_whole_time_for_a_leader() {
    let (mut trio, leader, via) = led().await;
    let gone = (leader + 2) % 3;
    trio.kill(leader);
    trio.kill(gone);
    let refused = put(trio.address(via), "k", "late").await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: request timed out");
}

/// A renewal that is in flight when the leader dies must reach the next leader, because a client gives up its
/// lease after any error (etcd `tests/integration/v3_lease_test.go`,
/// `TestV3LeaseKeepAliveForwardingCatchError`).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_are_kept_through_a_follower_whose_leader_dies() {
    let (mut trio, leader, via) = led().await;
    let lost = Arc::new(AtomicBool::new(false));
    let renewed = Arc::new(AtomicUsize::new(0));
    let mut keepers = Vec::new();
    for id in (1..).take(WRITERS) {
        let lost = Arc::clone(&lost);
        let renewed = Arc::clone(&renewed);
        let address = trio.address(via).to_owned();
        keepers.push(tokio::spawn(async move {
            let mut leases = LeaseClient::new(channel(&address));
            leases
                .lease_grant(LeaseGrantRequest { id, ttl: 60 })
                .await
                .unwrap();
            let ask = move || LeaseKeepAliveRequest { id };
            let (requests, asked) = mpsc::channel(1);
            requests.send(ask()).await.unwrap();
            let answers = leases.lease_keep_alive(ReceiverStream::new(asked)).await;
            let mut answers = answers.unwrap().into_inner();
            loop {
                // One more after the leader is gone.
                let last = lost.load(Ordering::Relaxed);
                assert_eq!(answers.message().await.unwrap().unwrap().ttl, 60);
                renewed.fetch_add(1, Ordering::Relaxed);
                if last {
                    break;
                }
                requests.send(ask()).await.unwrap();
            }
        }));
    }
    reached(&renewed, 10 * WRITERS).await;
    trio.kill(leader);
    lost.store(true, Ordering::Relaxed);
    for keeper in keepers {
        keeper.await.unwrap();
    }
}
