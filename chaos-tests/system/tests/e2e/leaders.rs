//! No stored object keeps the scheduler, the controllers or a node from working, and a leader
//! that doesn't work shows.

use crate::world::{World, text, wait};

const LAST_SECOND: &str = "9999-12-31T23:59:59Z";
const SECRET: &str = "for-nobodys-eyes";
/// Valid objects that the types of `k8s-openapi` refuse.
const UNUSUAL: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: late}
spec:
  selector: {matchLabels: {app: late}}
  template:
    metadata: {labels: {app: late}, creationTimestamp: '9999-12-31T23:59:59Z'}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, image: 'trireme/hello:1'}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: slip}
spec:
  replicas: 0
  selector: {matchLabels: {app: slip}}
  template:
    metadata: {labels: {app: slip}, creationTimestamp: '9999-12-31T23:59:59Z'}
    spec: {containers: [{name: c, image: 'trireme/hello:1'}]}
  volumeClaimTemplates:
    - apiVersion: apps/v1
      metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: late}
spec: {renewTime: '9999-12-31T23:59:59.000000Z'}
---
apiVersion: v1
kind: Service
metadata: {name: late}
spec: {selector: {app: late}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Secret
metadata: {name: late}
stringData: {key: for-nobodys-eyes}
";

#[test]
fn unusual_objects_stop_no_component_and_a_blocked_leader_is_reported() {
    let world = World::up("leaders", 1);
    unusual_objects_stop_no_component(&world);
    a_new_policy_is_enforced(&world);
    a_blocked_leader_is_reported(&world);
}

fn kubectl(world: &World, line: &str) -> String {
    world.kubectl(&line.split(' ').collect::<Vec<_>>())
}

fn unusual_objects_stop_no_component(world: &World) {
    world.apply(UNUSUAL, &[]);
    let condition = r#"{"status":{"conditions":[{"type":"A","status":"True","reason":"B"}]}}"#;
    kubectl(
        world,
        &format!("patch service late --subresource=status -p {condition}"),
    );
    kubectl(world, "rollout status deployment/late --timeout=120s");
    kubectl(world, "run late --image=trireme/hello:1");
    let condition = format!(r#"{{"type":"A","status":"True","lastProbeTime":"{LAST_SECOND}"}}"#);
    let status = format!(r#"{{"status":{{"conditions":[{condition}]}}}}"#);
    kubectl(world, &format!("patch pod late --subresource=status -p {status}"));
    let time =
        format!(r#"[{{"op":"replace","path":"/metadata/managedFields/0/time","value":"{LAST_SECOND}"}}]"#);
    kubectl(
        world,
        &format!("patch pod/late secret/late --type=json -p {time}"),
    );

    world.trireme(&["stop"]);
    world.trireme(&["start"]);
    kubectl(world, "create namespace b");
    kubectl(world, "-n b create deployment hw --image=trireme/hello:1");
    kubectl(world, "-n b rollout status deployment/hw --timeout=120s");
    kubectl(world, "wait --for=condition=Ready pod/late --timeout=120s");
    world.trireme(&["status"]);

    // What the components wrote has the user's value, and exists once.
    for query in [
        "replicasets -o jsonpath={.items[*].spec.template.metadata.creationTimestamp}",
        "controllerrevisions -o jsonpath={.items[*].data.spec.template.metadata.creationTimestamp}",
        "pod late -o jsonpath={.status.conditions[?(@.type=='A')].lastProbeTime}",
    ] {
        assert_eq!(kubectl(world, &format!("get {query}")), LAST_SECOND, "{query}");
    }
    let logs = world.trireme(&["logs", "--tail", "10000"]);
    assert!(
        !logs.contains(SECRET) && !logs.contains("failed to read an object"),
        "{logs}"
    );
}

/// For that, the node has to list all pods.
fn a_new_policy_is_enforced(world: &World) {
    let reaches = || {
        let line = "-n b exec deployment/hw -- /hello get http://late.default.svc.cluster.local";
        let output = world
            .kubectl_command(&line.split(' ').collect::<Vec<_>>())
            .output();
        output.expect("kubectl").status.success()
    };
    assert!(wait(reaches));
    let policy = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: deny}\nspec: {podSelector: {}}";
    world.apply(policy, &[]);
    assert!(wait(|| !reaches()));
}

/// The scheduler may hold its lease, but list nothing else.
fn a_blocked_leader_is_reported(world: &World) {
    let rules = r#"{"rules":[{"apiGroups":["coordination.k8s.io"],"resources":["leases"],"verbs":["*"]}]}"#;
    kubectl(
        world,
        &format!("patch clusterrole system:kube-scheduler -p {rules}"),
    );
    let may_list = ["auth", "can-i", "--list", "--as=system:kube-scheduler"];
    world.kubectl_until(&may_list, |rights| !rights.contains("statefulsets"));
    kubectl(world, "-n kube-system delete lease kube-scheduler --wait=false");

    let reason = "the list of pods is not complete";
    let checks = world.kubectl_until(&["get", "--raw", "/readyz?verbose"], |checks| {
        checks.contains(reason)
    });
    assert!(checks.contains("[-]scheduler failed"), "{checks}");
    assert!(
        world
            .kubectl_refused(&["get", "--raw", "/healthz/scheduler"])
            .contains(reason)
    );
    assert_eq!(kubectl(world, "get --raw /readyz"), "ok");
    let metrics = kubectl(world, "get --raw /metrics");
    assert!(metrics.contains("trireme_leader_working{component=\"scheduler\"} 0"));
    let status = world.trireme_command(&["status"]).output().expect("trireme");
    let report = text(&status.stdout);
    assert!(
        report.contains("Unhealthy") && report.contains(reason),
        "{report}"
    );
    assert_eq!(status.status.code(), Some(4));
    crate::why::says(world, "why", 4, &["scheduler", reason]);

    kubectl(
        world,
        "create clusterrolebinding repair --clusterrole=cluster-admin --user=system:kube-scheduler",
    );
    world.kubectl_until(&["get", "--raw", "/readyz/scheduler"], |check| check == "ok");
    world.trireme(&["status"]);
}
