//! Members are added, removed and restarted, and lose their directories, while clients continue.

mod seats;

use super::harness::{get_prefix, kv, put, put_soon, until};
use kvstore_server::survey::{Answer, ask_members, read_stopped};
use kvstore_server::{ClusterPeer, DataDir, InitialState, Member, MemberConfig};
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{
    AlarmRequest, AlarmType, MemberListRequest, MemberUpdateRequest, MoveLeaderRequest, RangeRequest,
    StatusRequest,
};
use seats::{Seat, Writer, assert_kept, assert_level, founders, joiner, leader, precondition, refusal, run};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use support::Env;
use test_ports::free_address;
use tonic::Code;

#[test]
fn a_learner_joins_is_promoted_and_removed() {
    run(async {
        let seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k", "v").await;
        let mut four = joiner("four", &[&seats[0], &seats[1], &seats[2]]);
        let mut bad = four.peer.clone();
        bad.peer_urls = vec!["four:2380".to_owned()];
        assert_eq!(
            refusal(seats[0].add(&bad, true).await),
            (
                Code::InvalidArgument,
                "etcdserver: given member URLs are invalid".to_owned()
            )
        );
        assert_eq!(
            refusal(seats[0].add(&seats[1].peer, true).await),
            precondition("Peer URLs already exists")
        );

        let added = seats[0].add(&four.peer, true).await.unwrap();
        assert_eq!(added.header.unwrap().revision, 0);
        let id = added.member.unwrap().id;
        let listed = added.members.iter().find(|member| member.id == id).unwrap();
        assert!(listed.is_learner && listed.name.is_empty() && listed.client_ur_ls.is_empty());
        assert_eq!(added.members.len(), 4);
        let fifth = ClusterPeer::new("five", "http://127.0.0.1:1");
        assert_eq!(
            refusal(seats[1].add(&fifth, true).await),
            precondition("too many learner members in cluster")
        );
        assert_eq!(
            refusal(seats[1].promote(id).await),
            precondition("can only promote a learner member which is in sync with leader")
        );
        assert_eq!(
            refusal(seats[1].promote(seats[0].id().await).await),
            precondition("can only promote a learner member")
        );
        assert_eq!(
            refusal(seats[2].promote(17).await),
            (Code::NotFound, "etcdserver: member not found".to_owned())
        );

        four.start();
        assert_eq!(four.id().await, id);
        let unsupported = precondition("rpc not supported for learner");
        until("the learner has the data", async || {
            let request = RangeRequest {
                key: "k".into(),
                serializable: true,
                ..RangeRequest::default()
            };
            let answer = kv(four.address()).range(request).await.unwrap().into_inner();
            (answer.count == 1).then_some(())
        })
        .await;
        assert_eq!(refusal(put(four.address(), "k", "w").await), unsupported);
        assert_eq!(refusal(get_prefix(four.address(), "k").await), unsupported);
        let mut client = four.cluster();
        let listed = client
            .member_list(MemberListRequest { linearizable: false })
            .await;
        assert_eq!(listed.unwrap().into_inner().members.len(), 4);
        let refused = client.member_list(MemberListRequest { linearizable: true }).await;
        assert_eq!(refusal(refused), unsupported);
        let status = four
            .maintenance()
            .status(StatusRequest {})
            .await
            .unwrap()
            .into_inner();
        assert!(status.is_learner);
        let refused = until("a leader is asked while it is one", async || {
            let leads = leader(&seats).await;
            let request = MoveLeaderRequest { target_id: id };
            let refused = refusal(seats[leads].maintenance().move_leader(request).await);
            (refused != precondition("not leader")).then_some(refused)
        });
        assert_eq!(refused.await, precondition("bad leader transferee"));

        until("the learner is promoted", async || {
            seats[2].promote(id).await.ok()
        })
        .await;
        put_soon(four.address(), "k", "w").await;
        let mut status = four
            .maintenance()
            .status(StatusRequest {})
            .await
            .unwrap()
            .into_inner();
        assert!(!status.is_learner);
        status.errors.clear();
        assert_level(&[&seats[0], &seats[1], &seats[2], &four]).await;

        let left = seats[1].remove(id).await.unwrap();
        assert_eq!(left.members.len(), 3);
        let told = "the member has been permanently removed from the cluster";
        assert_eq!(four.error().await, told);
        four.node = None;
        // The removal survives a restart.
        let again = Member::new(four.config.clone(), Env::production());
        assert_eq!(again.err().unwrap().to_string(), told);
        put_soon(seats[0].address(), "k", "x").await;
    });
}

#[test]
fn a_cluster_grows_from_one_to_three_without_waiting_for_missing_members() {
    run(async {
        let mut one = Seat::new("one");
        one.start();
        put_soon(one.address(), "k/1", "v").await;
        let mut two = joiner("two", &[&one]);
        // A second member can't be added before the first has published its attributes.
        until("a second is added", async || one.add(&two.peer, false).await.ok()).await;
        // Writes succeed although the new member isn't running.
        put(one.address(), "k/2", "v").await.unwrap();
        let unstarted = ClusterPeer::new("nobody", "http://127.0.0.1:1");
        assert_eq!(
            refusal(one.add(&unstarted, false).await),
            precondition("re-configuration failed due to not enough started members")
        );
        two.start();
        put_soon(two.address(), "k/3", "v").await;
        one.all_published().await;
        let mut three = joiner("three", &[&one, &two]);
        until("a third is added", async || {
            two.add(&three.peer, false).await.ok()
        })
        .await;
        three.start();
        put_soon(three.address(), "k/4", "v").await;
        assert_eq!(three.all_published().await.len(), 3);
        assert_level(&[&one, &two, &three]).await;
        // A member that is shown as started votes, so the first one may stop.
        one.kill();
        put_soon(two.address(), "k/5", "v").await;
        assert_eq!(get_prefix(three.address(), "k/").await.unwrap().count, 5);
    });
}

#[test]
fn a_removed_leader_hands_over_first() {
    run(async {
        let seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k/0", "v").await;
        let leads = leader(&seats).await;
        let via = &seats[(leads + 1) % 3];
        let writer = Writer::start("w", vec![via.address().to_owned()]);
        let id = seats[leads].id().await;
        until("the leader is removed", async || via.remove(id).await.ok()).await;
        assert_eq!(
            seats[leads].error().await,
            "the member has been permanently removed from the cluster"
        );
        let acknowledged = writer.finish().await;
        assert_kept(&seats[(leads + 2) % 3], "w", &acknowledged).await;
        assert_eq!(via.members().await.len(), 2);
        // Two members are left. One of them may be removed, but not the last.
        let other = seats[(leads + 2) % 3].id().await;
        until("one of two is removed", async || via.remove(other).await.ok()).await;
        assert_eq!(
            refusal(via.remove(via.id().await).await),
            precondition("re-configuration failed due to not enough started members")
        );
        put_soon(via.address(), "k/1", "v").await;
    });
}

#[test]
fn a_wiped_member_rejoins_by_its_own_command() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        for seat in &seats {
            put_soon(seat.address(), "k", "v").await;
        }
        seats[0].all_published().await;
        for wiped in [leader(&seats).await, (leader(&seats).await + 1) % 3] {
            let before = seats[wiped].id().await;
            let others: Vec<String> = (0..3)
                .filter(|at| *at != wiped)
                .map(|at| seats[at].address().to_owned())
                .collect();
            let writer = Writer::start(&format!("w{wiped}"), others);
            seats[wiped].kill();
            seats[wiped].wipe();
            seats[wiped].start();
            // The member serves a linearizable request, so it has caught up.
            put_soon(seats[wiped].address(), "k", "again").await;
            let acknowledged = writer.finish().await;
            assert_kept(&seats[wiped], &format!("w{wiped}"), &acknowledged).await;
            let after = seats[wiped].id().await;
            assert_ne!(before, after, "who forgot is somebody else");
            let members = seats[wiped].all_published().await;
            assert_eq!(members.len(), 3);
            assert!(
                members
                    .iter()
                    .all(|member| !member.is_learner && member.id != before)
            );
            assert_level(&[&seats[0], &seats[1], &seats[2]]).await;
        }
    });
}

/// Two of three members lose their directories, and the third one was admitted later, so that no initial
/// member knows it.
#[test]
fn lost_folders_found_nothing_beside_one_with_data() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        for seat in &seats {
            put_soon(seat.address(), "k", "v").await;
        }
        seats[0].kill();
        seats[0].wipe();
        seats[0].start();
        put_soon(seats[0].address(), "k", "precious").await;
        // Restart them with their original flags, and with flags that only allow joining.
        for state in [InitialState::New, InitialState::Join] {
            for seat in &mut seats[1..] {
                seat.kill();
                seat.wipe();
                seat.config.initial_state = state;
                seat.start();
            }
            // This is several times as long as a bootstrap takes.
            let until = Instant::now() + Duration::from_secs(3);
            while Instant::now() < until {
                for seat in &seats[1..] {
                    assert!(get_prefix(seat.address(), "k").await.is_err(), "an empty store");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        for seat in &mut seats {
            seat.kill();
        }
        seats[0].config.force_new_cluster = true;
        seats[0].start();
        let found = until("what is left serves", async || {
            get_prefix(seats[0].address(), "k").await.ok()
        });
        assert_eq!(found.await.kvs[0].value, "precious");
    });
}

#[test]
fn members_that_lack_their_disks_found_a_cluster_with_another_id() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        put_soon(seats[2].address(), "k", "precious").await;
        let original = seats[2].cluster_id().await;
        let disks: Vec<_> = seats.iter().map(|seat| seat.config.data_dir.clone()).collect();
        seats.iter_mut().for_each(Seat::kill);
        for seat in &mut seats[..2] {
            seat.wipe();
            seat.start();
        }
        put_soon(seats[0].address(), "k", "of the twin").await;
        seats[2].start();
        assert_eq!(seats[2].cluster_id().await, original);
        assert_ne!(seats[0].cluster_id().await, original);

        seats[..2].iter_mut().for_each(Seat::kill);
        for (seat, disk) in seats[..2].iter_mut().zip(disks) {
            seat.config.data_dir = disk;
            seat.start();
        }
        assert_level(&seats.iter().collect::<Vec<_>>()).await;
        let found = get_prefix(seats[2].address(), "k").await.unwrap();
        assert_eq!(found.kvs[0].value, "precious");
    });
}

#[test]
fn a_stopped_member_is_compared_with_one_that_has_no_quorum() {
    run(async {
        let mut seats = founders(&["behind", "ahead", "lost"]);
        put_soon(seats[0].address(), "k", "v").await;
        seats[0].kill();
        put_soon(seats[1].address(), "k", "later").await;
        seats[2].kill();
        let config = &seats[0].config;
        let own = read_stopped(config).unwrap().holding;
        // It finds the third member through the second one.
        let known = vec![seats[1].peer.clone()];
        let answers = ask_members(config, &Env::production(), Some(own.cluster), known).await;
        let answer = |name| &answers.iter().find(|(member, _)| member.name == name).unwrap().1;
        std::assert_matches!(answer("ahead"), Answer::Holds(other) if other.log_end > own.log_end);
        assert_eq!(*answer("lost"), Answer::Silent);
    });
}

#[test]
fn a_member_that_is_to_join_never_founds() {
    run(async {
        let mut alone = Seat::new("one");
        alone.config.initial_state = InitialState::Join;
        alone.start();
        let error = alone.error().await;
        assert!(error.contains("restore a backup"), "{error}");
        // It joins the members that it knows. The list doesn't have to be complete.
        let mut seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k", "v").await;
        let mut four = joiner("four", &[&seats[1]]);
        four.config.initial_state = InitialState::Join;
        until("a member is added", async || {
            seats[0].add(&four.peer, false).await.ok()
        })
        .await;
        four.start();
        put_soon(four.address(), "k", "w").await;
        seats.push(four);
        assert_level(&seats.iter().collect::<Vec<_>>()).await;
    });
}

#[test]
fn a_server_that_was_not_added_cannot_join() {
    let cluster_and_joiner = async || {
        let seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k", "v").await;
        let four = joiner("four", &[&seats[0], &seats[1], &seats[2]]);
        (seats, four)
    };
    let not_added = async {
        let (seats, mut four) = cluster_and_joiner().await;
        four.start();
        let error = four.error().await;
        assert!(error.contains("member count is unequal"), "{error}");
        // It doesn't become a member by claiming that the cluster is new, either.
        four.node = None;
        four.config.initial_state = InitialState::New;
        four.start();
        let error = four.error().await;
        assert!(
            error.contains("none of its members has these peer URLs"),
            "{error}"
        );
        assert_eq!(seats[0].members().await.len(), 3);
    };
    let added_with_another_peer_url = async {
        let (seats, mut four) = cluster_and_joiner().await;
        let other = ClusterPeer::new("four", "http://127.0.0.1:1");
        until("a member is added", async || {
            seats[0].add(&other, false).await.ok()
        })
        .await;
        four.start();
        let error = four.error().await;
        assert!(
            error.contains("PeerURLs: no match found for existing member"),
            "{error}"
        );
        assert_eq!(seats[0].members().await.len(), 4);
        // It can't start with another member's data directory.
        four.node = None;
        let mut thief = seats[1].config.clone();
        thief.data_dir = DataDir::Simulated(MemoryDisk::new(), Duration::ZERO);
        thief.name = "nobody".to_owned();
        assert!(Member::new(thief, Env::production()).is_err());
    };
    // Each joiner tries for the whole timeout of a request.
    run(async {
        tokio::join!(biased; not_added, added_with_another_peer_url);
    });
}

#[test]
fn a_folder_of_another_member_is_refused() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k", "v").await;
        until("the first has applied who its members are", async || {
            (seats[0].members().await.len() == 3).then_some(())
        })
        .await;
        seats[0].kill();
        let swapped = MemberConfig {
            data_dir: seats[0].config.data_dir.clone(),
            ..seats[1].config.clone()
        };
        let error = Member::new(swapped, Env::production()).err().unwrap().to_string();
        assert!(error.contains("the data directory belongs to member"), "{error}");
    });
}

#[test]
fn a_survivor_is_made_a_cluster_of_its_own() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        for number in 0..20 {
            put_soon(seats[number % 3].address(), &format!("k/{number:02}"), "v").await;
        }
        assert_level(&[&seats[0], &seats[1], &seats[2]]).await;
        for seat in &mut seats {
            seat.kill();
        }
        seats[1].config.force_new_cluster = true;
        seats[1].start();
        put_soon(seats[1].address(), "k/20", "v").await;
        assert_eq!(get_prefix(seats[1].address(), "k/").await.unwrap().count, 21);
        let members = seats[1].members().await;
        assert_eq!(members.len(), 1);
        // From then on as usual.
        seats[1].kill();
        seats[1].config.force_new_cluster = false;
        seats[1].start();
        put_soon(seats[1].address(), "k/21", "v").await;
        let mut four = joiner("four", &[&seats[1]]);
        until("a member is added", async || {
            seats[1].add(&four.peer, false).await.ok()
        })
        .await;
        four.start();
        put_soon(four.address(), "k/22", "v").await;
        assert_level(&[&seats[1], &four]).await;
        // The members that were left behind are informed.
        seats[0].start();
        assert!(seats[0].error().await.contains("permanently removed"));
    });
}

#[test]
fn a_member_that_is_down_keeps_others_out_and_can_be_removed() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        for seat in &seats {
            put_soon(seat.address(), "k", "v").await;
        }
        seats[0].all_published().await;
        let down = seats[2].id().await;
        seats[2].kill();
        put_soon(seats[0].address(), "k", "v").await;
        let four = joiner("four", &[]);
        let unhealthy = (Code::Unavailable, "etcdserver: unhealthy cluster".to_owned());
        // Asked before any member is added.
        until("a member that is down is noticed", async || {
            (refusal(seats[0].add(&seats[1].peer, false).await) == unhealthy).then_some(())
        })
        .await;
        assert_eq!(refusal(seats[0].add(&four.peer, false).await), unhealthy);
        assert_eq!(refusal(seats[0].remove(seats[1].id().await).await), unhealthy);
        let left = seats[0].remove(down).await.unwrap();
        assert_eq!(left.members.len(), 2);
        assert_eq!(
            refusal(seats[0].remove(down).await),
            (Code::NotFound, "etcdserver: member not found".to_owned())
        );
        seats[2].start();
        assert!(seats[2].error().await.contains("permanently removed"));
    });
}

#[test]
fn a_member_moves_to_another_address() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k/0", "v").await;
        let moving = (leader(&seats).await + 1) % 3;
        let id = seats[moving].id().await;
        let stay = (moving + 1) % 3;
        let address = free_address();
        let update = MemberUpdateRequest {
            id,
            peer_ur_ls: vec![format!("http://{address}")],
        };
        seats[moving].kill();
        until("the address is changed", async || {
            seats[stay].cluster().member_update(update.clone()).await.ok()
        })
        .await;
        // The configuration of the others still has the old one.
        seats[moving].config.peer_listen = Some(address);
        seats[moving].start();
        put_soon(seats[moving].address(), "k/1", "v").await;
        assert_level(&[&seats[0], &seats[1], &seats[2]]).await;
        assert_eq!(seats[moving].id().await, id);
        for at in [moving, stay] {
            let members = seats[at].members().await;
            let moved = members.iter().find(|member| member.id == id).unwrap();
            assert_eq!(moved.peer_ur_ls, update.peer_ur_ls);
        }
        // Also when the one that stayed is led by others, and after its own restart.
        seats[stay].kill();
        seats[stay].start();
        put_soon(seats[stay].address(), "k/2", "v").await;
        assert_level(&[&seats[0], &seats[1], &seats[2]]).await;
    });
}

#[test]
fn a_rolling_restart_fails_no_write() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k", "v").await;
        let endpoints: Vec<String> = seats.iter().map(|seat| seat.address().to_owned()).collect();
        let writers: Vec<Writer> = (0..3)
            .map(|number| {
                let mut endpoints = endpoints.clone();
                endpoints.rotate_left(number);
                Writer::start(&format!("w{number}"), endpoints)
            })
            .collect();
        for round in 0..2 {
            for (at, seat) in seats.iter_mut().enumerate() {
                let node = seat.node.take().unwrap();
                tokio::task::spawn_blocking(move || node.stop()).await.unwrap();
                seat.start();
                put_soon(seat.address(), "k", &format!("{round}/{at}")).await;
            }
        }
        for (number, writer) in writers.into_iter().enumerate() {
            let acknowledged = writer.finish().await;
            for seat in &seats {
                assert_kept(seat, &format!("w{number}"), &acknowledged).await;
            }
        }
        assert_level(&[&seats[0], &seats[1], &seats[2]]).await;
    });
}

#[test]
fn writes_resume_soon_after_the_leader_is_killed() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k", "v").await;
        let pauses = Arc::new(Mutex::new(Vec::new()));
        for round in 0..5 {
            let leads = leader(&seats).await;
            seats[leads].kill();
            let since = Instant::now();
            put_soon(seats[(leads + 1) % 3].address(), "k", &round.to_string()).await;
            pauses.lock().unwrap().push(since.elapsed());
            seats[leads].start();
            put_soon(seats[leads].address(), "k", "back").await;
        }
        let mut pauses = pauses.lock().unwrap().clone();
        pauses.sort_unstable();
        eprintln!("writes continue after {pauses:?}");
    });
}

/// Debian's etcdctl.
fn etcdctl(seat: &Seat, args: &[&str]) -> Result<String, String> {
    let output = Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args(["--endpoints", seat.address(), "--command-timeout", "30s"])
        .args(["--dial-timeout", "30s"])
        .args(args)
        .output()
        .expect("etcdctl is installed (Debian's etcd-client)");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

#[test]
fn etcdctl_changes_the_members() {
    run(async {
        let mut seats = founders(&["one", "two", "three"]);
        put_soon(seats[0].address(), "k", "v").await;
        let mut four = joiner("four", &[&seats[0], &seats[1], &seats[2]]);
        seats[0].all_published().await;
        let url = four.peer.peer_urls[0].clone();
        let flag = format!("--peer-urls={url}");
        let added = until("a learner is added", async || {
            etcdctl(&seats[0], &["member", "add", "four", &flag, "--learner"]).ok()
        })
        .await;
        let id = added.split_whitespace().nth(1).unwrap().to_owned();
        assert!(
            added.starts_with(&format!("Member {id:>16} added to cluster ")),
            "{added}"
        );
        assert!(
            added.contains("ETCD_NAME=\"four\"\nETCD_INITIAL_CLUSTER=\""),
            "{added}"
        );
        assert!(added.contains(&format!("four={url}")), "{added}");
        assert!(
            added.contains("ETCD_INITIAL_CLUSTER_STATE=\"existing\""),
            "{added}"
        );
        let listed = etcdctl(&seats[1], &["member", "list"]).unwrap();
        assert!(
            listed.contains(&format!("{id}, unstarted, , {url}, , true\n")),
            "{listed}"
        );
        let json = etcdctl(&seats[1], &["member", "list", "-w", "json"]).unwrap();
        assert!(json.contains("\"isLearner\":true"), "{json}");
        let refused = etcdctl(&seats[1], &["member", "promote", &id]).unwrap_err();
        assert!(
            refused.contains("can only promote a learner member which is in sync with leader"),
            "{refused}"
        );
        four.start();
        let client = four.config.client_advertise[0].clone();
        seats.push(four);
        let promoted = until("the learner is promoted", async || {
            etcdctl(&seats[2], &["member", "promote", &id]).ok()
        })
        .await;
        assert!(
            promoted.starts_with(&format!("Member {id:>16} promoted in cluster ")),
            "{promoted}"
        );
        // If a response is lost, the new member may lead already: then it is asked to move to itself.
        let moved = until("the leader moves", async || {
            let leads = leader(&seats).await;
            etcdctl(&seats[leads], &["move-leader", &id]).ok()
        })
        .await;
        assert!(moved.starts_with("Leadership transferred from "), "{moved}");
        seats[0].all_published().await;
        let listed = etcdctl(&seats[0], &["member", "list"]).unwrap();
        assert!(
            listed.contains(&format!("{id}, started, four, {url}, {client}, false\n")),
            "{listed}"
        );
        let updated = etcdctl(&seats[0], &["member", "update", &id, &flag]).unwrap();
        assert!(
            updated.starts_with(&format!("Member {id:>16} updated in cluster ")),
            "{updated}"
        );
        let removed = until("the new leader is removed", async || {
            etcdctl(&seats[0], &["member", "remove", &id]).ok()
        })
        .await;
        assert!(
            removed.starts_with(&format!("Member {id:>16} removed from cluster ")),
            "{removed}"
        );
        assert!(seats[3].error().await.contains("permanently removed"));
        let refused = etcdctl(&seats[0], &["member", "remove", &id]).unwrap_err();
        assert!(refused.contains("etcdserver: member not found"), "{refused}");
    });
}

#[test]
fn a_corrupt_leader_steps_down_once_removals_leave_a_healthy_majority() {
    run(async {
        let seats = founders(&["one", "two", "three", "four", "five"]);
        seats[0].all_published().await;
        let first = leader(&seats).await;
        let seat = |offset: usize| &seats[(first + offset) % seats.len()];
        let healthy = [seat(1).id().await, seat(2).id().await];
        let removed = [seat(3), seat(4)];
        for corrupt in removed.into_iter().chain([seat(0)]) {
            let raise = AlarmRequest {
                action: AlarmAction::Activate.into(),
                member_id: corrupt.id().await,
                alarm: AlarmType::Corrupt.into(),
            };
            seat(1).maintenance().alarm(raise).await.unwrap();
        }
        for corrupt in removed {
            seat(1).remove(corrupt.id().await).await.unwrap();
        }
        until("a healthy member leads", async || {
            let status = seat(1).maintenance().status(StatusRequest {}).await.ok()?;
            healthy.contains(&status.into_inner().leader).then_some(())
        })
        .await;
    });
}
