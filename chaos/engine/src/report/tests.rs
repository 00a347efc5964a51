use crate::{
    Durability, Effect, Fault, Incident, Layout, LostWrite, Phase, PodEffect, Problem, Record, Report, Rules,
    Series, Setting, Source, Timings, Verdict,
};
use std::time::Duration;

const WELL: &str = "..............................";
const KEPT: Durability = Durability::Checked {
    acknowledged: 30,
    lost: Vec::new(),
};

/// Builds the record of a 30-second run. A server is down from second 2 to 10, and a node from 15 to 25.
fn record(writes: &str, probes: &str) -> Record {
    let layout = Layout::stacked(3);
    let last = Incident {
        settled: Some(Duration::from_secs(27)),
        ..Incident::kill(&layout, 2, 4, 15..25)
    };
    Record {
        incidents: vec![Incident::kill(&layout, 1, 0, 2..10), last],
        series: vec![
            Series::sketch(Source::Writes, writes),
            Series::sketch(Source::Application, probes),
        ],
        end: Duration::from_secs(30),
        ..Record::default()
    }
}

fn evaluate(record: Record, durability: &Durability, cut_short: Option<&str>) -> Report {
    let limit = Duration::from_secs(5);
    let setting = Setting {
        cluster: "blue".to_owned(),
        topology: "ha-stacked".to_owned(),
        plan: "seed 7".to_owned(),
        started: "2026-01-01T00:00:00Z".to_owned(),
        rules: Rules {
            max_outage: limit,
            max_stall: limit,
            max_recovery: limit,
            min_success: None,
            expects_outage: false,
        },
        timings: Timings::TRIREME,
    };
    Report::new(setting, &Layout::stacked(3), record, durability, cut_short)
}

fn violations(report: &Report) -> Vec<&str> {
    assert_eq!(report.verdict, Verdict::Failed);
    let all = report.promises.iter().flat_map(|promise| &promise.violations);
    all.map(|violation| &*violation.message).collect()
}

#[test]
fn short_outages_pass() {
    let report = evaluate(
        record("..xxx.........................", "...............xx.xxxx.x.x...."),
        &KEPT,
        None,
    );
    assert_eq!(report.verdict, Verdict::Passed, "{report}");
    let json: serde_json::Value = serde_json::from_str(&report.json()).unwrap();
    assert_eq!(json["verdict"], "passed");
    assert_eq!(json["faults"][0]["write_gap"], 3.01);
    assert_eq!(json["faults"][1]["outage"], 4.01);
}

#[test]
fn a_problem_is_listed_once_for_each_time_that_it_appears() {
    let mut record = record(WELL, WELL);
    assert!(
        evaluate(record.clone(), &KEPT, None)
            .html()
            .contains("gave no diagnosis")
    );
    let problem = Problem {
        about: "Node a".to_owned(),
        cause: "It is <b>.".to_owned(),
        ..Problem::default()
    };
    for (second, count) in [(5, 1), (10, 1), (15, 0), (20, 1)] {
        record.add_problems(Duration::from_secs(second), vec![problem.clone(); count]);
    }
    let report = evaluate(record, &KEPT, None);
    let lines = "00:05.0 to 00:10.0  Node a: It is <b>.\n00:20.0 to 00:20.0  Node a: It is <b>.\n";
    assert!(report.to_string().contains(lines), "{report}");
    assert!(report.html().contains("It is &lt;b&gt;."));
    assert_eq!(report.verdict, Verdict::Passed);
}

#[test]
fn a_long_outage_names_its_fault() {
    let report = evaluate(record(WELL, "...............xxxxxxxxxxx...."), &KEPT, None);
    assert_eq!(
        violations(&report),
        ["no success for 11.0 s from 00:15.0 (connection refused), \
          caused by fault 2, kill of blue-node-2 (server) at 00:15.0 for 10.0 s"]
    );
    assert_eq!(
        report.faults.iter().map(|fault| fault.blamed).collect::<Vec<_>>(),
        [false, true]
    );
    assert!(report.junit().contains(r#"tests="7" failures="1" errors="0""#));
}

#[test]
fn an_outage_that_began_earlier_is_not_blamed_on_the_next_fault() {
    let report = evaluate(record(WELL, "...........xxxxxxxxx.........."), &KEPT, None);
    assert!(violations(&report)[0].contains("after fault 1,"), "{report}");
    let outages = report
        .faults
        .iter()
        .map(|fault| fault.outage.unwrap().as_millis());
    assert_eq!(outages.collect::<Vec<_>>(), [9010, 0]);
}

#[test]
fn a_slow_check_that_began_before_a_fault_counts_for_it() {
    let mut record = record(WELL, "............x");
    record.series[1].samples[12].period.to = Duration::from_secs(22);
    let report = evaluate(record, &KEPT, None);
    assert!(violations(&report)[0].contains("caused by fault 2,"), "{report}");
    let outages = report.faults.iter().map(|fault| fault.outage.unwrap().as_secs());
    assert_eq!(outages.collect::<Vec<_>>(), [0, 18]);
}

#[test]
fn writes_may_stop_only_without_a_majority() {
    let mut record = record("..xxxxxxxx....................", WELL);
    assert!(violations(&evaluate(record.clone(), &KEPT, None))[0].contains("caused by fault 1,"));
    record
        .incidents
        .insert(1, Incident::kill(&Layout::stacked(3), 3, 1, 2..10));
    assert_eq!(evaluate(record, &KEPT, None).verdict, Verdict::Passed);
}

#[test]
fn a_lost_write_and_a_cluster_that_stays_ill_fail() {
    let lost = vec![LostWrite {
        name: "write 12".to_owned(),
        acknowledged_at: Duration::from_secs(12),
    }];
    let mut record = record(WELL, WELL);
    record.incidents[1].recovered = None;
    record.unrecovered = Some("a node isn't ready".to_owned());
    let report = evaluate(
        record,
        &Durability::Checked {
            acknowledged: 30,
            lost,
        },
        None,
    );
    let [lost, ill] = violations(&report)[..] else {
        panic!("{report}")
    };
    assert!(lost.starts_with("write 12 was acknowledged at 00:12.0 and is lost, in or after fault 2,"));
    assert!(ill.starts_with("a node isn't ready, after fault 2,"));
}

#[test]
fn what_was_not_checked_does_not_pass() {
    let mut skipped = record(WELL, WELL);
    skipped.skipped.push((3, "no leader".to_owned()));
    let mut unsettled = record(WELL, WELL);
    unsettled.incidents[1].settled = None;
    for report in [
        evaluate(unsettled, &KEPT, None),
        evaluate(
            record(WELL, WELL),
            &Durability::Unchecked("no answer".to_owned()),
            None,
        ),
        evaluate(record(WELL, WELL), &KEPT, Some("interrupted")),
        evaluate(record(WELL, ""), &KEPT, None),
        evaluate(skipped, &KEPT, None),
    ] {
        assert_eq!(report.verdict, Verdict::Incomplete, "{report}");
        assert!(report.junit().contains(r#"errors="1""#));
    }
}

#[test]
fn the_text_of_users_stays_text() {
    let mut record = record(WELL, "...............xxxxxxxxxxx....");
    let text = "<b>\"a\" & 'b'\u{1b}</b>";
    record.series[1].name = text.to_owned();
    record.series[1].samples[15].error = Some(text.to_owned());
    let report = evaluate(record, &KEPT, None);
    for output in [report.html(), report.junit()] {
        assert!(!output.contains("<b>") && !output.contains('\u{1b}'), "{output}");
        assert!(output.contains("&lt;b&gt;&quot;a&quot; &amp; &#39;b&#39;"));
    }
}

/// A run with one fault from second 2 to 22, which has settled at second 25 if the application has recovered.
fn one_fault(probes: &str, has_recovered: bool) -> Record {
    let mut record = record(WELL, probes);
    record.incidents = vec![Incident::kill(&Layout::stacked(3), 1, 3, 2..22)];
    record.incidents[0].settled = has_recovered.then_some(Duration::from_secs(25));
    record.stays_broken = !has_recovered;
    record
}

#[test]
fn three_failures_of_four_fail_unless_they_went_to_the_node_that_was_down() {
    let mut record = one_fault("..xxx.xxx.xxx.xxx.xxx.........", true);
    record.observations = vec![(Duration::from_secs(3), "pod a/b isn't ready".to_owned())];
    let report = evaluate(record.clone(), &KEPT, None);
    assert!(
        violations(&report)[0].starts_with("only 6 of 18 attempts succeeded (33.3%), during fault 1,"),
        "{report}"
    );
    let evidence = "  15 times: connection refused\n             00:03.0 pod a/b isn't ready\n";
    assert!(report.to_string().contains(evidence), "{report}");
    for sample in record.series[1]
        .samples
        .iter_mut()
        .filter(|sample| sample.error.is_some())
    {
        sample.entrance = Some(3);
    }
    assert_eq!(evaluate(record, &KEPT, None).verdict, Verdict::Passed);
}

#[test]
fn only_one_attempt_may_fail_after_the_recovery_and_none_after_its_time() {
    let report = evaluate(one_fault("...........................x..", true), &KEPT, None);
    assert_eq!(report.verdict, Verdict::Passed);
    let report = evaluate(one_fault("...........................xx.", true), &KEPT, None);
    assert!(
        violations(&report)[0].starts_with("2 of 5 attempts failed after the recovery, from 00:27.0"),
        "{report}"
    );
    let report = evaluate(one_fault("......................x..x..x.", false), &KEPT, None);
    assert!(
        violations(&report)[0].starts_with("3 of 8 attempts failed without recovering within 5.0 s"),
        "{report}"
    );
    let report = evaluate(one_fault("......................x.......", true), &KEPT, None);
    assert_eq!(report.verdict, Verdict::Passed);
}

#[test]
fn an_invariant_may_not_fail_once() {
    let mut record = one_fault(WELL, true);
    record
        .series
        .push(Series::sketch(Source::Invariant, "....x....."));
    let report = evaluate(record, &KEPT, None);
    assert!(
        violations(&report)[0].contains("at 00:04.0 (connection refused), caused by fault 1,"),
        "{report}"
    );
}

#[test]
fn a_fault_without_an_effect_is_not_counted_as_survived() {
    for (is_drawn, idle, verdict) in [
        (false, 1, Verdict::Incomplete),
        (true, 1, Verdict::Passed),
        (true, 2, Verdict::Incomplete),
    ] {
        let mut record = Record {
            is_drawn,
            ..record(WELL, WELL)
        };
        for incident in &mut record.incidents[..idle] {
            incident.without_effect = Some("it sent no query".to_owned());
        }
        let report = evaluate(record, &KEPT, None);
        assert_eq!(report.verdict, verdict);
        assert_eq!(
            report.to_string().contains("enough for a seed"),
            verdict == Verdict::Passed
        );
        assert!(
            report
                .to_string()
                .contains("fault 1 had no effect: it sent no query"),
            "{report}"
        );
    }
}

#[test]
fn an_invariant_is_kept_only_if_it_could_tell_after_the_tail() {
    for (watched_until, verdict) in [
        (Some(9), Verdict::Passed),
        (Some(10), Verdict::Incomplete),
        (None, Verdict::Incomplete),
    ] {
        let mut record = one_fault(WELL, true);
        record
            .series
            .push(Series::sketch(Source::Invariant, ".........."));
        record.watched_until = watched_until.map(Duration::from_secs);
        let report = evaluate(record, &KEPT, None);
        assert_eq!(report.verdict, verdict, "{report}");
        assert_eq!(
            report.to_string().contains("INCONCLUSIVE"),
            verdict != Verdict::Passed
        );
    }
}

#[test]
fn a_promise_that_was_not_checked_is_not_kept() {
    let broken = evaluate(one_fault("..xxxxxxxxxxxxxxxxxx..........", true), &KEPT, None);
    let promise = &broken.gravest()[0];
    assert!(!broken.has_kept(promise));
    assert!(evaluate(one_fault(WELL, true), &KEPT, None).has_kept(promise));
    assert!(!evaluate(one_fault("", true), &KEPT, None).has_kept(promise));
}

#[test]
fn a_broken_invariant_outranks_an_outage() {
    let mut record = one_fault("..xxxxxxxxxxxxxxxxxx..........", true);
    assert!(evaluate(record.clone(), &KEPT, None).gravest()[0].contains("stays available"));
    let name = "invariant".to_owned();
    record.series.push(Series {
        name,
        ..Series::sketch(Source::Invariant, "....x")
    });
    assert_eq!(evaluate(record, &KEPT, None).gravest(), ["invariant never fails"]);
}

#[test]
fn a_workload_that_stays_unready_fails_although_the_probes_succeed() {
    let mut record = one_fault(WELL, true);
    record.series.push(Series::sketch(
        Source::Workloads,
        "..xxxxxxxxxxxxxxxxxxxxxxxxxxxx",
    ));
    record.stays_unready = true;
    let report = evaluate(record, &KEPT, None);
    assert!(violations(&report)[0].contains("after fault 1,"), "{report}");
    let text = report.to_string();
    let (cluster, application) = text.split_once("about the application:").unwrap();
    assert!(cluster.contains("Trireme's own store") && application.contains("BROKEN     web are as ready"));
    for output in [text, report.html(), report.json(), report.junit()] {
        assert!(output.contains("carry over to stock Kubernetes"), "{output}");
    }
}

/// Like [`one_fault`], but the fault hits the first of these ready pods.
fn fault_of_pod(fault: Fault, probes: &str, pods: &[&str], labels: &str) -> Record {
    let mut record = one_fault(probes, true);
    let incident = &mut record.incidents[0];
    (incident.fault, incident.machines) = (fault, Vec::new());
    incident.victims = vec![vec![format!("default/{}", pods[0])]];
    incident.effects = [Effect::Pod(0, PodEffect::Pause)].into();
    for pod in pods {
        record.roster.sketch(0, pod, Phase::Ready, "n", labels);
    }
    record
}

#[test]
fn an_orderly_fault_loses_nothing_and_a_hasty_shutdown_is_named() {
    for (probes, sibling, verdict, is_hasty) in [
        ("..............................", "web-b", Verdict::Passed, false),
        ("..x...........................", "web-b", Verdict::Failed, true),
        ("........x.....................", "web-b", Verdict::Failed, false),
        ("..x...........................", "db-a", Verdict::Failed, false),
    ] {
        let mut record = fault_of_pod(Fault::Restart, probes, &["web-a", sibling], "");
        record.roster.sketch(2, "web-a", Phase::Terminating, "n", "");
        let report = evaluate(record, &KEPT, None);
        assert_eq!(report.verdict, verdict, "{report}");
        assert_eq!(report.to_string().contains("preStop"), is_hasty, "{report}");
        assert!(
            report
                .html()
                .contains("pod default/web-a is terminating on n from 00:02.0")
        );
    }
}

#[test]
fn failures_must_end_once_the_probes_of_a_pod_can_have_noticed_its_fault() {
    for (probes, labels, verdict) in [
        ("..x..x..x..x..x..x..x.........", "", Verdict::Failed),
        ("..x..x..x..x..x...............", "", Verdict::Failed),
        ("..x..x..x..x..x...............", "probed=yes", Verdict::Passed),
        ("..x..x..x..x..x..xx.x.........", "probed=yes", Verdict::Failed),
    ] {
        let report = evaluate(
            fault_of_pod(Fault::Pause, probes, &["web-a"], labels),
            &KEPT,
            None,
        );
        assert_eq!(report.verdict, verdict, "{report}");
    }
}

fn seconds(from: u64, to: u64) -> crate::Period {
    crate::Period {
        from: Duration::from_secs(from),
        to: Duration::from_secs(to),
    }
}

#[test]
fn an_outage_that_an_overload_explains_is_inconclusive() {
    let verdict = |overload, invariant, has_timeout| {
        let mut record = record(WELL, "...............xxxxxxxxx......");
        if has_timeout {
            record.series[1].samples[17].period = seconds(17, 18);
        }
        record.series.push(Series::sketch(Source::Invariant, invariant));
        (record.overloads, record.watched_until) = (vec![overload], Some(Duration::from_secs(28)));
        let report = evaluate(record, &KEPT, None);
        assert!(
            report.to_string().contains("The host was overloaded for"),
            "{report}"
        );
        report.verdict
    };
    assert_eq!(verdict(seconds(16, 22), WELL, true), Verdict::Incomplete);
    assert_eq!(verdict(seconds(16, 22), WELL, false), Verdict::Failed);
    assert_eq!(verdict(seconds(2, 12), WELL, true), Verdict::Failed);
    assert_eq!(verdict(seconds(18, 21), WELL, true), Verdict::Failed);
    assert_eq!(
        verdict(seconds(16, 22), "..................x...........", true),
        Verdict::Failed
    );
}

#[test]
fn stray_successes_do_not_make_an_allowed_outage_worse() {
    let is_broken = |max_outage| {
        let mut record = record(WELL, "..xxxx.xxxx.xxxx.xxxx.xxx.....");
        record.incidents = vec![Incident::kill(&Layout::stacked(3), 1, 4, 2..25)];
        let rules = Rules {
            max_outage: Duration::from_secs(max_outage),
            expects_outage: true,
            ..evaluate(record.clone(), &KEPT, None).setting.rules
        };
        let promise = super::application::mostly_succeeds(&rules, &record, &record.series[1]);
        !promise.violations.is_empty()
    };
    assert_eq!([is_broken(10), is_broken(30)], [true, false]);
}

#[test]
fn only_restarts_of_pods_that_no_fault_has_hit_are_named() {
    let mut record = record(WELL, WELL);
    let hit = record.incidents[1].victims[0][0].clone();
    for (name, node) in [("victim", &*hit), ("bystander", "other")] {
        for (second, restarts) in [(0, 0), (20, 1)] {
            let pod = crate::PodIdentity {
                uid: name.to_owned(),
                namespace: "shop".to_owned(),
                name: name.to_owned(),
                ..crate::PodIdentity::default()
            };
            let state = crate::PodState {
                node: node.to_owned(),
                restarts,
                ..crate::PodState::default()
            };
            record.roster.note(Duration::from_secs(second), pod, state);
        }
    }
    let report = evaluate(record, &KEPT, None);
    assert!(
        report
            .to_string()
            .contains("hadn't hit: shop/bystander after fault 2."),
        "{report}"
    );
    assert_eq!(report.verdict, Verdict::Passed);
}
