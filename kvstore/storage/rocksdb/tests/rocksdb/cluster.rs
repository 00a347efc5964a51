//! Three members with real disks and mutual TLS between them.

use kvstore_server::{DataDir, MemberConfig, PeerTls};
use kvstore_storage::MemoryDisk;
use kvstore_storage_rocksdb::RocksOptions;
use kvstore_tests::harness::{Node, PATIENCE, channel, get_prefix, kv, put_soon, runtime, until};
use kvstore_tests::http_client::get;
use kvstore_tests::trio::Trio;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{LeaseGrantRequest, PutRequest, RangeRequest, StatusRequest};
use std::sync::Arc;
use std::time::{Duration, Instant};
use support::{SystemClock, WallClock as _};
use test_ports::free_address;
use tokio_stream::wrappers::ReceiverStream;
use trireme_tls::{CertificateAuthority, CertificateRequest, ClientTls, ServerTls, Usage};

fn start() -> Trio {
    let dir = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::generate("store peers", SystemClock.now()).unwrap();
    let mut cluster = Trio::start_with("https", |_, config| {
        let request = CertificateRequest {
            common_name: config.name.clone(),
            organizations: Vec::new(),
            subject_alt_names: vec!["127.0.0.1".to_owned()],
            usage: Usage::Peer,
            validity: Duration::from_secs(3600),
        };
        let identity = authority.issue(&request, SystemClock.now()).unwrap();
        MemberConfig {
            data_dir: DataDir::Directory(dir.path().join(&config.name), Arc::new(RocksOptions::default())),
            peer_tls: Some(PeerTls {
                server: ServerTls::new(&identity, Some(authority.cert_pem()), true).unwrap(),
                client: ClientTls::new(authority.cert_pem(), Some(&identity)).unwrap(),
            }),
            ..config
        }
    });
    cluster._directory = Some(dir);
    cluster
}

#[test]
fn three_members_lose_nothing_when_one_dies_and_returns() {
    let mut cluster = start();
    runtime().block_on(async {
        for number in 0..60 {
            put_soon(cluster.address(number % 3), &format!("k/{number:03}"), "v").await;
        }
        let leader = cluster.leader(0).await;
        let survivor = (leader + 1) % 3;
        cluster.kill(leader);
        let since = Instant::now();
        put_soon(cluster.address(survivor), "k/060", "after").await;
        eprintln!("writes go on {:?} after the leader died", since.elapsed());
        for number in 61..90 {
            put_soon(cluster.address(survivor), &format!("k/{number:03}"), "v").await;
        }
        cluster.restart(leader);
        // The returned member answers linearizably, so it has caught up.
        put_soon(cluster.address(leader), "k/090", "v").await;
        for member in 0..3 {
            let found = get_prefix(cluster.address(member), "k/").await.unwrap();
            assert_eq!(found.count, 91, "on member {member}");
        }
        cluster.agree().await;
    });
}

#[test]
fn a_member_that_missed_the_log_is_given_the_state() {
    let mut cluster = start();
    for config in &mut cluster.configs {
        config.snapshot_entries = 50;
    }
    runtime().block_on(async {
        // Write through each member, so that all have joined.
        for member in 0..3 {
            put_soon(cluster.address(member), "k/first", "v").await;
        }
        // Restart the members with a setting that truncates their logs early.
        for member in 0..3 {
            cluster.kill(member);
            cluster.restart(member);
        }
        put_soon(cluster.address(0), "k/second", "v").await;
        let away = (cluster.leader(0).await + 1) % 3;
        cluster.kill(away);
        let via = (away + 1) % 3;
        for number in 0..400 {
            put_soon(cluster.address(via), &format!("k/{number:03}"), "v").await;
        }
        cluster.restart(away);
        put_soon(cluster.address(away), "k/last", "v").await;
        assert_eq!(get_prefix(cluster.address(away), "k/").await.unwrap().count, 403);
        cluster.agree().await;
        let metrics = get(cluster.address(away), "/metrics").await.body;
        let received = |line: &str| line.starts_with("etcd_network_snapshot_receive_success{From=");
        let mut received = metrics.lines().filter(|line| received(line));
        assert!(received.any(|line| !line.ends_with(" 0")), "{metrics}");
    });
}

/// etcd `server/etcdserver/api/membership/cluster.go`, `buildMembershipMetric`.
#[test]
fn every_member_knows_all_of_them_itself_included() {
    let cluster = start();
    runtime().block_on(async {
        for member in 0..3 {
            put_soon(cluster.address(member), "k", "v").await;
            let metrics = get(cluster.address(member), "/metrics").await.body;
            let known = metrics
                .lines()
                .filter(|line| line.starts_with("etcd_network_known_peers{"));
            assert_eq!(known.count(), 3, "{metrics}");
        }
    });
}

#[test]
fn signs_of_life_to_other_members_are_measured() {
    let mut cluster = start();
    runtime().block_on(async {
        for member in 0..3 {
            put_soon(cluster.address(member), "k", "v").await;
        }
        let leader = cluster.leader(0).await;
        // An election may intervene, but one of the two survivors leads in the end.
        let survivors = [leader, (leader + 2) % 3].map(|member| cluster.address(member).to_owned());
        let measured = async |name: &str, wanted: fn(&[f64]) -> bool| {
            until(name, async || {
                for at in &survivors {
                    let text = get(at, "/metrics").await.body;
                    let samples = text.lines().filter(|line| line.starts_with(name));
                    let values = samples.filter_map(|line| line.rsplit_once(' ')?.1.parse().ok());
                    if wanted(&values.collect::<Vec<f64>>()) {
                        return Some(());
                    }
                }
                None
            })
            .await;
        };
        let both = |values: &[f64]| values.len() == 2 && values.iter().all(|count| *count > 0.0);
        measured("etcd_network_peer_round_trip_time_seconds_count{", both).await;
        cluster.kill((leader + 1) % 3);
        let some = |values: &[f64]| values.iter().any(|count| *count > 0.0);
        measured("etcd_network_peer_sent_failures_total{", some).await;
        measured("etcd_server_heartbeat_send_failures_total", some).await;
    });
}

/// etcd `tests/integration/v3_lease_test.go`, `TestV3LeaseKeepAliveForwardingCatchError`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeping_a_lease_alive_ends_when_a_needed_leader_is_lost() {
    let mut cluster = start();
    put_soon(cluster.address(0), "k", "v").await;
    let leader = cluster.leader(0).await;
    let gone = (leader + 1) % 3;
    let left = (leader + 2) % 3;
    put_soon(cluster.address(left), "k", "v").await;
    let (requests, queue) = tokio::sync::mpsc::channel(1);
    let mut request = tonic::Request::new(ReceiverStream::new(queue));
    request
        .metadata_mut()
        .insert("hasleader", "true".parse().unwrap());
    let mut leases = LeaseClient::new(channel(cluster.address(left)));
    let mut answers = leases.lease_keep_alive(request).await.unwrap().into_inner();
    cluster.kill(leader);
    cluster.kill(gone);
    let end = tokio::time::timeout(PATIENCE, answers.message()).await.unwrap();
    assert_eq!(end.unwrap_err().message(), "etcdserver: no leader");
    drop(requests);
}

/// etcd `tests/integration/v3_grpc_test.go`, `TestGRPCRequireLeader`: a member without a quorum reports that
/// it has no leader, whether it was a follower or the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_left_alone_knows_of_no_leader() {
    let leave_alone = async |led: bool| {
        let mut cluster = start();
        put_soon(cluster.address(0), "k", "v").await;
        let leader = cluster.leader(0).await;
        let left = if led { leader } else { (leader + 1) % 3 };
        put_soon(cluster.address(left), "k", "v").await;
        cluster.kill((left + 1) % 3);
        cluster.kill((left + 2) % 3);
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut maintenance = MaintenanceClient::new(channel(cluster.address(left)));
            let status = maintenance.status(StatusRequest {}).await.unwrap().into_inner();
            if status.leader == 0 {
                assert!(status.errors.contains(&"etcdserver: no leader".to_owned()));
                break;
            }
            assert!(Instant::now() < deadline, "it led: {led}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let mut request = tonic::Request::new(RangeRequest {
            key: "k".into(),
            serializable: true,
            ..RangeRequest::default()
        });
        let stale = kv(cluster.address(left)).range(request.get_ref().clone()).await;
        assert_eq!(stale.unwrap().into_inner().count, 1);
        request
            .metadata_mut()
            .insert("hasleader", "true".parse().unwrap());
        let refused = kv(cluster.address(left)).range(request).await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: no leader");
        if !led {
            let put = PutRequest {
                key: "k".into(),
                ..PutRequest::default()
            };
            let refused = kv(cluster.address(left)).put(put).await.unwrap_err();
            assert_eq!(refused.message(), "etcdserver: request timed out");
        }
    };
    tokio::join!(biased; leave_alone(false), leave_alone(true));
}

/// etcd `server/lease/lessor.go`: a lease is never shorter than an election and a half.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_shortest_lease_outlives_an_election() {
    let disk = DataDir::Simulated(MemoryDisk::new(), Duration::ZERO);
    let node = Node::start(&MemberConfig {
        election_timeout: Duration::from_secs(5),
        ..MemberConfig::single("one", disk, &free_address())
    });
    put_soon(&node.address, "k", "v").await;
    let mut leases = LeaseClient::new(channel(&node.address));
    for (ttl, granted) in [(1, 8), (9, 9)] {
        let request = LeaseGrantRequest { ttl, id: 0 };
        let answer = leases.lease_grant(request).await.unwrap().into_inner();
        assert_eq!(answer.ttl, granted);
    }
}
