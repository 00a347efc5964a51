use super::round_trips::mean_ms;
use super::{Leader, Overview, Part, Section, StoreMember, regions};
use crate::desired::rollout::{self, Progress, Rollout};
use crate::desired::state::Report;
use apiserver_server::store_health::Quorum;
use serde_json::json;
use trireme_client::diagnosis::Error;
use trireme_client::status::Reports;
use trireme_config::flags::Location;

/// Builds an overview in which machine `n` has the address `10.0.0.n`.
fn cluster(store: &[bool], servers: &[bool]) -> Overview {
    let member = |(number, healthy): (usize, &bool)| StoreMember {
        endpoint: format!("10.0.0.{number}:2379"),
        healthy: *healthy,
        ..StoreMember::default()
    };
    let server = |(number, healthy): (usize, &bool)| Part {
        name: format!("10.0.0.{number}:6443"),
        healthy: *healthy,
        ..Part::default()
    };
    Overview {
        store: store.iter().enumerate().map(member).collect(),
        servers: servers.iter().enumerate().map(server).collect(),
        ..Overview::default()
    }
}

#[test]
fn a_cluster_is_healthy_only_if_all_parts_are_known_to_work() {
    let is_healthy = |change: fn(&mut Overview)| {
        let mut overview = cluster(&[true; 3], &[true; 3]);
        overview.leaders.push(Leader {
            of: "scheduler",
            holder: Some("a".to_owned()),
            healthy: true,
            message: None,
        });
        change(&mut overview);
        overview.add_own_problems();
        let is_explained = overview.lines().concat().contains("FAILING") || !overview.unknown.is_empty();
        assert_eq!(is_explained, !overview.is_healthy());
        overview.is_healthy()
    };
    assert!(is_healthy(|_| {}));
    assert!(!is_healthy(|overview| overview
        .simulated_nodes
        .entry(String::new())
        .or_default()
        .total = 1));
    assert!(!is_healthy(|overview| overview.store[2].healthy = false));
    assert!(!is_healthy(|overview| overview.servers[2].healthy = false));
    assert!(!is_healthy(|overview| overview.leaders[0].healthy = false));
    assert!(!is_healthy(|overview| overview.nodes.push(Part::default())));
    assert!(!is_healthy(|overview| overview.alarms.push("NOSPACE".to_owned())));
    assert!(!is_healthy(|overview| overview
        .unknown
        .extend([(Section::Nodes, String::new())])));
}

#[test]
fn a_running_machine_of_too_old_a_release_is_a_warning() {
    let mut overview = cluster(&[true], &[true]);
    overview.servers[0].release = Some(trireme_host::version::OLDEST_PEER.to_owned());
    overview.nodes.push(Part {
        name: "w1".to_owned(),
        healthy: true,
        release: Some("0.3.0".to_owned()),
        ..Part::default()
    });
    overview.add_own_problems();
    assert_eq!(overview.diagnosis.problems[0].evidence, ["w1 runs 0.3.0"]);
    assert!(overview.is_healthy());
}

#[test]
fn only_a_failure_of_the_cluster_or_of_the_diagnosis_makes_it_unhealthy() {
    let report = |problems| Ok(serde_json::from_value(json!({"problems": problems})).unwrap());
    let one = |scope, severity| report(json!([{"scope": scope, "severity": severity, "cause": "It broke."}]));
    let none = || report(json!([]));
    let silent = || Err(Error::Unavailable("no response".to_owned()));
    for (for_cluster, everything, is_healthy, wanted) in [
        (none(), none(), true, "problems: none"),
        (none(), one("workload", "failing"), true, "FAILING It broke."),
        (one("cluster", "warning"), none(), true, "warning It broke."),
        (
            one("cluster", "failing"),
            one("cluster", "failing"),
            false,
            "problems: 1;",
        ),
        (none(), silent(), true, "not checked: workloads"),
        (silent(), none(), false, "problems: unknown"),
        (Err(Error::Unsupported), none(), true, "another Kubernetes"),
    ] {
        let mut overview = cluster(&[true], &[true]);
        overview.add_reports(Reports {
            cluster: for_cluster,
            everything: Some(everything),
        });
        overview.add_own_problems();
        let text = overview.lines().join("\n");
        assert_eq!(overview.is_healthy(), is_healthy, "{text}");
        assert!(text.contains(wanted), "{text}");
    }
}

#[test]
fn status_says_why_it_counts_more_problems_than_the_diagnosis() {
    let text = |servers: &[bool]| {
        let problems = json!({"problems": [{"rule": "store", "scope": "cluster", "severity": "failing"}]});
        let mut overview = cluster(&[true, true, false], servers);
        overview.add_reports(Reports {
            cluster: Ok(serde_json::from_value(problems).unwrap()),
            everything: None,
        });
        overview.add_own_problems();
        overview.lines().join("\n")
    };
    assert!(text(&[true; 3]).contains("problems: 1; `trireme why -A` explains them"));
    let killed = text(&[true, true, false]);
    assert!(
        killed.contains("problems: 2;") && killed.contains("which has 1"),
        "{killed}"
    );
}

#[test]
fn a_removed_server_does_not_report_the_health_of_the_others_as_its_own() {
    let seen_from = |address: &str| {
        let mut overview = cluster(&[true; 2], &[true; 3]);
        overview.seen_from(address);
        (
            overview.is_healthy(),
            overview.lines()[0].contains("trireme leave"),
        )
    };
    assert_eq!(seen_from("10.0.0.0"), (true, false));
    // An API server without a store member.
    assert_eq!(seen_from("10.0.0.2"), (true, false));
    assert_eq!(seen_from("10.0.0.3"), (false, true));
    let mut blind = cluster(&[], &[]);
    blind.unknown.insert(Section::Servers, String::new());
    assert!(!blind.lacks("10.0.0.3"));
}

#[test]
fn no_machine_is_stopped_while_the_others_need_it() {
    let spare = |store: &[bool], servers: &[bool]| cluster(store, servers).can_spare("10.0.0.0").is_ok();
    assert!(spare(&[true, true, true], &[true, true, true]));
    assert!(spare(&[false, true, true], &[false, true, true]));
    assert!(!spare(&[true, true, false], &[true, true, false]));
    assert!(spare(&[true, true, true, true, false], &[true; 5]));
    assert!(!spare(&[true, true, true, false, false], &[true; 5]));
    // With one or two members, waiting wouldn't make it safer to stop the machine.
    assert!(spare(&[true], &[true]));
    assert!(spare(&[true, true], &[true]));
    // An API server without a store member.
    assert!(!spare(&[], &[true, false]) && !spare(&[], &[false, false]));
    let restarts = |servers: &[bool]| cluster(&[true; 3], servers).can_restart("10.0.0.0").is_ok();
    assert!(restarts(&[false; 3]) && !restarts(&[true, false, false]));
    let mut with_learner = cluster(&[true, true, false, true], &[true; 2]);
    with_learner.store[3].learner = true;
    assert!(with_learner.can_spare("10.0.0.0").is_err());
    let mut blind = cluster(&[], &[]);
    blind.unknown.insert(Section::Servers, String::new());
    assert!(blind.can_spare("10.0.0.0").is_err());
}

#[test]
fn a_machine_is_well_if_all_its_parts_are() {
    let overview = cluster(&[true, false, true, true], &[true, true, false]);
    let well = [0, 1, 2, 3, 4].map(|number| overview.is_well(&format!("10.0.0.{number}")).is_ok());
    assert_eq!(well, [true, false, false, true, false]);
}

#[test]
fn without_a_quorum_nothing_is_counted_as_zero() {
    let mut overview = cluster(&[false; 3], &[false; 3]);
    overview.quorum = Quorum::Lost;
    let unknown = [Section::Leaders, Section::Nodes, Section::LastBackup];
    overview.unknown = unknown.map(|section| (section, "why".to_owned())).into();
    let text = overview.lines().join("\n");
    for wanted in [
        "NO QUORUM",
        "reset-quorum",
        "nodes: unknown; why",
        "last backup: unknown; why",
    ] {
        assert!(text.contains(wanted), "{text}");
    }
    assert!(!text.contains("0 of 0"), "{text}");
}

#[test]
fn a_cut_off_member_does_not_speak_for_the_majority() {
    let text = |answering: usize| {
        let mut overview = cluster(&[false; 3], &[false; 3]);
        overview.quorum = Quorum::Lost;
        for member in &mut overview.store[..answering] {
            member.version = "3.6.0".to_owned();
        }
        let lost =
            trireme_client::diagnosis::failure("quorum", "nothing can be written".to_owned(), Vec::new(), "");
        overview.diagnosis.problems.push(lost);
        overview.add_own_problems();
        overview.lines().join("\n")
    };
    assert!(text(1).contains("may be working without this machine"));
    assert!(!text(1).contains("nothing can be written"));
    assert!(text(2).contains("nothing can be written"));
}

#[test]
fn the_only_member_has_no_others_to_ask() {
    let mut overview = cluster(&[false], &[false]);
    overview.quorum = Quorum::Lost;
    let lost = trireme_client::diagnosis::failure("quorum", String::new(), Vec::new(), "Start it.");
    overview.diagnosis.problems.push(lost);
    overview.add_own_problems();
    assert_eq!(overview.diagnosis.problems[0].remedy, "Start it.");
    assert!(!overview.lines().join("\n").contains("reset-quorum"));
}

/// Builds one machine per entry, each with a member, an API server and a node in that region.
/// `-` means no region.
fn spread(regions: &[&str]) -> Overview {
    let mut overview = cluster(&vec![true; regions.len()], &vec![true; regions.len()]);
    for (number, region) in regions.iter().enumerate() {
        let place = Location {
            region: (*region != "-").then(|| (*region).to_owned()),
            zone: None,
        };
        overview.store[number].place = place.clone();
        overview.servers[number].place = place.clone();
        overview.nodes.push(Part {
            healthy: true,
            takes_pods: true,
            place,
            ..Part::default()
        });
    }
    overview
}

fn survives(overview: &Overview) -> Vec<Option<bool>> {
    regions::evaluate(overview)
        .iter()
        .map(|region| region.survives_loss)
        .collect()
}

#[test]
fn a_region_may_be_lost_if_a_quorum_a_server_and_a_node_are_left() {
    let yes = Some(true);
    let no = Some(false);
    assert_eq!(survives(&spread(&["a", "b", "c"])), [yes, yes, yes]);
    assert_eq!(survives(&spread(&["a", "a", "b"])), [no, yes]);
    assert_eq!(survives(&spread(&["a", "a", "b", "b"])), [no, no]);
    assert_eq!(survives(&spread(&["a", "b", "-"])), [None, None]);
    assert_eq!(survives(&spread(&["-", "-", "-"])), []);
    let after = |change: fn(&mut Overview)| {
        let mut overview = spread(&["a", "b", "c"]);
        change(&mut overview);
        survives(&overview)
    };
    assert_eq!(after(|overview| overview.store[2].healthy = false), [no, no, yes]);
    assert_eq!(after(|overview| overview.servers.truncate(1)), [no, yes, yes]);
    let one_worker = after(|overview| {
        overview.nodes[1..]
            .iter_mut()
            .for_each(|node| node.takes_pods = false)
    });
    assert_eq!(one_worker, [no, yes, yes]);
    let blind = after(|overview| overview.unknown.extend([(Section::Nodes, String::new())]));
    assert_eq!(blind, [None; 3]);
}

#[test]
fn a_round_trip_is_the_mean_between_two_scrapes() {
    let scrape = |sum: f64, count: u32| {
        let name = "etcd_network_peer_round_trip_time_seconds";
        format!("{name}_sum{{To=\"a1\"}} {sum}\n{name}_count{{To=\"a1\"}} {count}\n")
    };
    assert_eq!(mean_ms(&scrape(1.0, 1000), &scrape(1.24, 1003), "a1"), Some(80.0));
    assert_eq!(mean_ms(&scrape(1.0, 1000), &scrape(1.0, 1000), "a1"), None);
    assert_eq!(mean_ms("", &scrape(1.0, 1000), "a"), None);
}

#[test]
fn a_dead_machine_is_not_listed_as_up_to_date() {
    for (healthy, state) in [(true, "  up to date"), (false, "  not ready")] {
        let mut overview = cluster(&[healthy], &[healthy]);
        overview.nodes.push(Part {
            name: "m".to_owned(),
            healthy,
            ..Part::default()
        });
        let machines = [rollout::Part::Server, rollout::Part::Node].map(|part| Progress {
            address: "10.0.0.0".to_owned(),
            ..Progress::new("m".to_owned(), part, Some(Report::default()), 0)
        });
        overview.settings = Some(Rollout {
            revision: 0,
            undone: None,
            machines: machines.into(),
            failed_upgrade: None,
            pending_upgrade: None,
        });
        let text = overview.lines().join("\n");
        assert_eq!(text.matches(state).count(), 2, "{text}");
    }
}
