use super::{Admission, PriorityLevels};
use crate::authorization::Subject;
use crate::flow_control::{FlowRequest, FlowSchemas};
use apiserver_objects_core::request_info::RequestInfo;
use jsontree::{Value, json};

fn defaults(resource: &str) -> Vec<Value> {
    kubeschema::startup_objects().remove(resource).expect("defaults")
}

#[test]
fn the_default_schemas_tell_the_cluster_from_its_users() {
    let schemas = FlowSchemas::new(defaults("flowschemas"), &defaults("prioritylevelconfigurations"));
    let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/x";
    let pods = "/api/v1/namespaces/default/pods";
    for (user, group, method, path, schema, level) in [
        ("ann", "system:masters", "GET", pods, "exempt", "exempt"),
        ("ann", "people", "GET", "/readyz", "probes", "exempt"),
        (
            "system:kube-scheduler",
            "",
            "PUT",
            lease,
            "system-leader-election",
            "leader-election",
        ),
        (
            "system:node:n",
            "system:nodes",
            "PATCH",
            "/api/v1/nodes/n/status",
            "system-node-high",
            "node-high",
        ),
        (
            "system:node:n",
            "system:nodes",
            "GET",
            pods,
            "system-nodes",
            "system",
        ),
        (
            "system:kube-scheduler",
            "",
            "GET",
            pods,
            "kube-scheduler",
            "workload-high",
        ),
        (
            "system:serviceaccount:kube-system:x",
            "system:serviceaccounts",
            "GET",
            pods,
            "kube-system-service-accounts",
            "workload-high",
        ),
        (
            "system:serviceaccount:default:x",
            "system:serviceaccounts",
            "GET",
            pods,
            "service-accounts",
            "workload-low",
        ),
        ("ann", "people", "GET", pods, "global-default", "global-default"),
    ] {
        let groups = [group.to_owned(), "system:authenticated".to_owned()];
        let info = RequestInfo::read(method, path, "").expect("a request");
        let flow = schemas.classify(&FlowRequest {
            user: Subject {
                name: user,
                groups: &groups,
            },
            info: &info,
        });
        assert_eq!(
            (flow.schema.as_str(), flow.level.as_str()),
            (schema, level),
            "{user} {path}"
        );
    }
}

fn level(name: &str, shares: i64, lendable: i64, queuing: Option<Value>) -> Value {
    let response = match queuing {
        Some(queuing) => json!({"type": "Queue", "queuing": queuing}),
        None => json!({"type": "Reject"}),
    };
    json!({"metadata": {"name": name}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response}}})
}

#[test]
fn seats_are_shared_out_as_upstream_does() {
    let levels = PriorityLevels::new(600, &defaults("prioritylevelconfigurations"));
    let seats: Vec<(&str, usize)> = levels.stats().map(|(name, _, _, seats)| (name, seats)).collect();
    assert_eq!(
        seats,
        [
            ("catch-all", 13),
            ("exempt", 0),
            ("global-default", 49),
            ("leader-election", 25),
            ("node-high", 98),
            ("system", 74),
            ("workload-high", 98),
            ("workload-low", 245),
        ]
    );
}

#[test]
fn a_flood_waits_in_line_and_others_go_before_it() {
    let queuing = json!({"queues": 64, "handSize": 2, "queueLengthLimit": 3});
    let mut levels = PriorityLevels::new(1, &[level("a", 1, 0, Some(queuing))]);
    assert_eq!(levels.enter("a", 1, 0), Admission::Execute);
    // The flow's hand has two queues, each with room for three requests.
    let flood: Vec<Admission> = (1..=8).map(|ticket| levels.enter("a", 1, ticket)).collect();
    assert_eq!(
        flood
            .iter()
            .filter(|verdict| **verdict == Admission::Queued)
            .count(),
        6
    );
    assert_eq!(flood[6..], [Admission::Rejected; 2]);
    assert_eq!(levels.enter("a", 7_000_003, 100), Admission::Queued);
    let mut order = Vec::new();
    while let [next] = levels.leave("a")[..] {
        order.push(next);
    }
    assert_eq!(order.len(), 7);
    let position = order.iter().position(|ticket| *ticket == 100).expect("served");
    assert!(position <= 2, "{order:?}");
    assert_eq!(levels.stats().next(), Some(("a", 0, 0, 1)));
}

#[test]
fn a_level_borrows_idle_seats_and_the_lender_is_still_served_at_once() {
    let one = json!({"queues": 1, "handSize": 1, "queueLengthLimit": 9});
    let configurations = [level("a", 1, 50, Some(one)), level("b", 1, 0, None)];
    let mut levels = PriorityLevels::new(4, &configurations);
    for ticket in 0..3 {
        assert_eq!(levels.enter("b", 0, ticket), Admission::Execute, "{ticket}");
    }
    assert_eq!(levels.enter("b", 0, 3), Admission::Rejected);
    assert_eq!(levels.enter("a", 0, 4), Admission::Execute);
    assert_eq!(levels.enter("a", 0, 5), Admission::Execute);
    assert_eq!(levels.enter("a", 0, 6), Admission::Queued);
    assert!(levels.cancel("a", 6));
    assert!(!levels.cancel("a", 6));
    // Running requests of a removed level continue.
    levels.configure(&configurations[1..]);
    assert_eq!(levels.enter("a", 0, 7), Admission::Rejected);
    assert!(levels.leave("a").is_empty());
}

#[test]
fn a_stored_level_with_extreme_numbers_works() {
    for number in [i32::MIN, -1, i32::MAX] {
        let queuing = json!({"queues": number, "handSize": number, "queueLengthLimit": number});
        let level = json!({"metadata": {"name": "l"}, "spec": {"type": "Limited", "limited": {
            "lendablePercent": number, "borrowingLimitPercent": number, "limitResponse": {"queuing": queuing}}}});
        let mut levels = PriorityLevels::new(1, &[level]);
        assert_eq!(levels.enter("l", 7, 1), Admission::Execute);
        assert_eq!(levels.enter("l", 7, 2), Admission::Queued);
        assert_eq!(levels.leave("l"), [2]);
    }
}

#[test]
fn a_schema_without_its_level_is_ignored() {
    let mut levels = defaults("prioritylevelconfigurations");
    levels.retain(|level| level["metadata"]["name"] != "global-default");
    let flow = FlowSchemas::new(defaults("flowschemas"), &levels).classify(&FlowRequest {
        user: Subject {
            name: "ann",
            groups: &["system:authenticated".to_owned()],
        },
        info: &RequestInfo::read("GET", "/api/v1/pods", "").expect("a request"),
    });
    assert_eq!(flow.level, "catch-all");
}
