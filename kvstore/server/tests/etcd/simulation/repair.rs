//! A member needs a snapshot that doesn't fit beside its old state.

use super::{NAMES, config, kv, leader, new_sim};
use kvstore_server::{Member, MemberConfig};
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
use proto::raftpb::raft_client::RaftClient;
use proto::raftpb::{LeaderId, LogId, Vote, VoteRequest};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use support::Env;
use support::sim::{Trace, sim_env};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use turmoil::Sim;

const KEYS: i64 = 30;
const VALUE: usize = 10_000;
/// A state has each value twice.
const STATE: u64 = 2 * KEYS as u64 * VALUE as u64;
const PAUSE: Duration = Duration::from_millis(20);

/// Runs a client to its end, and returns its result.
fn client<T: 'static>(sim: &mut Sim<'_>, name: &str, work: impl AsyncFnOnce(Env) -> T + 'static) -> T {
    let result = Rc::new(RefCell::new(None));
    let slot = Rc::clone(&result);
    sim.client(name, async move {
        let outcome = work(sim_env(1, &Trace::default())).await;
        slot.replace(Some(outcome));
        Ok(())
    });
    sim.run().unwrap_or_else(|error| panic!("{name}: {error}"));
    result.take().unwrap()
}

async fn put_keys(env: &Env, host: &str, prefix: &str, length: usize) {
    for number in 0..KEYS {
        let put = PutRequest {
            key: format!("{prefix}{number}").into(),
            value: vec![1; length].into(),
            ..PutRequest::default()
        };
        while kv(env, host).put(put.clone()).await.is_err() {
            sleep(PAUSE).await;
        }
    }
    // The others catch up, and the logs are purged.
    sleep(Duration::from_secs(2)).await;
}

/// Counts the keys in the member's own state.
async fn count(env: &Env, host: &str) -> Result<i64, Status> {
    let all = RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        serializable: true,
        count_only: true,
        ..RangeRequest::default()
    };
    Ok(kv(env, host).range(all).await?.into_inner().count)
}

async fn wait_for_error(env: &Env, host: &str, text: &str) {
    loop {
        let channel = trireme_grpc::grpc_channel(env, &format!("{host}:2379"), None);
        let status = MaintenanceClient::new(channel).status(StatusRequest {}).await;
        if status.is_ok_and(|status| status.get_ref().errors.iter().any(|error| error.contains(text))) {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Whether `host` would vote for a candidate whose log ends with `last_log`.
async fn would_vote(env: &Env, host: &str, last_log: LogId) -> bool {
    let request = VoteRequest {
        vote: Some(Vote {
            leader: Some(LeaderId { term: 99, node: 1 }),
            committed: false,
        }),
        last_log: Some(last_log),
        ..VoteRequest::default()
    };
    let channel = trireme_grpc::grpc_channel(env, &format!("{host}:2380"), None);
    let response = RaftClient::new(channel).pre_vote(request).await;
    response.unwrap().into_inner().granted
}

pub fn run_world(seed: u64) {
    let mut sim = new_sim(seed, Duration::from_secs(90), Duration::from_millis(2));
    let disks = NAMES.map(|_| MemoryDisk::new());
    for (number, (name, disk)) in (0..).zip(NAMES.into_iter().zip(disks.clone())) {
        let env = sim_env(seed + number, &Trace::default());
        sim.host(name, move || {
            let config = MemberConfig {
                snapshot_entries: 5,
                log_bytes: 0,
                ..config(name, &disk)
            };
            let env = env.clone();
            async move { Ok(Member::new(config, env)?.run(CancellationToken::new()).await?) }
        });
    }
    let first = client(&mut sim, "filler", async |env| {
        put_keys(&env, NAMES[0], "large", VALUE).await;
        leader(&env).await.unwrap()
    });
    let at = NAMES.iter().position(|name| *name == first).unwrap();
    let [first, second, short] = [0, 1, 2].map(|step| NAMES[(at + step) % 3]);
    let disk = disks[(at + 2) % 3].clone();
    disk.limit_snapshots(STATE * 3 / 2);

    sim.crash(short);
    client(&mut sim, "writer", async move |env| {
        put_keys(&env, first, "small", 1).await
    });

    // Only the leader has the newer data now, so the member keeps its own.
    sim.crash(second);
    sim.bounce(short);
    client(&mut sim, "without-quorum", async move |env| {
        wait_for_error(&env, short, "start the other members").await;
        assert_eq!(count(&env, short).await.unwrap(), KEYS);
    });

    // The member loses its power and its peers right after it has given up its data.
    sim.bounce(second);
    while disk.used() > STATE / 2 {
        sim.step().unwrap();
        assert!(
            sim.elapsed() < Duration::from_secs(60),
            "the member keeps its data"
        );
    }
    for name in NAMES {
        sim.crash(name);
    }
    sim.bounce(short);
    client(&mut sim, "without-data", async move |env| {
        wait_for_error(&env, short, "has given up its old data").await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(count(&env, short).await.unwrap_err().code(), Code::Unavailable);
        assert!(!would_vote(&env, short, LogId { term: 1, index: 5 }).await);
        assert!(would_vote(&env, short, LogId { term: 98, index: 999 }).await);
    });

    // Its vote is enough for one of the others to lead, and to send the snapshot.
    sim.bounce(second);
    client(&mut sim, "repaired", async move |env| {
        put_keys(&env, short, "small", 2).await;
        assert_eq!(count(&env, short).await.unwrap(), KEYS * 2);
    });
}
