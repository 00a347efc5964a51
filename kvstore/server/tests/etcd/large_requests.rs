//! Small requests that touch much data, or that the log couldn't hold.

use super::harness::{Node, channel, get_prefix, kv, put_soon, runtime};
use super::trio::Trio;
use kvstore_core::Command;
use kvstore_server::{DataDir, MemberConfig, MemoryLimits};
use kvstore_storage::{Engine, MemoryDisk, RaftLog};
use prost::Message as _;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use proto::raftpb::leader_client::LeaderClient;
use proto::raftpb::{Entry, LogId, ProposeManyRequest, entry};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Streaming};

const KEYS: usize = 100;
const VALUE: usize = 50_000;

fn txn(ops: impl IntoIterator<Item = Op>) -> TxnRequest {
    TxnRequest {
        success: ops
            .into_iter()
            .map(|op| RequestOp { request: Some(op) })
            .collect(),
        ..TxnRequest::default()
    }
}

/// A put of the key `deep/DEPTH`, inside so many nested transactions.
fn nested(depth: usize) -> TxnRequest {
    let put = PutRequest {
        key: format!("deep/{depth}").into(),
        prev_kv: true,
        ..PutRequest::default()
    };
    (0..depth).fold(txn([Op::RequestPut(put)]), |inner, _| {
        txn([Op::RequestTxn(inner)])
    })
}

fn undecodable() -> bytes::Bytes {
    let command = Command {
        txn: Some(nested(49)),
        ..Command::default()
    };
    command.encode_to_vec().into()
}

fn everything() -> RangeRequest {
    RangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        ..RangeRequest::default()
    }
}

fn delete_everything(prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        prev_kv,
    }
}

/// Members that hold five times as much as a response may take. Returns a follower's address too.
async fn filled() -> (Trio, String) {
    let memory = MemoryLimits {
        responses: 2 << 20,
        piece: 4 << 10,
    };
    let trio = Trio::start_each(5000, |_, config| MemberConfig { memory, ..config });
    for key in 0..KEYS {
        let value = format!("{:03}", key * 37 % KEYS).repeat(VALUE / 3);
        put_soon(trio.address(0), &format!("k/{key:03}"), &value).await;
    }
    let follower = trio.address((trio.leader(0).await + 1) % 3).to_owned();
    (trio, follower)
}

async fn watch(address: &str, create: WatchCreateRequest) -> Streaming<WatchResponse> {
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let mut client = WatchClient::new(channel(address)).max_decoding_message_size(usize::MAX);
    let mut responses = client
        .watch(tokio_stream::iter([request]))
        .await
        .unwrap()
        .into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    responses
}

#[test]
fn a_transaction_is_served_or_refused_at_any_depth() {
    let trio = Trio::start(5000);
    runtime().block_on(async {
        put_soon(trio.address(0), "first", "").await;
        for member in 0..3 {
            kv(trio.address(member)).txn(nested(48)).await.unwrap();
            for depth in [49, 50, 120] {
                let refusal = kv(trio.address(member)).txn(nested(depth)).await.unwrap_err();
                let expected = "etcdserver: txn request is nested more than 48 levels deep";
                assert_eq!(
                    (refusal.code(), refusal.message()),
                    (Code::InvalidArgument, expected)
                );
            }
        }
        // A follower of 0.4.0 forwards such a command, and would stop if the leader replicated it.
        let leader = trio.leader(0).await;
        let mut peer = LeaderClient::new(channel(trio.configs[leader].peer_listen.as_ref().unwrap()));
        let commands = vec![undecodable()];
        let answers = peer.propose_many(ProposeManyRequest { commands }).await.unwrap();
        assert_eq!(
            answers.get_ref().answers[0].refusal,
            "etcdserver: unsupported command"
        );
        trio.agree().await;
        assert_eq!(get_prefix(trio.address(0), "deep/").await.unwrap().count, 1);
    });
}

#[test]
fn a_member_gets_past_a_committed_entry_that_it_cannot_decode() {
    let disk = MemoryDisk::new();
    let data = DataDir::Simulated(disk.clone(), Duration::ZERO);
    let config = MemberConfig::single("one", data, &test_ports::free_address());
    let node = Node::start(&config);
    let before = runtime().block_on(put_soon(&node.address, "k/before", ""));
    drop(node);
    let engine: Arc<dyn Engine> = Arc::new(disk.open(Duration::ZERO));
    let log = RaftLog::open(&engine).unwrap();
    let last = log.last().unwrap();
    let id = LogId {
        index: last.index + 1,
        ..last
    };
    log.set_committed(Some(id));
    let payload = Some(entry::Payload::Command(undecodable()));
    log.append([Entry {
        id: Some(id),
        payload,
    }])
    .unwrap();
    log.sync().unwrap();
    let node = Node::start(&config);
    runtime().block_on(async {
        assert_eq!(put_soon(&node.address, "k/after", "").await, before + 1);
        assert_eq!(get_prefix(&node.address, "k/").await.unwrap().count, 2);
    });
}

#[test]
fn a_response_that_is_larger_than_memory_is_streamed_or_refused_without_effect() {
    runtime().block_on(async {
        let (trio, follower) = filled().await;
        let mut client = kv(&follower);
        let all = client.range(everything()).await.unwrap().into_inner();
        assert_eq!((all.kvs.len(), all.count, all.more), (KEYS, KEYS as i64, false));
        assert!(all.kvs.is_sorted_by(|a, b| a.key < b.key));
        assert!(all.kvs.iter().all(|kv| kv.value.len() == VALUE / 3 * 3));
        let page = RangeRequest {
            limit: 70,
            revision: all.kvs[80].mod_revision,
            min_mod_revision: all.kvs[5].mod_revision,
            ..everything()
        };
        let page = client.range(page).await.unwrap().into_inner();
        assert_eq!(
            (&page.kvs[..], page.count, page.more),
            (&all.kvs[5..75], 81, true)
        );

        let sorted = |limit| RangeRequest {
            limit,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Value.into(),
            ..everything()
        };
        let best = client.range(sorted(3)).await.unwrap().into_inner();
        let values: Vec<_> = best.kvs.iter().map(|kv| &kv.value[..3]).collect();
        assert_eq!((values, best.more), (vec![&b"099"[..], b"098", b"097"], true));

        let rewrites = all.kvs.iter().map(|kv| {
            Op::RequestPut(PutRequest {
                key: kv.key.clone(),
                ignore_value: true,
                ..PutRequest::default()
            })
        });
        let delete_and_read = [
            Op::RequestRange(everything()),
            Op::RequestDeleteRange(delete_everything(false)),
        ];
        let refusals = [
            client.range(sorted(0)).await.unwrap_err(),
            client.delete_range(delete_everything(true)).await.unwrap_err(),
            client
                .txn(txn([Op::RequestRange(everything())]))
                .await
                .unwrap_err(),
            client.txn(txn(delete_and_read)).await.unwrap_err(),
            client.txn(txn(rewrites)).await.unwrap_err(),
        ];
        for refusal in refusals {
            assert_eq!(refusal.code(), Code::ResourceExhausted);
            assert!(
                refusal.message().contains("too large for the member's memory"),
                "{refusal}"
            );
        }

        let scan = || Op::RequestDeleteRange(delete_everything(false));
        let scans = txn((0..60).map(|_| Op::RequestTxn(txn((0..60).map(|_| scan())))));
        let refusal = client.txn(scans).await.unwrap_err();
        assert!(refusal.message().contains("too many times"), "{refusal}");
        assert_eq!(trio.agree().await, all.header.unwrap().revision + 1);
    });
}

#[test]
fn watchers_get_a_revision_that_is_larger_than_memory_whole_and_in_order() {
    runtime().block_on(async {
        let (trio, follower) = filled().await;
        let before = get_prefix(&follower, "k/").await.unwrap();
        let create = |fragment, start_revision| WatchCreateRequest {
            key: "k".into(),
            range_end: "l".into(),
            prev_kv: true,
            fragment,
            start_revision,
            ..WatchCreateRequest::default()
        };
        let mut watchers = vec![
            watch(&follower, create(false, 0)).await,
            watch(&follower, create(true, 0)).await,
        ];
        let first = put_soon(&follower, "k", "first").await;
        let deleted = kv(&follower)
            .delete_range(delete_everything(false))
            .await
            .unwrap();
        assert_eq!(deleted.get_ref().deleted, KEYS as i64);
        put_soon(&follower, "k", "last").await;
        watchers.push(watch(&follower, create(false, first)).await);
        for (watcher, takes_fragments) in watchers.iter_mut().zip([false, true, false]) {
            let mut events = Vec::new();
            let mut fragments = 0;
            while events.len() < KEYS + 2 {
                let response = watcher.message().await.unwrap().unwrap();
                events.extend(response.events);
                let ends_a_revision = [1, KEYS + 1, KEYS + 2].contains(&events.len());
                assert_eq!(response.fragment, !ends_a_revision, "after {}", events.len());
                fragments += usize::from(response.fragment);
            }
            assert_eq!(fragments > 0, takes_fragments);
            let revisions = events
                .iter()
                .map(|event| event.kv.as_ref().unwrap().mod_revision - first);
            assert_eq!(
                revisions.collect::<Vec<_>>(),
                [&[0][..], &[1; KEYS], &[2]].concat()
            );
            let previous = events.drain(1..=KEYS).map(|event| event.prev_kv.unwrap());
            assert!(previous.eq(before.kvs.iter().cloned()));
        }
        trio.agree().await;
    });
}
