//! Members that are far apart, have slow disks or are partly cut off for good must elect one
//! leader and take writes.

use super::kv;
use kvstore_server::{ClusterPeer, DataDir, Member, MemberConfig};
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use support::sim::{Trace, sim_env};
use support::{Env, InjectedBug};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const NAMES: [&str; 5] = ["s1", "s2", "s3", "s4", "s5"];
/// Simulated time after which a step has failed.
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
pub struct Condition {
    members: usize,
    round_trip_ms: u64,
    sync_ms: u64,
    /// The leader doesn't die, but reaches only one follower from then on. Another follower dies.
    bridged: bool,
}

const LAN: Condition = Condition {
    members: 3,
    round_trip_ms: 2,
    sync_ms: 1,
    bridged: false,
};

/// Conditions, each with a known bug that it shows.
pub const CASES: [(Condition, &str); 4] = [
    (
        Condition {
            round_trip_ms: 300,
            ..LAN
        },
        "fixed-raft-deadlines",
    ),
    (Condition { sync_ms: 200, ..LAN }, "fixed-raft-deadlines"),
    (
        Condition {
            members: 5,
            round_trip_ms: 300,
            sync_ms: 200,
            ..LAN
        },
        "fixed-raft-deadlines",
    ),
    (
        Condition {
            members: 5,
            bridged: true,
            ..LAN
        },
        "heartbeats-without-quorum",
    ),
];

#[derive(Default)]
struct Story {
    /// The leader, when it is time for the fault.
    victim: Option<&'static str>,
    outcome: Option<Result<(), String>>,
}

/// Writes through one of `hosts` and reads through another. Returns the term of the read.
async fn write(env: &Env, hosts: &[&str]) -> Result<u64, String> {
    let attempts = async {
        loop {
            let put = PutRequest {
                key: "k".into(),
                ..PutRequest::default()
            };
            let range = RangeRequest {
                key: "k".into(),
                ..RangeRequest::default()
            };
            if let Ok(written) = kv(env, hosts[0]).put(put).await
                && let Ok(read) = kv(env, hosts[1]).range(range).await
            {
                let read = read.into_inner().header.unwrap();
                assert!(read.revision >= written.into_inner().header.unwrap().revision);
                return read.raft_term;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, attempts)
        .await
        .map_err(|_| format!("no write through {}", hosts[0]))
}

async fn leader(env: &Env, hosts: &[&'static str]) -> Result<&'static str, String> {
    for host in hosts {
        let channel = trireme_grpc::grpc_channel(env, &format!("{host}:2379"), None);
        let status = MaintenanceClient::new(channel).status(StatusRequest {}).await;
        let status = status.map_err(|error| error.to_string())?.into_inner();
        if status.leader == status.header.unwrap().member_id {
            return Ok(host);
        }
    }
    Err("no leader".to_owned())
}

async fn client(env: Env, hosts: &[&'static str], story: &RefCell<Story>) -> Result<(), String> {
    let first = write(&env, hosts).await?;
    sleep(Duration::from_secs(3)).await;
    let before = write(&env, hosts).await?;
    let victim = leader(&env, hosts).await?;
    story.borrow_mut().victim = Some(victim);
    sleep(Duration::from_millis(10)).await;
    let others: Vec<&str> = hosts.iter().copied().filter(|host| *host != victim).collect();
    let after = write(&env, &others).await?;
    if (before, after) != (first, first + 1) {
        return Err(format!("needless elections: terms {first}, {before}, {after}"));
    }
    Ok(())
}

pub fn run_world(condition: Condition, injected_bug: InjectedBug) -> Result<(), String> {
    let trace = Trace::default();
    let hosts = &NAMES[..condition.members];
    let mut sim = super::new_sim(1, PATIENCE * 5, Duration::from_millis(1));
    for (seed, name) in (1..).zip(hosts) {
        let disk = DataDir::Simulated(MemoryDisk::new(), Duration::from_millis(condition.sync_ms));
        let peers = hosts
            .iter()
            .map(|name| ClusterPeer::new(*name, format!("http://{name}:2380")));
        let config = MemberConfig {
            peer_listen: Some(format!("{name}:2380")),
            initial_cluster: peers.collect(),
            ..MemberConfig::single(name, disk, &format!("{name}:2379"))
        };
        let trace = trace.clone();
        sim.host(*name, move || {
            let env = Env {
                injected_bug,
                ..sim_env(seed, &trace)
            };
            let config = config.clone();
            async move {
                Member::new(config, env)?.run(CancellationToken::new()).await?;
                Ok(())
            }
        });
    }
    for (at, one) in hosts.iter().enumerate() {
        for other in &hosts[..at] {
            sim.set_link_latency(*one, *other, Duration::from_millis(condition.round_trip_ms / 2));
        }
    }
    let story: Rc<RefCell<Story>> = Rc::default();
    let env = sim_env(0, &trace);
    let told = Rc::clone(&story);
    sim.client("client", async move {
        let outcome = client(env, hosts, &told).await;
        told.borrow_mut().outcome = Some(outcome);
        Ok(())
    });
    while !sim.step().unwrap() {
        let Some(victim) = story.borrow_mut().victim.take() else {
            continue;
        };
        let others: Vec<&str> = hosts.iter().copied().filter(|host| *host != victim).collect();
        if condition.bridged {
            sim.partition(victim, others[0]);
            sim.partition(victim, others[1]);
            sim.crash(others[3]);
        } else {
            sim.crash(victim);
        }
    }
    story.take().outcome.unwrap()
}
