use super::probe::{Endpoint, MemberReport, Observation, ProbeError};
use super::{Machine, Quorum, evaluate, observe};
use hyper_util::rt::TokioIo;
use proto::etcdserverpb::{Member, ResponseHeader, StatusResponse};
use std::time::Duration;

const COMMITTED: u64 = 100;

/// A healthy store that member 1 leads. Its endpoints are in descending order.
fn store(size: u64) -> Observation {
    let listed = |id| Member {
        id,
        name: format!("m{id}"),
        peer_ur_ls: vec![format!("https://10.0.0.{id}:2380")],
        client_ur_ls: vec![format!("https://10.0.0.{id}:2379")],
        is_learner: false,
    };
    let endpoint = |id| Endpoint {
        address: format!("10.0.0.{id}:2379"),
        report: Ok(MemberReport {
            status: StatusResponse {
                header: Some(ResponseHeader {
                    member_id: id,
                    cluster_id: 1,
                    ..ResponseHeader::default()
                }),
                leader: 1,
                raft_term: 5,
                raft_applied_index: COMMITTED,
                ..StatusResponse::default()
            },
            headroom: None,
            has_read: true,
            has_written: true,
            members: (1..=size).map(listed).collect(),
            machines: Vec::new(),
            topology: None,
        }),
    };
    Observation {
        endpoints: (1..=size).rev().map(endpoint).collect(),
        committed: COMMITTED,
    }
}

fn reports(observation: &mut Observation) -> impl Iterator<Item = &mut MemberReport> {
    observation
        .endpoints
        .iter_mut()
        .filter_map(|endpoint| endpoint.report.as_mut().ok())
}

fn silence(observation: &mut Observation, count: usize) {
    for endpoint in &mut observation.endpoints[..count] {
        endpoint.report = Err(ProbeError::Timeout);
    }
}

#[test]
fn a_quorum_is_more_than_half_of_the_voters() {
    let quorum = |size, silent| {
        let mut observation = store(size);
        silence(&mut observation, silent);
        let has_quorum = silent * 2 < observation.endpoints.len();
        reports(&mut observation).for_each(|report| report.has_written = has_quorum);
        evaluate(&observation).quorum
    };
    let kept = |spare| Quorum::Kept { spare };
    assert_eq!(
        [0, 1, 2, 3].map(|silent| quorum(3, silent)),
        [kept(1), kept(0), Quorum::Lost, Quorum::Unknown]
    );
    assert_eq!(
        [quorum(5, 0), quorum(4, 2), quorum(1, 0)],
        [kept(2), Quorum::Lost, kept(0)]
    );
    let mut with_learner = store(3);
    reports(&mut with_learner).for_each(|report| report.members[2].is_learner = true);
    assert_eq!(evaluate(&with_learner).quorum, kept(0));
}

#[test]
fn a_member_that_knows_its_leader_but_makes_no_progress_is_not_healthy() {
    let error = |change: fn(&mut MemberReport)| {
        let mut observation = store(3);
        change(reports(&mut observation).next().expect("m3"));
        let health = evaluate(&observation);
        assert_eq!(health.quorum, Quorum::Kept { spare: 0 });
        health.members[2].error.clone().expect("a reason")
    };
    assert_eq!(
        error(|stuck| stuck.status.raft_applied_index = 40),
        "doesn't catch up: 60 entries behind"
    );
    assert_eq!(
        error(|mute| mute.has_read = false),
        "doesn't complete a linearizable read"
    );
    assert_eq!(
        error(|frozen| {
            frozen.status.leader = 0;
            frozen.status.errors = vec!["etcdserver: no leader".to_owned(), "no sync".to_owned()];
        }),
        "no sync"
    );
    assert_eq!(error(|alone| alone.status.leader = 0), "has no leader");
    let stranger_error = error(|stranger| {
        stranger.has_read = false;
        stranger.status.header.as_mut().expect("a header").cluster_id = 7;
    });
    assert_eq!(stranger_error, "this endpoint isn't a member of this store");
}

#[test]
fn a_store_that_reads_but_commits_nothing_has_no_healthy_member() {
    let mut observation = store(3);
    reports(&mut observation).for_each(|report| report.has_written = false);
    let health = evaluate(&observation);
    assert_eq!(health.quorum, Quorum::Lost);
    for member in health.members {
        assert_eq!(member.error.as_deref(), Some("doesn't commit a write"));
    }
}

#[test]
fn a_silent_member_keeps_its_name_and_its_figures_are_unknown() {
    let mut observation = store(3);
    silence(&mut observation, 1);
    let members = evaluate(&observation).members;
    let names: Vec<_> = members
        .iter()
        .map(|member| (&*member.name, member.leader))
        .collect();
    assert_eq!(names, [("m1", true), ("m2", false), ("m3", false)]);
    let silent = &members[2];
    assert_eq!(
        (silent.healthy, silent.lag, silent.bytes),
        (Some(false), None, None)
    );
}

#[test]
fn members_that_cannot_be_seen_from_here_are_no_proof_of_a_lost_quorum() {
    let mut one_endpoint = store(3);
    one_endpoint.endpoints.truncate(1);
    let health = evaluate(&one_endpoint);
    assert_eq!(health.quorum, Quorum::Unknown);
    // A store moves only once its new members are among the endpoints.
    assert_eq!(
        (health.members[0].healthy, &health.members[0].endpoint),
        (None, &None)
    );
    let mut cut_off = store(3);
    silence(&mut cut_off, 2);
    assert_eq!(evaluate(&cut_off).quorum, Quorum::Kept { spare: 0 });
}

#[test]
fn an_alarm_belongs_to_the_store() {
    let mut observation = store(3);
    reports(&mut observation)
        .for_each(|report| report.status.errors = vec!["memberID:2 alarm:NOSPACE ".to_owned()]);
    let health = evaluate(&observation);
    assert_eq!(health.alarms, ["NOSPACE"]);
    assert_eq!(health.quorum, Quorum::Kept { spare: 1 });
}

#[test]
fn a_machine_leaves_with_its_member() {
    let machine = |address: &str, member| Machine {
        address: address.to_owned(),
        member,
        ..Machine::default()
    };
    let records = [
        machine("10.0.0.1", true),
        machine("10.0.0.8", false),
        machine("10.0.0.9", true),
    ];
    let mut observation = store(1);
    reports(&mut observation).for_each(|report| report.machines = records.to_vec());
    assert_eq!(evaluate(&observation).machines, records[..2]);
}

#[test]
fn a_member_without_room_is_full_and_still_counts_for_the_quorum() {
    let mut observation = store(3);
    // etcd before 3.6 reports no quota.
    for (report, quota) in reports(&mut observation).zip([0, 9 << 20, 5 << 20]) {
        (report.status.db_size_in_use, report.status.db_size_quota) = (5 << 20, quota);
    }
    let health = evaluate(&observation);
    assert_eq!(
        health
            .members
            .iter()
            .map(|member| member.full)
            .collect::<Vec<_>>(),
        [true, false, false]
    );
    assert_eq!(health.quorum, Quorum::Kept { spare: 1 });
}

#[test]
fn only_the_members_whose_disks_have_stopped_the_store_are_full() {
    for (headrooms, full) in [([0, 0, 9 << 30], [false, true, true]), ([9 << 30; 3], [true; 3])] {
        let mut observation = store(3);
        for (report, headroom) in reports(&mut observation).zip(headrooms) {
            (report.status.db_size_in_use, report.status.db_size_quota) = (5 << 20, 5 << 20);
            report.headroom = Some(headroom);
        }
        let health = evaluate(&observation);
        assert_eq!(
            health
                .members
                .iter()
                .map(|member| member.full)
                .collect::<Vec<_>>(),
            full
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_connection_has_died_is_judged_by_a_new_one() {
    let (near, far) = tokio::io::duplex(1 << 16);
    let mut first = Some(TokioIo::new(near));
    let connector = tower::service_fn(move |_: http::Uri| {
        std::future::ready(first.take().ok_or_else(|| std::io::Error::other("refused anew")))
    });
    let channel =
        tonic::transport::Endpoint::from_static("http://member").connect_with_connector_lazy(connector);
    tokio::spawn(async move {
        // Paused time passes only once the requests wait for their responses.
        tokio::time::sleep(Duration::from_secs(1)).await;
        drop(far);
    });
    let observation = observe(vec![("member".to_owned(), channel)], |_| None).await;
    let error = observation.endpoints[0].report.as_ref().expect_err("no report");
    assert!(error.to_string().contains("refused anew"), "{error}");
}

/// A stacked store of `size` servers, of which the cluster wants three.
fn stated(size: u64) -> Observation {
    let mut observation = store(size);
    let server = |id| Machine {
        address: format!("10.0.0.{id}"),
        api: Some(format!("10.0.0.{id}:6443")),
        member: true,
        ..Machine::default()
    };
    for report in reports(&mut observation) {
        report.machines = (1..=size).map(server).collect();
        report.topology = serde_json::from_str(r#"{"store":"stacked","servers":3,"store_machines":0}"#).ok();
    }
    observation
}

#[test]
fn a_cluster_that_has_lost_a_server_is_below_its_size() {
    let cause = |size| Some(evaluate(&stated(size)).size_finding()?.problem.cause);
    assert_eq!(cause(3), None);
    assert_eq!(
        cause(2).unwrap(),
        "The cluster is below its size: it has 2 of 3 servers."
    );
}

#[test]
fn a_member_that_has_never_started_has_a_vote_only_in_etcd() {
    for (mut observation, spare) in [(stated(3), 1), (store(3), 0)] {
        for report in reports(&mut observation) {
            report.members.push(Member {
                id: 4,
                peer_ur_ls: vec!["https://10.0.0.4:2380".to_owned()],
                ..Member::default()
            });
        }
        assert_eq!(evaluate(&observation).quorum, Quorum::Kept { spare });
    }
}
