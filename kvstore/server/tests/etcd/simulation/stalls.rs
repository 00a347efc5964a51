//! Members that are only half alive. No host crashes, so these simulations need no process of their own.

use super::{NAMES, config, kv, leader};
use kvstore_server::Member;
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::{
    AlarmRequest, AlarmType, MemberAddRequest, MemberUpdateRequest, MoveLeaderRequest, PutRequest,
    RangeRequest, StatusRequest, StatusResponse, WatchRequest,
};
use proto::raftpb::raft_client::RaftClient;
use proto::raftpb::{AppendRequest, LeaderId, LogId, Vote, VoteRequest};
use std::time::Duration;
use support::Env;
use support::sim::{Trace, sim_env};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status};

const SECOND: Duration = Duration::from_secs(1);
const HANGS: [fn(&MemoryDisk, bool); 2] = [MemoryDisk::hang_syncs, MemoryDisk::hang_applies];

/// A member, as the client sees and disturbs it.
#[derive(Clone)]
struct Host {
    name: &'static str,
    env: Env,
    disk: MemoryDisk,
    stop: CancellationToken,
    stopped: CancellationToken,
}

impl Host {
    fn channel(&self) -> Channel {
        trireme_grpc::grpc_channel(&self.env, &format!("{}:2379", self.name), None)
    }

    fn peer_channel(&self) -> Channel {
        trireme_grpc::grpc_channel(&self.env, &format!("{}:2380", self.name), None)
    }

    async fn put(&self) -> Result<(), Status> {
        let put = PutRequest {
            key: "k".into(),
            ..PutRequest::default()
        };
        kv(&self.env, self.name).put(put).await.map(drop)
    }

    /// A linearizable read, which must succeed within `limit`.
    async fn read_within(&self, limit: Duration) {
        let range = RangeRequest {
            key: "k".into(),
            ..RangeRequest::default()
        };
        let read = timeout(limit, kv(&self.env, self.name).range(range)).await;
        assert_eq!(read.unwrap().unwrap().into_inner().count, 1);
    }

    async fn status(&self) -> StatusResponse {
        let status = MaintenanceClient::new(self.channel())
            .status(StatusRequest {})
            .await;
        status.unwrap().into_inner()
    }

    async fn move_leader(&self, target_id: u64) -> Result<(), Status> {
        let request = MoveLeaderRequest { target_id };
        let mut client = MaintenanceClient::new(self.channel());
        client.move_leader(request).await.map(drop)
    }

    async fn get(&self, path: &str) -> String {
        let mut stream = self
            .env
            .net
            .connect(&format!("{}:2379", self.name))
            .await
            .unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: store\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Holds all messages between this member and the others.
    fn cut_off(&self) {
        for other in NAMES.into_iter().filter(|other| *other != self.name) {
            turmoil::hold(self.name, other);
        }
    }
}

/// Runs `story` with three members, of which the first one leads.
fn simulate(story: impl AsyncFnOnce([Host; 3]) + 'static) {
    let trace = Trace::default();
    let mut sim = super::new_sim(1, SECOND * 60, Duration::from_millis(1));
    let env = sim_env(0, &trace);
    let mut hosts = NAMES.map(|name| Host {
        name,
        env: env.clone(),
        disk: MemoryDisk::new(),
        stop: CancellationToken::new(),
        stopped: CancellationToken::new(),
    });
    for (seed, host) in (1..).zip(hosts.clone()) {
        let trace = trace.clone();
        sim.host(host.name, move || {
            let env = sim_env(seed, &trace);
            let host = host.clone();
            async move {
                Member::new(config(host.name, &host.disk), env)?
                    .run(host.stop)
                    .await?;
                host.stopped.cancel();
                Ok(())
            }
        });
    }
    sim.client("client", async move {
        sleep(SECOND * 3).await;
        hosts[0].put().await?;
        let leader = leader(&env).await.unwrap();
        hosts.sort_by_key(|host| host.name != leader);
        story(hosts).await;
        Ok(())
    });
    sim.run().unwrap();
}

#[test]
fn a_leader_that_its_followers_cannot_call_hands_over() {
    simulate(async |[leader, follower, _]| {
        let before = leader.status().await;
        sleep(SECOND * 13).await;
        assert_eq!(follower.status().await.raft_term, before.raft_term);
        let closed_port = MemberUpdateRequest {
            id: before.leader,
            peer_ur_ls: vec![format!("http://{}:1", leader.name)],
        };
        ClusterClient::new(leader.channel())
            .member_update(closed_port)
            .await
            .unwrap();
        sleep(SECOND * 14).await;
        follower.put().await.unwrap();
        assert_eq!(follower.status().await.raft_term, before.raft_term + 1);
    });
}

#[test]
fn a_change_of_members_is_checked_against_one_that_timed_out() {
    simulate(async |hosts| {
        let hang = |hang| hosts[1..].iter().for_each(|host| host.disk.hang_syncs(hang));
        let add = async || {
            let request = MemberAddRequest {
                peer_ur_ls: vec!["http://client:2380".to_owned()],
                is_learner: true,
            };
            ClusterClient::new(hosts[0].channel()).member_add(request).await
        };
        // Voters count as healthy only after 5 s.
        sleep(SECOND * 3).await;
        hang(true);
        assert!(timeout(SECOND / 5, add()).await.is_err());
        let (again, ()) = tokio::join!(add(), async {
            sleep(SECOND / 5).await;
            hang(false);
        });
        assert_eq!(
            again.unwrap_err().message(),
            "etcdserver: Peer URLs already exists"
        );
    });
}

#[test]
fn a_member_whose_disk_hangs_says_so_and_leaves_its_work_to_the_others() {
    for (hang, work) in HANGS.into_iter().zip(["sync", "apply"]) {
        for (victim, elections) in [(0, 1), (1, 0)] {
            simulate(async move |hosts| {
                let sick = &hosts[victim];
                let healthy = &hosts[2];
                let term = healthy.status().await.raft_term;
                let mut watches = WatchClient::new(sick.channel());
                let watch = watches.watch(futures::stream::pending::<WatchRequest>()).await;
                let mut watch = watch.unwrap().into_inner();
                hang(&sick.disk, true);
                healthy.put().await.unwrap();
                healthy.read_within(SECOND / 10).await;

                let ended = timeout(SECOND * 4, watch.message()).await.unwrap();
                assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
                assert_eq!(sick.put().await.unwrap_err().message(), "etcdserver: no leader");
                timeout(SECOND, healthy.put()).await.unwrap().unwrap();
                assert_eq!(healthy.status().await.raft_term, term + elections);

                let reason = format!("the disk of {} is stalled", sick.name);
                assert!(sick.status().await.errors.concat().contains(&reason));
                for path in ["/health", "/readyz"] {
                    let response = sick.get(path).await;
                    assert!(
                        response.starts_with("HTTP/1.1 503") && response.contains(&reason),
                        "{response}"
                    );
                }
                assert!(sick.get("/livez").await.starts_with("HTTP/1.1 200"));
                let gauge = format!("trireme_store_stalled{{work=\"{work}\"}} 1");
                assert!(sick.get("/metrics").await.contains(&gauge));

                hang(&sick.disk, false);
                sleep(SECOND).await;
                sick.put().await.unwrap();
                let status = sick.status().await;
                assert_eq!((status.raft_term, status.errors), (term + elections, Vec::new()));
            });
        }
    }
}

#[test]
fn a_stalled_member_that_is_behind_refuses_clients_even_if_the_others_are_no_quorum() {
    simulate(async |[leader, sick, other]| {
        sick.disk.hang_syncs(true);
        sick.disk.hang_applies(true);
        leader.put().await.unwrap();
        other.cut_off();
        sleep(SECOND * 6).await;
        assert_eq!(sick.put().await.unwrap_err().message(), "etcdserver: no leader");
    });
}

#[test]
fn the_leader_stays_even_if_it_is_the_last_to_finish_what_took_long_everywhere() {
    for hang in HANGS {
        simulate(async move |hosts| {
            let term = hosts[0].status().await.raft_term;
            for host in &hosts {
                hang(&host.disk, true);
            }
            assert_eq!(
                hosts[0].put().await.unwrap_err().message(),
                "etcdserver: request timed out"
            );
            for host in hosts.iter().rev() {
                hang(&host.disk, false);
                sleep(SECOND).await;
            }
            hosts[0].put().await.unwrap();
            assert_eq!(hosts[0].status().await.raft_term, term);
        });
    }
}

#[test]
fn a_leader_grants_no_pre_vote_while_all_disks_hang() {
    simulate(async |hosts| {
        let leader = &hosts[0];
        let term = leader.status().await.raft_term;
        for host in &hosts {
            host.disk.hang_syncs(true);
        }
        leader.put().await.unwrap_err();
        // A follower asks this when a few heartbeats are lost.
        let asked = RaftClient::new(leader.peer_channel())
            .pre_vote(VoteRequest {
                last_log: Some(LogId {
                    term,
                    index: u64::MAX,
                }),
                ..VoteRequest::default()
            })
            .await;
        assert!(!asked.unwrap().into_inner().granted);
    });
}

#[test]
fn leadership_moves_when_asked_and_when_the_leader_stops() {
    simulate(async |[former, next, _]| {
        let target_id = next.status().await.header.unwrap().member_id;
        former.move_leader(target_id).await.unwrap();
        assert_eq!(next.status().await.leader, target_id);
        let refused = former.move_leader(target_id).await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: not leader");
        next.put().await.unwrap();
        next.stop.cancel();
        // This is shorter than the election timeout, so only a transfer can bring a new leader.
        sleep(SECOND / 5).await;
        assert!(![0, target_id].contains(&former.status().await.leader));
        next.stopped.cancelled().await;
        let mut client = KvClient::new(former.channel());
        let put = PutRequest {
            key: "later".into(),
            ..PutRequest::default()
        };
        client.put(put).await.unwrap();
        let both = RangeRequest {
            key: "k".into(),
            range_end: "m".into(),
            ..RangeRequest::default()
        };
        assert_eq!(client.range(both).await.unwrap().into_inner().count, 2);
    });
}

/// During a transfer, the leader sends no heartbeats. So it learns of a later term only by voting.
#[test]
fn a_transfer_to_a_member_whose_disk_hangs_ends_with_a_leader() {
    simulate(async |[leader, sick, other]| {
        let header = sick.status().await.header.unwrap();
        sick.disk.hang_syncs(true);
        leader.move_leader(header.member_id).await.unwrap_err();
        other.put().await.unwrap();
        assert!(other.status().await.raft_term > header.raft_term);
    });
}

#[test]
fn a_leader_whose_transfer_failed_is_elected_again_if_nobody_else_may_lead() {
    simulate(async |[leader, target, barred]| {
        let alarm = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: barred.status().await.header.unwrap().member_id,
            alarm: AlarmType::Corrupt.into(),
        };
        MaintenanceClient::new(leader.channel())
            .alarm(alarm)
            .await
            .unwrap();
        sleep(SECOND / 2).await;
        let before = leader.status().await;
        let target_id = target.status().await.header.unwrap().member_id;
        // The target still counts as responsive when the transfer begins.
        target.cut_off();
        leader.move_leader(target_id).await.unwrap_err();
        leader.put().await.unwrap();
        let after = leader.status().await;
        assert_eq!(after.leader, before.leader);
        assert!(after.raft_term > before.raft_term);
    });
}

#[test]
fn a_conflict_tells_the_leader_where_the_log_ends() {
    simulate(async |[leader, follower, _]| {
        let status = leader.status().await;
        let term = status.raft_term;
        let beyond_the_end = AppendRequest {
            vote: Some(Vote {
                leader: Some(LeaderId {
                    term,
                    node: status.leader,
                }),
                committed: true,
            }),
            previous: Some(LogId { term, index: 1_000 }),
            ..AppendRequest::default()
        };
        let mut raft = RaftClient::new(follower.peer_channel());
        let response = raft.append(beyond_the_end).await.unwrap().into_inner();
        let end = LogId {
            term,
            index: status.raft_index,
        };
        assert_eq!(response.hint.unwrap().log_ids.last(), Some(&end));
    });
}

#[test]
fn a_transfer_does_not_begin_if_the_sync_of_its_target_is_late() {
    simulate(async |[leader, sick, other]| {
        let header = sick.status().await.header.unwrap();
        sick.disk.hang_syncs(true);
        leader.put().await.unwrap();
        sleep(SECOND).await;
        leader.move_leader(header.member_id).await.unwrap_err();
        other.put().await.unwrap();
        assert_eq!(other.status().await.raft_term, header.raft_term);
    });
}

/// The client repeats the leader's heartbeats, like a link that passes only small packets.
#[test]
fn a_member_that_gets_heartbeats_but_no_entries_ends_its_watches() {
    simulate(async |[leader, starved, other]| {
        let watch = async || {
            let mut request = tonic::Request::new(futures::stream::pending::<WatchRequest>());
            request
                .metadata_mut()
                .insert("hasleader", "true".parse().unwrap());
            WatchClient::new(starved.channel()).watch(request).await
        };
        let mut open = watch().await.unwrap().into_inner();
        sleep(SECOND).await;
        starved.cut_off();
        let heartbeats = async {
            let mut raft = RaftClient::new(starved.peer_channel());
            loop {
                let StatusResponse {
                    leader: node,
                    raft_term: term,
                    raft_index: index,
                    ..
                } = leader.status().await;
                let heartbeat = AppendRequest {
                    vote: Some(Vote {
                        leader: Some(LeaderId { term, node }),
                        committed: true,
                    }),
                    committed: Some(LogId { term, index }),
                    ..AppendRequest::default()
                };
                raft.append(heartbeat).await.unwrap();
                sleep(SECOND / 10).await;
            }
        };
        let story = async {
            timeout(SECOND * 6, open.message())
                .await
                .expect_err("nothing is missing yet");
            leader.put().await.unwrap();
            let ended = timeout(SECOND * 6, open.message()).await.unwrap();
            assert_eq!(ended.unwrap_err().message(), "etcdserver: no leader");
            assert_eq!(watch().await.unwrap_err().message(), "etcdserver: no leader");
        };
        tokio::select! {
            biased;
            () = story => {}
            () = heartbeats => {}
        }
        for host in [&leader, &other] {
            turmoil::release(starved.name, host.name);
        }
        sleep(SECOND * 5).await;
        watch().await.unwrap();
    });
}

#[test]
fn a_read_waits_neither_for_a_heartbeat_nor_for_the_followers_disks() {
    simulate(async |[leader, one, two]| {
        one.disk.hang_syncs(true);
        two.disk.hang_syncs(true);
        timeout(SECOND / 10, leader.put()).await.unwrap_err();
        for _ in 0..5 {
            leader.read_within(SECOND / 50).await;
        }
    });
}

/// etcd `server/etcdserver/read/read.go`: a read waits for no leader that was replaced.
#[test]
fn a_read_does_not_wait_for_a_leader_that_hangs() {
    simulate(async |[leader, follower, _]| {
        leader.cut_off();
        follower.read_within(SECOND).await;
    });
}

#[test]
fn a_transfer_to_a_silent_member_leaves_the_leader_in_place() {
    simulate(async |[leader, silent, _]| {
        let header = silent.status().await.header.unwrap();
        silent.cut_off();
        sleep(SECOND).await;
        leader.move_leader(header.member_id).await.unwrap_err();
        leader.put().await.unwrap();
        assert_eq!(leader.status().await.raft_term, header.raft_term);
    });
}

/// A leader without followers can't transfer its leadership.
#[test]
fn a_leader_that_is_left_alone_stops_at_once() {
    simulate(async |[leader, one, two]| {
        one.stop.cancel();
        two.stop.cancel();
        while leader.status().await.leader != 0 {
            sleep(SECOND / 10).await;
        }
        leader.stop.cancel();
        timeout(SECOND, leader.stopped.cancelled()).await.unwrap();
    });
}
