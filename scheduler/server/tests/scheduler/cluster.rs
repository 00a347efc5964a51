//! The whole scheduler against API servers on loopback (see `test_api`).

use kubeclient::{ClientConfig, Credentials, client};
use scheduler_server::{Scheduler, SchedulerConfig};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use support::{Env, Random};
use test_api::{Api, Faults, Server};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const DEADLINE: Duration = Duration::from_secs(60);

fn env(seed: u64) -> Env {
    Env {
        random: Random::seeded(seed),
        ..Env::production()
    }
}

struct Running {
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

fn start(env: Env, address: &str) -> Running {
    let config = ClientConfig {
        servers: vec![address.to_owned()],
        ca_pem: None,
        credentials: Credentials::Anonymous,
        user_agent: "test".to_owned(),
    };
    let client = client(&env, &config).expect("a client");
    let cancel = CancellationToken::new();
    let scheduler = Scheduler::new(SchedulerConfig::new(client, "test"), env);
    let task = tokio::spawn(scheduler.run(cancel.clone()));
    Running { cancel, task }
}

fn node(name: &str, cpu: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {"allocatable": {"cpu": cpu, "memory": "64Gi", "pods": "110"}}})
}

fn pod(name: &str, cpu: &str, priority: i32) -> Value {
    json!({"metadata": {"name": name, "namespace": "default"},
        "spec": {"schedulerName": "default-scheduler", "priority": priority,
            "containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]},
        "status": {"phase": "Pending"}})
}

async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let waited = tokio::time::timeout(DEADLINE, async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    assert!(waited.await.is_ok(), "not in time: {what}");
}

fn bound(api: &Api) -> usize {
    api.list("pods")
        .iter()
        .filter(|pod| pod["spec"]["nodeName"].is_string())
        .count()
}

fn per_node(api: &Api) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for pod in api.list("pods") {
        if let Some(node) = pod["spec"]["nodeName"].as_str() {
            *counts.entry(node.to_owned()).or_insert(0) += 1;
        }
    }
    counts
}

fn has_event(api: &Api, reason: &str, pod: &str) -> bool {
    api.list("events")
        .iter()
        .any(|event| event["reason"] == reason && event["involvedObject"]["name"] == pod)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_are_bound_told_why_not_and_woken_when_room_appears() {
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    api.create("nodes", node("n1", "2"));
    for index in 0..3 {
        api.create("pods", pod(&format!("p{index}"), "1", 0));
    }
    let running = start(env, &server.address);
    until("two of three bound", || bound(&api) == 2).await;
    let waiting = || {
        api.list("pods").into_iter().find(|pod| {
            pod["spec"]["nodeName"].is_null() && pod["status"]["conditions"][0]["reason"] == "Unschedulable"
        })
    };
    until("the third is told why not", || waiting().is_some()).await;
    let third = waiting().expect("just seen");
    assert_eq!(
        third["status"]["conditions"][0]["message"],
        "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: \
         1 No preemption victims found for incoming pod."
    );
    let name = third["metadata"]["name"].as_str().expect("a name").to_owned();
    until("its event", || has_event(&api, "FailedScheduling", &name)).await;
    api.create("nodes", node("n2", "2"));
    until("the third bound to the new node", || bound(&api) == 3).await;
    until("its other event", || has_event(&api, "Scheduled", &name)).await;
    running.cancel.cancel();
    running.task.await.expect("no panic");
    let lease = api
        .get("leases", "kube-system", "kube-scheduler")
        .expect("the lease");
    assert_eq!(lease["spec"]["holderIdentity"], "", "released");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_survives_the_loss_of_a_leader_and_of_responses() {
    let first_env = env(1);
    let nodes = 10;
    let pods = 300;
    let api = Api::with_events(&first_env);
    api.add_invariant(|write| {
        let node = |pod: Option<&Value>| pod.map_or(Value::Null, |pod| pod["spec"]["nodeName"].clone());
        let old = node(write.old);
        let new = node(write.new);
        if old.is_null() || old == new {
            Ok(())
        } else {
            Err(format!("{} moves from {old} to {new}", write.key.name).into())
        }
    });
    // The first leader has a server of its own, which dies in the middle.
    let lossy = Faults {
        lost_responses: 20,
        ..Faults::NONE
    };
    let own = Server::start(&api, &first_env, lossy).await;
    let shared = Server::start(&api, &first_env, lossy).await;
    for index in 0..nodes {
        api.create("nodes", node(&format!("n{index}"), "30"));
    }
    let _first = start(first_env, &own.address);
    until("the first leads", || {
        api.get("leases", "kube-system", "kube-scheduler").is_some()
    })
    .await;
    let _second = start(env(2), &shared.address);
    for index in 0..pods / 2 {
        api.create("pods", pod(&format!("a{index}"), "1", 0));
    }
    until("some are bound", || bound(&api) >= 40).await;
    drop(own);
    for index in 0..pods / 2 {
        api.create("pods", pod(&format!("b{index}"), "1", 0));
    }
    until("all are bound", || bound(&api) == pods).await;
    assert_eq!(api.violation(), None);
    let counts = per_node(&api);
    assert!(
        counts.values().all(|&count| count <= 30),
        "over-committed: {counts:?}"
    );
    assert_eq!(counts.len(), nodes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_more_important_pod_takes_the_place_of_a_lesser_one() {
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    api.create("nodes", node("n1", "2"));
    api.create("pods", pod("lesser", "2", 1));
    let _running = start(env, &server.address);
    until("the lesser is bound", || bound(&api) == 1).await;
    api.create("pods", pod("greater", "2", 10));
    let leaves = || {
        let lesser = api.get("pods", "default", "lesser");
        lesser.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_string())
    };
    until("the lesser has to go", leaves).await;
    api.confirm("default", "lesser");
    until("the greater is bound instead", || {
        api.get("pods", "default", "lesser").is_none()
            && api
                .get("pods", "default", "greater")
                .is_some_and(|pod| pod["spec"]["nodeName"] == "n1")
    })
    .await;
    until("the lesser's event", || has_event(&api, "Preempted", "lesser")).await;
}

/// Urgent pods are looked at again whenever something changes, and must not choose further victims then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_urgent_pods_remove_no_more_than_they_need() {
    const URGENT: usize = 6;
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    for index in 0..10 {
        api.create("nodes", node(&format!("n{index}"), "2"));
        api.create("pods", pod(&format!("a{index}"), "1", 1));
        api.create("pods", pod(&format!("b{index}"), "1", 1));
    }
    let _running = start(env, &server.address);
    until("a full cluster", || bound(&api) == 20).await;
    for index in 0..URGENT {
        api.create("pods", pod(&format!("urgent{index}"), "2", 10));
    }
    let leaving = || -> Vec<String> {
        let pods = api.list("pods");
        let leaving = pods
            .iter()
            .filter(|pod| pod["metadata"]["deletionTimestamp"].is_string());
        leaving
            .filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned))
            .collect()
    };
    until("room for all", || leaving().len() >= 2 * URGENT).await;
    for index in 0..5 {
        api.create("nodes", node(&format!("small{index}"), "1"));
        api.create("pods", pod(&format!("c{index}"), "1", 0));
        until("a pod on a new node", || bound(&api) == 21 + index).await;
    }
    let victims = leaving();
    assert_eq!(victims.len(), 2 * URGENT, "{victims:?}");
    for victim in victims {
        api.confirm("default", &victim);
    }
    until("all urgent pods are bound", || bound(&api) == 25 - URGENT).await;
}

/// The text at `path` in a pod; empty if there is none.
fn field(api: &Api, pod: &str, path: &str) -> String {
    let pod = api.get("pods", "default", pod);
    let text = pod.as_ref().and_then(|pod| pod.pointer(path)?.as_str());
    text.unwrap_or_default().to_owned()
}

fn nominated(api: &Api, pod: &str) -> String {
    field(api, pod, "/status/nominatedNodeName")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preemptor_leaves_a_cordoned_node_and_its_deletion_frees_its_room() {
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    for name in ["n1", "n2"] {
        api.create("nodes", node(name, "2"));
        let mut lesser = pod(&format!("on-{name}"), "1", 1);
        lesser["spec"]["nodeName"] = json!(name);
        api.create("pods", lesser);
    }
    api.create("pods", pod("urgent", "2", 10));
    let _running = start(env, &server.address);
    until("a nomination", || !nominated(&api, "urgent").is_empty()).await;
    let first = nominated(&api, "urgent");
    let second = if first == "n1" { "n2" } else { "n1" };
    api.change("nodes", "", &first, json!({"spec": {"unschedulable": true}}));
    until("the other node is nominated", || {
        nominated(&api, "urgent") == second
    })
    .await;
    until("its victim is deleted", || {
        has_event(&api, "Preempted", &format!("on-{second}"))
    })
    .await;

    api.create("pods", pod("small", "1", 1));
    until("the room is kept", || {
        has_event(&api, "FailedScheduling", "small")
    })
    .await;
    api.delete("pods", "default", "urgent", None);
    until("the room is free", || {
        field(&api, "small", "/spec/nodeName") == second
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_waits_for_its_volume_survives_a_preemption_and_notices_a_deleted_node() {
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    api.create("nodes", node("n1", "1"));
    let class = json!({"metadata": {"name": "slow"}, "provisioner": "example.com/none",
        "volumeBindingMode": "WaitForFirstConsumer"});
    api.create("storageclasses", class);
    waiting_for_a_volume(&api, "w");
    let _running = start(env, &server.address);
    until("its node is announced", || nominated(&api, "w") == "n1").await;
    api.create("pods", pod("urgent", "1", 10));
    until("the urgent pod is bound", || bound(&api) == 1).await;
    until("the other waits for room", || {
        field(&api, "w", "/status/conditions/0/reason") == "Unschedulable" && nominated(&api, "w").is_empty()
    })
    .await;
    assert!(api.history().contains("SchedulerError"));

    api.delete_pod("default", "urgent", 0);
    until("it has its node again", || nominated(&api, "w") == "n1").await;
    api.delete("nodes", "", "n1", None);
    until("the binding ends", || {
        api.list("events")
            .iter()
            .any(|event| event["message"] == "node \"n1\" not found")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_is_bound_when_its_device_is_ready_and_a_failed_device_is_allocated_again() {
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    api.create("nodes", node("n1", "1"));
    api.create("deviceclasses", json!({"metadata": {"name": "gpu"}, "spec": {}}));
    let device =
        json!({"name": "a", "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]});
    let pool = json!({"name": "p", "generation": 1, "resourceSliceCount": 1});
    let spec = json!({"driver": "example.com", "nodeName": "n1", "pool": pool, "devices": [device]});
    api.create("resourceslices", json!({"metadata": {"name": "s"}, "spec": spec}));
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu"}}]);
    api.create(
        "resourceclaims",
        json!({"metadata": {"name": "c", "namespace": "default"}, "spec": {"devices": {"requests": requests}}}),
    );
    let mut user = pod("user", "1", 0);
    user["spec"]["resourceClaims"] = json!([{"name": "gpu", "resourceClaimName": "c"}]);
    api.create("pods", user);
    let _running = start(env, &server.address);
    for kind in ["Broken", "Attached"] {
        until("a new allocation", || {
            let claim = api.get("resourceclaims", "default", "c").expect("it stays");
            let status = &claim["status"];
            status["allocation"]["allocationTimestamp"].is_string() && status["devices"].is_null()
        })
        .await;
        assert_eq!(bound(&api), 0);
        let condition = json!({"type": kind, "status": "True", "reason": "Test", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let device = json!({"driver": "example.com", "pool": "p", "device": "a", "conditions": [condition]});
        api.change(
            "resourceclaims",
            "default",
            "c",
            json!({"status": {"devices": [device]}}),
        );
    }
    until("the pod is bound", || bound(&api) == 1).await;
}

/// A pod with a claim for which no volume is provisioned.
fn waiting_for_a_volume(api: &Api, name: &str) {
    let claim = json!({"metadata": {"name": name, "namespace": "default"},
        "spec": {"storageClassName": "slow", "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}}}});
    api.create("persistentvolumeclaims", claim);
    let mut pod = pod(name, "1m", 0);
    pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
    api.create("pods", pod);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_wait_for_volumes_do_not_delay_others() {
    const WAITING: usize = 150;
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    api.create("nodes", node("n1", "4"));
    api.create("nodes", node("n2", "4"));
    let class = json!({"metadata": {"name": "slow"}, "provisioner": "example.com/none",
        "volumeBindingMode": "WaitForFirstConsumer"});
    api.create("storageclasses", class);
    for index in 0..WAITING {
        waiting_for_a_volume(&api, &format!("w{index}"));
    }
    let _running = start(env, &server.address);
    let selected = |claim: &Value| {
        let node = &claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"];
        node.as_str().map(str::to_owned)
    };
    let asked = || {
        let claims = api.list("persistentvolumeclaims");
        claims.iter().filter(|claim| selected(claim).is_some()).count()
    };
    until("a volume is asked for each claim", || asked() == WAITING).await;
    api.create("pods", pod("plain", "1", 0));
    until("a pod without claims is bound", || bound(&api) == 1).await;

    // The provisioner gives up on the node of one claim, and makes the volume of another.
    let reset = json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": null}}});
    api.change("persistentvolumeclaims", "default", "w0", reset);
    until("the pod of the first is told", || {
        has_event(&api, "FailedScheduling", "w0")
    })
    .await;
    let claim = api
        .get("persistentvolumeclaims", "default", "w1")
        .expect("just made");
    let volume = json!({"metadata": {"name": "v1"}, "spec": {"storageClassName": "slow", "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"], "claimRef": {"namespace": "default", "name": "w1"}}, "status": {"phase": "Bound"}});
    api.create("persistentvolumes", volume);
    let bind = json!({"spec": {"volumeName": "v1"}, "status": {"phase": "Bound"}});
    api.change("persistentvolumeclaims", "default", "w1", bind);
    let place = || {
        api.get("pods", "default", "w1")
            .map(|pod| pod["spec"]["nodeName"].clone())
    };
    until("the pod of the second is bound", || {
        place().is_some_and(|node| node.is_string())
    })
    .await;
    assert_eq!(
        place().and_then(|node| node.as_str().map(str::to_owned)),
        selected(&claim)
    );

    let terms = json!([{"matchExpressions": [{"key": "zone", "operator": "Exists"}]}]);
    let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}});
    api.create(
        "persistentvolumes",
        json!({"metadata": {"name": "v2"}, "spec": spec}),
    );
    let bind = json!({"spec": {"volumeName": "v2"}, "status": {"phase": "Bound"}});
    api.change("persistentvolumeclaims", "default", "w2", bind);
    until("a volume in another zone fails the binding", || {
        has_event(&api, "FailedScheduling", "w2")
    })
    .await;
    assert_eq!(bound(&api), 2);
}

/// Panics inside the scheduling loop, when that logs a step for the pod that is named after the step.
struct Tripwire;

impl std::io::Write for Tripwire {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        // After a panic, the logger's buffer still holds the earlier lines.
        let text = String::from_utf8_lossy(line);
        for (step, message) in [
            ("observed", "change of a pod"),
            ("scheduling", "scheduling a pod"),
        ] {
            assert!(
                !text.ends_with(&format!("{message} pod=\"default/{step}\"\n")),
                "tripped"
            );
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_panic_on_one_pod_fails_only_that_pod() {
    tracing_subscriber::fmt()
        .with_env_filter("scheduler_server=trace")
        .with_ansi(false)
        .with_writer(|| Tripwire)
        .init();
    let env = env(1);
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    api.create("nodes", node("n1", "2"));
    for (name, priority) in [
        ("observed", 5),
        ("before", 4),
        ("scheduling", 3),
        ("after", 2),
        ("surplus", 1),
    ] {
        api.create("pods", pod(name, "1", priority));
    }
    let _running = start(env, &server.address);
    until("an event for the pod", || {
        has_event(&api, "FailedScheduling", "scheduling")
    })
    .await;
    until("the others are bound", || {
        bound(&api) == 2 && has_event(&api, "Scheduled", "after")
    })
    .await;
    until("the new view knows that the node is full", || {
        has_event(&api, "FailedScheduling", "surplus")
    })
    .await;
    assert!(support::panics::metrics().contains("{unit=\"scheduling cycle\"} 2\n"));
}
