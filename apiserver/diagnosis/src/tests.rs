//! Each case changes the healthy cluster of `tests/cluster.yaml`, and lists the problems that it
//! must then have.
//!
//! A key such as `Pod web-1` is a merge patch for that object, where `like` starts from another one and
//! `null` deletes it. A text such as `28 ago` is a time in seconds. A problem is its severity, rule and
//! object, and then parts of its text. `log` is what a client reads in a container's log.

use crate::context::{metadata, selects};
use crate::kind::{self, Kind};
use crate::{
    Attempt, Context, Failures, Findings, Gap, Lookup, Reference, Source, Verdict, examine, is_settled, plane,
};
use jiff::Timestamp;
use jsontree::{Value, json};
use kuberules::built_in::Disabled;
use kuberules::selector::Selector;

const NOW: i64 = 1_800_000_000;

struct Cluster<'a> {
    objects: Vec<Value>,
    case: &'a Value,
}

fn parse(text: &str) -> Value {
    yaml::Document::parse(text.as_bytes())
        .unwrap()
        .root
        .to_json()
        .unwrap()
        .into()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn ago(seconds: i64) -> Timestamp {
    Timestamp::from_second(NOW - seconds).unwrap()
}

fn merge(target: &mut Value, patch: &Value) {
    match patch {
        Value::Object(fields) => {
            if !target.is_object() {
                *target = json!({});
            }
            fields
                .iter()
                .for_each(|(name, value)| merge(&mut target[name], value));
        }
        Value::Array(list) => {
            *target = json!(vec![Value::Null; list.len()]);
            list.iter()
                .enumerate()
                .for_each(|(index, value)| merge(&mut target[index], value));
        }
        _ => {
            let seconds = patch
                .as_str()
                .and_then(|text| text.strip_suffix(" ago")?.parse().ok());
            *target = seconds.map_or_else(|| patch.clone(), |seconds| json!(ago(seconds)));
        }
    }
}

impl<'a> Cluster<'a> {
    fn new(healthy: &Value, case: &'a Value) -> Self {
        let mut all = json!({});
        merge(&mut all, healthy);
        merge(&mut all, case);
        let mut objects = Vec::new();
        for (key, given) in all.as_object().unwrap() {
            if let Some((kind, name)) = key.split_once(' ').filter(|_| !given.is_null()) {
                let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "shop", "creationTimestamp": ago(3600)}});
                if let Some(other) = given["like"].as_str() {
                    merge(&mut object, &all[other]);
                }
                merge(&mut object, given);
                objects.push(object);
            }
        }
        Self { objects, case }
    }

    fn hides(&self, kind: &str) -> bool {
        items(&self.case["hidden"]).any(|hidden| hidden == kind)
    }

    fn rows(&self, table: &str, object: &Reference) -> impl Iterator<Item = &Value> {
        items(&self.case[table]).filter(|row| row[0] == format!("{} {}", object.kind, object.name))
    }

    fn problems(&self) -> Vec<String> {
        let context = Context {
            source: self,
            now: ago(0),
        };
        let mut findings = Findings::default();
        for object in self
            .objects
            .iter()
            .filter(|object| !self.hides(Kind::from_object(object).1))
        {
            let found = examine(&context, object, false);
            assert!(
                found.is_empty() || !is_settled(object) || !self.events(&Reference::to(object)).is_empty(),
                "{object}"
            );
            found.into_iter().for_each(|finding| findings.add(finding));
        }
        if let Some(component) = self.case["leaderless"].as_str() {
            findings.add(plane::no_leader(component, "no leader"));
        }
        let lines = findings.problems().into_iter().map(|mut one| {
            if let Some(pod) = one.log.as_ref().and_then(|log| context.find(&log.pod)) {
                one.read_log(&pod, self.case["log"].as_str().unwrap_or(""));
            }
            let about = one.about.unwrap_or_default();
            let affects = one
                .affects
                .iter()
                .map(|other| other.kind.as_str())
                .collect::<Vec<_>>()
                .join("+");
            let see = one.see.map(|other| other.name);
            let log = one.log.map(|log| log.previous);
            format!(
                "{:?} {} {} {}: {} {} {} pods={} affects={affects} previous={log:?} see={see:?}",
                one.severity,
                one.rule,
                about.kind,
                about.name,
                one.cause,
                one.evidence.join("; "),
                one.remedy,
                one.pods
            )
        });
        lines.collect()
    }
}

impl Source for Cluster<'_> {
    fn get(&self, wanted: &Reference) -> Lookup {
        if self.hides(&wanted.kind) {
            return Lookup::Unknown;
        }
        self.objects
            .iter()
            .find(|object| Reference::to(object) == *wanted)
            .cloned()
            .map_or(Lookup::Absent, Lookup::Found)
    }

    fn select(&self, kind: Kind<'_>, namespace: &str, selector: &Selector) -> Option<Vec<Reference>> {
        let matching = self
            .objects
            .iter()
            .filter(|object| selects(selector, metadata(object)))
            .map(Reference::to);
        (!self.hides(kind.1)).then(|| {
            matching
                .filter(|one| one.kind() == kind && (namespace.is_empty() || one.namespace == namespace))
                .collect()
        })
    }

    fn events(&self, object: &Reference) -> Vec<Value> {
        let events = self.rows("events", object).map(|row| {
            let age = row[3].as_i64().unwrap_or(5);
            json!({"type": "Warning", "reason": row[1], "message": row[2], "count": row[4].as_i64().unwrap_or(7), "firstTimestamp": ago(age + 60), "lastTimestamp": ago(age)})
        });
        events.collect()
    }

    fn failures(&self, object: &Reference, _: Attempt) -> Vec<Failures> {
        let text = |value: &Value| value.as_str().unwrap_or("").to_owned();
        self.rows("failures", object)
            .map(|row| Failures {
                what: text(&row[1]),
                error: text(&row[2]),
                count: 4,
                seconds: 20,
            })
            .collect()
    }

    fn disabled_parts(&self) -> Option<Disabled> {
        self.case["disabled"].as_str().unwrap_or("").parse().ok()
    }

    fn expiry(&self, chain: &str) -> Option<Timestamp> {
        chain.parse().ok()
    }
}

fn check(cases: &str) {
    let healthy = parse(include_str!("tests/cluster.yaml"));
    let mut wrong = Vec::new();
    for (name, case) in parse(cases).as_object().unwrap() {
        let found = Cluster::new(&healthy, case).problems();
        let expected: Vec<_> = items(&case["problems"]).filter_map(Value::as_str).collect();
        let agrees = |(line, parts): (&String, &&str)| parts.split(" | ").all(|part| line.contains(part));
        if found.len() != expected.len() || !found.iter().zip(&expected).all(agrees) {
            wrong.push(format!("{name}: {found:#?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_busy_cluster_has_no_problem() {
    check(include_str!("tests/busy.yaml"));
}

#[test]
fn broken_pods_get_their_cause() {
    check(include_str!("tests/pods.yaml"));
}

#[test]
fn a_workload_whose_last_pod_terminates_on_a_lost_node_is_down() {
    check(include_str!("tests/terminating.yaml"));
}

#[test]
fn causes_and_remedies_agree_with_the_other_objects() {
    check(include_str!("tests/facts.yaml"));
}

#[test]
fn a_crash_gets_the_remedy_that_its_log_and_its_spec_show() {
    let healthy = parse(include_str!("tests/cluster.yaml"));
    let cases = parse(include_str!("tests/last_words.yaml"));
    for row in items(&cases["rows"]) {
        for is_in_log in [true, false] {
            let mut pod = cases["pod"].clone();
            merge(&mut pod["spec"], &row[1]);
            let mut case = json!({"Pod web-2": null});
            if is_in_log {
                case["log"] = row[0].clone();
            } else {
                pod["status"]["containerStatuses"][0_usize]["state"]["terminated"]["message"] =
                    row[0].clone();
            }
            case["Pod web-1"] = pod;
            let found = Cluster::new(&healthy, &case).problems().concat();
            assert!(found.contains(row[2].as_str().unwrap()), "{row}: {found}");
        }
    }
}

#[test]
fn common_mistakes_are_told_from_their_healthy_twins() {
    check(include_str!("tests/mistakes.yaml"));
}

#[test]
fn other_broken_objects_get_their_cause() {
    check(include_str!("tests/objects.yaml"));
}

#[test]
fn a_built_in_part_that_is_off_is_not_blamed() {
    check(include_str!("tests/built_in.yaml"));
}

#[test]
fn connections_that_lead_nowhere_get_their_cause() {
    check(include_str!("tests/connections.yaml"));
}

#[test]
fn a_question_about_a_workload_covers_the_service_that_it_refuses() {
    let healthy = parse(include_str!("tests/cluster.yaml"));
    let cases = parse(include_str!("tests/connections.yaml"));
    for (case, is_covered) in [("only on localhost", true), ("the warning has stopped", false)] {
        let cluster = Cluster::new(&healthy, &cases[case]);
        let context = Context {
            source: &cluster,
            now: ago(0),
        };
        let workload = context.find(&kind::DEPLOYMENT.named("shop", "web")).unwrap();
        let related = crate::related(&context, &workload, true);
        assert_eq!(related.contains(&kind::SERVICE.named("shop", "web")), is_covered);
    }
}

#[test]
fn a_question_about_a_cordoned_node_covers_the_budget_that_blocks_its_drain() {
    let healthy = parse(include_str!("tests/cluster.yaml"));
    for (is_cordoned, allowed, host, is_covered) in [
        (true, 0, "a", true),
        (false, 0, "a", false),
        (true, 1, "a", false),
        (true, 0, "b", false),
    ] {
        let case = json!({
            "Node a": {"spec": {"unschedulable": is_cordoned}},
            "Pod web-1": {"spec": {"nodeName": host}},
            "PodDisruptionBudget web": {"status": {"disruptionsAllowed": allowed}},
        });
        let cluster = Cluster::new(&healthy, &case);
        let context = Context {
            source: &cluster,
            now: ago(0),
        };
        let node = context.find(&kind::NODE.named("", "a")).unwrap();
        let related = crate::related(&context, &node, true);
        let budget = kind::DISRUPTION_BUDGET.named("shop", "web");
        assert_eq!(related.contains(&budget), is_covered, "{case}");
    }
}

#[test]
fn the_store_is_judged_by_what_was_tried() {
    for (commits, error, expected) in [
        (Some(true), None, None),
        (None, None, Some("It is unknown")),
        (Some(false), Some("b: refused"), Some("needs 2 of 3")),
        (
            Some(true),
            Some("b: the disk of /data is stalled"),
            Some("one more failure stops it. A member's disk"),
        ),
    ] {
        let store = plane::Store {
            commits,
            voters: 3,
            errors: error.map(str::to_owned).into_iter().collect(),
            ..plane::Store::default()
        };
        let found = plane::store(&store).map(|finding| finding.problem);
        assert_eq!(found.is_some(), expected.is_some());
        assert!(
            found
                .zip(expected)
                .is_none_or(|(found, text)| found.cause.contains(text) && found.evidence == store.errors),
            "{store:?}"
        );
    }
}

#[test]
fn a_full_member_is_named_whether_or_not_it_keeps_up() {
    let outgrown = "b: its disk has no space or no inodes left, and the other members go on without it";
    for error in [None, Some("b: doesn't catch up"), Some(outgrown)] {
        let store = plane::Store {
            commits: Some(true),
            voters: 3,
            errors: error.map(str::to_owned).into_iter().collect(),
            full: vec!["b".to_owned()],
            ..plane::Store::default()
        };
        let problem = plane::store(&store).unwrap().problem;
        assert!(problem.cause.contains("is full") && problem.remedy.starts_with("Free space"));
        assert_eq!(
            problem.evidence.last().unwrap(),
            "b: has room for less than 1 MiB"
        );
    }
}

#[test]
fn only_a_store_with_several_members_can_be_reset() {
    for (voters, is_reset) in [(1, false), (2, true), (3, true)] {
        let store = plane::Store {
            commits: Some(false),
            voters,
            ..plane::Store::default()
        };
        let problem = plane::store(&store).unwrap().problem;
        assert!(problem.remedy.starts_with("Start "));
        assert_eq!(problem.commands.concat().contains("reset-quorum"), is_reset);
    }
}

#[test]
fn a_server_without_a_quorum_does_not_speak_for_the_others() {
    for (voters, is_cautioned) in [(1, false), (3, true), (5, true)] {
        let store = plane::Store {
            commits: Some(false),
            voters,
            ..plane::Store::default()
        };
        let problem = plane::store(&store).unwrap().problem;
        assert!(problem.cause.contains("can be reached from here"));
        for caution in [
            "may be working",
            "Run `trireme status` on them first",
            "only the others had.",
        ] {
            assert_eq!(problem.remedy.contains(caution), is_cautioned, "{caution}");
        }
    }
}

#[test]
fn a_gap_is_never_healthy_and_a_flood_is_counted() {
    assert_eq!(Findings::default().report(Vec::new()).verdict, Verdict::Healthy);
    assert_eq!(
        Findings::default().report(vec![Gap::default()]).verdict,
        Verdict::Unknown
    );
    let mut findings = Findings::default();
    for number in 0..1500 {
        let mut finding = crate::Finding::failing("crash", "", "");
        finding.problem.about = Some(kind::POD.named("loud", &number.to_string()));
        findings.add(finding);
    }
    findings.add(plane::certificate("ca", "a", -1).unwrap());
    let report = findings.report(Vec::new());
    assert_eq!(
        (
            report.problems[0].rule.as_str(),
            report.problems.len(),
            report.omitted
        ),
        ("certificate", 200, 1301)
    );
}
