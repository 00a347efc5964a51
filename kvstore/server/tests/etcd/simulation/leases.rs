//! Leases on three members that are 80 ms apart.

use super::{NAMES, config, kv, leader, new_sim};
use futures::future::join_all;
use futures::{TryStreamExt as _, stream};
use kvstore_server::{Member, MemberConfig};
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest, MoveLeaderRequest, PutRequest,
    StatusRequest,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use support::Env;
use support::sim::{Trace, sim_env};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

const ROUND_TRIP: Duration = Duration::from_millis(80);
const SECOND: Duration = Duration::from_secs(1);

/// What a story asks the simulation to do to a host.
enum Order {
    Crash(&'static str),
    Start(&'static str),
}

struct Cluster {
    env: Env,
    disks: BTreeMap<&'static str, MemoryDisk>,
    orders: Rc<RefCell<Vec<Order>>>,
}

impl Cluster {
    fn channel(&self, host: &str) -> Channel {
        trireme_grpc::grpc_channel(&self.env, &format!("{host}:2379"), None)
    }

    async fn order(&self, order: Order) {
        self.orders.borrow_mut().push(order);
        sleep(SECOND / 100).await;
    }

    /// Waits for a leader. Returns it, and a follower.
    async fn leader_and_follower(&self) -> (&'static str, &'static str) {
        loop {
            if let Some(leader) = leader(&self.env).await {
                let at = NAMES.iter().position(|name| *name == leader).unwrap();
                return (NAMES[at], NAMES[(at + 1) % NAMES.len()]);
            }
            sleep(SECOND / 10).await;
        }
    }

    async fn move_leader(&self, from: &str, to: &str) {
        let status = MaintenanceClient::new(self.channel(to))
            .status(StatusRequest {})
            .await;
        let target_id = status.unwrap().into_inner().header.unwrap().member_id;
        let mut leader = MaintenanceClient::new(self.channel(from));
        leader.move_leader(MoveLeaderRequest { target_id }).await.unwrap();
    }

    async fn grant(&self, host: &str, leases: impl IntoIterator<Item = LeaseGrantRequest>) {
        let client = LeaseClient::new(self.channel(host));
        let grant = async |request| client.clone().lease_grant(request).await.unwrap();
        join_all(leases.into_iter().map(grant)).await;
    }

    async fn remaining(&self, host: &str, id: i64) -> i64 {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = LeaseClient::new(self.channel(host))
            .lease_time_to_live(request)
            .await;
        response.unwrap().into_inner().ttl
    }
}

/// Runs `story` against a new cluster. It fails if it takes more than a simulated minute.
fn simulate(story: impl AsyncFnOnce(Cluster) + 'static) {
    let trace = Trace::default();
    let mut sim = new_sim(1, SECOND * 60, Duration::from_millis(1));
    let disks: BTreeMap<_, _> = NAMES.map(|name| (name, MemoryDisk::new())).into();
    for (seed, name) in (1..).zip(NAMES) {
        let config = MemberConfig {
            snapshot_entries: 50,
            log_bytes: 0,
            ..config(name, &disks[name])
        };
        let trace = trace.clone();
        sim.host(name, move || {
            let member = Member::new(config.clone(), sim_env(seed, &trace));
            async move { Ok(member?.run(CancellationToken::new()).await?) }
        });
    }
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        sim.set_link_latency(NAMES[one], NAMES[other], ROUND_TRIP / 2);
    }
    let orders = Rc::<RefCell<Vec<Order>>>::default();
    let cluster = Cluster {
        env: sim_env(0, &trace),
        disks,
        orders: Rc::clone(&orders),
    };
    sim.client("client", async move {
        story(cluster).await;
        Ok(())
    });
    while !sim.step().unwrap() {
        for order in orders.take() {
            match order {
                Order::Crash(host) => sim.crash(host),
                Order::Start(host) => sim.bounce(host),
            }
        }
    }
}

#[test]
fn one_stream_renews_thousands_of_leases_in_a_few_round_trips() {
    simulate(async |cluster| {
        let (leader, follower) = cluster.leader_and_follower().await;
        let ttl = |id| if id <= 100 { 100 + id } else { 0 };
        let grants = (1..=100).map(|id| LeaseGrantRequest { id, ttl: ttl(id) });
        cluster.grant(leader, grants).await;
        // Some of these leases don't exist.
        let ids: Vec<i64> = (1..=110).cycle().take(5_000).collect();
        let expected: Vec<_> = ids.iter().map(|id| (*id, ttl(*id))).collect();
        for host in [leader, follower] {
            let requests: Vec<_> = ids.iter().map(|id| LeaseKeepAliveRequest { id: *id }).collect();
            let begun = Instant::now();
            let mut client = LeaseClient::new(cluster.channel(host));
            let responses = client.lease_keep_alive(stream::iter(requests)).await.unwrap();
            let renewed = responses
                .into_inner()
                .map_ok(|response| (response.id, response.ttl));
            assert_eq!(renewed.try_collect::<Vec<_>>().await.unwrap(), expected);
            assert!(begun.elapsed() < ROUND_TRIP * 12, "{:?}", begun.elapsed());
        }
    });
}

#[test]
fn a_lease_keeps_its_age_through_a_snapshot_and_a_restart_of_all_members() {
    simulate(async |cluster| {
        let (leader, follower) = cluster.leader_and_follower().await;
        cluster.order(Order::Crash(follower)).await;
        cluster
            .grant(leader, [LeaseGrantRequest { id: 1, ttl: 3660 }])
            .await;
        let granted = Instant::now();
        let client = kv(&cluster.env, leader);
        let put = PutRequest {
            key: "key".into(),
            ..PutRequest::default()
        };
        while granted.elapsed() < SECOND * 10 {
            for written in join_all((0..5).map(async |_| client.clone().put(put.clone()).await)).await {
                written.unwrap();
            }
        }
        cluster.order(Order::Start(follower)).await;
        while cluster.disks[follower].installed_snapshots() == 0 {
            sleep(SECOND / 10).await;
        }
        cluster.move_leader(leader, follower).await;
        sleep(SECOND).await;
        let remaining = cluster.remaining(follower, 1).await;
        let exact = 3660 - granted.elapsed().as_secs().cast_signed();
        assert!(
            (exact - 1..=exact + 2).contains(&remaining),
            "{remaining} {exact}"
        );

        for host in NAMES {
            cluster.order(Order::Crash(host)).await;
            cluster.disks[host].survive(0);
            cluster.order(Order::Start(host)).await;
        }
        let (leader, _) = cluster.leader_and_follower().await;
        let after = cluster.remaining(leader, 1).await;
        assert!(
            (remaining - 1..=remaining + 2).contains(&after),
            "{after} {remaining}"
        );
    });
}

#[test]
fn a_lease_ends_although_the_leader_changes_every_second() {
    simulate(async |cluster| {
        let (leader, _) = cluster.leader_and_follower().await;
        let called = Instant::now();
        cluster.grant(leader, [LeaseGrantRequest { id: 1, ttl: 5 }]).await;
        loop {
            let (leader, follower) = cluster.leader_and_follower().await;
            cluster.move_leader(leader, follower).await;
            sleep(SECOND).await;
            if cluster.remaining(follower, 1).await == -1 {
                break;
            }
        }
        assert!(
            (SECOND * 5..SECOND * 16).contains(&called.elapsed()),
            "{:?}",
            called.elapsed()
        );
    });
}
