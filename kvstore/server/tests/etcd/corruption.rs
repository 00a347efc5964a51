//! The data of one of three members has changed without its knowledge.

use super::harness::{PATIENCE, channel, get_prefix, put, put_soon};
use super::http_client::get;
use super::trio::Trio;
use super::upkeep::alarms;
use kvstore_core::Space;
use kvstore_server::{CorruptCheck, DataDir, MemberConfig};
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use std::time::{Duration, Instant};
use tokio_stream::StreamExt as _;

const CORRUPT: &str = "etcdserver: corrupt cluster";

struct Cluster {
    disks: Vec<MemoryDisk>,
    trio: Trio,
}

impl Cluster {
    fn start() -> Self {
        let disks: Vec<MemoryDisk> = (0..3).map(|_| MemoryDisk::new()).collect();
        let trio = Trio::start_with("http", |member, config| MemberConfig {
            data_dir: DataDir::Simulated(disks[member].clone(), Duration::ZERO),
            corrupt_check: CorruptCheck {
                initial: true,
                interval: Duration::from_secs(1),
            },
            ..config
        });
        Self { disks, trio }
    }

    fn address(&self, member: usize) -> &str {
        self.trio.address(member)
    }

    /// Writes a key and waits until every member holds it.
    async fn everywhere(&self, key: &str) {
        put_soon(self.address(0), key, "value").await;
        for member in 0..3 {
            let deadline = Instant::now() + PATIENCE;
            while get_prefix(self.address(member), key).await.is_err() {
                assert!(Instant::now() < deadline, "member {member} lags");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }

    /// Waits until every member has a CORRUPT alarm for exactly this member.
    async fn named(&self, member: usize) {
        let expected = AlarmMember {
            member_id: self.trio.id(member),
            alarm: AlarmType::Corrupt as i32,
        };
        for via in 0..3 {
            let deadline = Instant::now() + PATIENCE;
            loop {
                let raised = alarms(self.address(via)).await;
                if raised == [expected] {
                    break;
                }
                assert!(raised.is_empty(), "{raised:?}");
                // Write something, because members only compare their data after a change.
                let _ = put(self.address(via), "tick", "").await;
                assert!(Instant::now() < deadline, "nobody noticed");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    async fn watch(&self, member: usize) -> tonic::Streaming<WatchResponse> {
        let create = WatchCreateRequest {
            key: "tick".into(),
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        // The client's side stays open.
        let requests = tokio_stream::iter([request]).chain(tokio_stream::pending());
        let mut client = WatchClient::new(channel(self.address(member)));
        client.watch(requests).await.unwrap().into_inner()
    }

    /// Damages what `victim` holds, waits for the verdict, and checks who serves after it.
    async fn find(&self, victim: usize) {
        let mut watching = self.watch(victim).await;
        // The last byte of the value: the record can still be read.
        let damage = |record: &mut Vec<u8>| *record.last_mut().unwrap() ^= 1;
        assert!(self.disks[victim].corrupt(Space::Live, b"cold", damage));
        self.named(victim).await;
        let ended = async { while let Ok(Some(_)) = watching.message().await {} };
        tokio::time::timeout(PATIENCE, ended)
            .await
            .expect("its watches end");
        for member in 0..3 {
            let serializable = RangeRequest {
                key: "key".into(),
                serializable: true,
                ..RangeRequest::default()
            };
            let read = super::harness::kv(self.address(member)).range(serializable).await;
            if member == victim {
                assert_eq!(read.unwrap_err().message(), CORRUPT);
                let refused = put(self.address(member), "key", "").await.unwrap_err();
                assert_eq!(
                    (refused.code(), refused.message()),
                    (tonic::Code::DataLoss, CORRUPT)
                );
                let answer = get(self.address(member), "/readyz").await;
                assert_eq!(answer.status, 503);
                assert!(answer.body.contains("[-]data_corruption"), "{}", answer.body);
            } else {
                read.unwrap();
                put_soon(self.address(member), "key", "2").await;
                assert_eq!(get(self.address(member), "/readyz").await.status, 200);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_differs_is_named_and_stops_while_the_others_go_on() {
    let cluster = Cluster::start();
    put_soon(cluster.address(0), "key", "1").await;
    cluster.everywhere("cold").await;
    let victim = (cluster.trio.leader(0).await + 1) % 3;
    cluster.find(victim).await;
    // After the alarm is disarmed, the member serves again. Its data is still wrong, so the alarm returns.
    let disarm = AlarmRequest {
        action: AlarmAction::Deactivate as i32,
        member_id: cluster.trio.id(victim),
        alarm: AlarmType::Corrupt as i32,
    };
    let healthy = (victim + 1) % 3;
    let mut client = MaintenanceClient::new(channel(cluster.address(healthy)));
    client.alarm(disarm).await.unwrap();
    cluster.named(victim).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_differs_gives_its_place_away() {
    let cluster = Cluster::start();
    put_soon(cluster.address(0), "key", "1").await;
    cluster.everywhere("cold").await;
    let victim = cluster.trio.leader(0).await;
    cluster.find(victim).await;
    assert_ne!(cluster.trio.leader(0).await, victim);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_for_the_whole_cluster_stops_all_of_it_until_it_is_disarmed() {
    let cluster = Cluster::start();
    put_soon(cluster.address(0), "key", "1").await;
    let request = |action: AlarmAction| AlarmRequest {
        action: action as i32,
        member_id: 0,
        alarm: AlarmType::Corrupt as i32,
    };
    let mut client = MaintenanceClient::new(channel(cluster.address(1)));
    client.alarm(request(AlarmAction::Activate)).await.unwrap();
    for member in 0..3 {
        let deadline = Instant::now() + PATIENCE;
        while let Ok(_before) = get_prefix(cluster.address(member), "key").await {
            assert!(Instant::now() < deadline, "member {member} serves");
        }
        assert_eq!(
            put(cluster.address(member), "key", "")
                .await
                .unwrap_err()
                .message(),
            CORRUPT
        );
    }
    client.alarm(request(AlarmAction::Deactivate)).await.unwrap();
    for member in 0..3 {
        put_soon(cluster.address(member), "key", "2").await;
    }
}
