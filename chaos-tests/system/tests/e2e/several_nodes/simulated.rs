//! Twenty simulated nodes beside a real one.

use crate::world::World;

const LABEL: &str = "trireme.io/simulated";
const WORKLOADS: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 40
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {trireme.io/simulated: 'true'}
      tolerations: [{key: trireme.io/simulated, operator: Exists}]
      initContainers: [{name: prepare, image: example.invalid/prepare:1}]
      containers:
      - name: web
        image: example.invalid/web:1
        readinessProbe: {httpGet: {port: 443, scheme: HTTPS}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec:
  template:
    spec:
      nodeSelector: {trireme.io/simulated: 'true'}
      tolerations: [{key: trireme.io/simulated, operator: Exists}]
      restartPolicy: Never
      containers: [{name: once, image: example.invalid/once:1}]
";

#[test]
fn simulated_nodes_run_pods_are_killed_by_zone_and_shrink() {
    let world = World::with("sim", &["--simulated-nodes", "20"]);
    let status = world.trireme(&["status"]);
    for line in ["nodes: 1 of 1 ready", "simulated nodes in zone-3: 6 of 6 ready"] {
        assert!(status.contains(line), "{status}");
    }

    world.apply(WORKLOADS, &[]);
    world.kubectl(&["rollout", "status", "deployment/web", "--timeout=120s"]);
    world.kubectl(&["wait", "--for=condition=Complete", "job/once", "--timeout=120s"]);
    let addresses = world.kubectl(&[
        "get",
        "pods",
        "-l",
        "app=web",
        "-o",
        "jsonpath={.items[*].status.podIP}",
    ]);
    let distinct: std::collections::BTreeSet<_> = addresses.split_whitespace().collect();
    assert_eq!(distinct.len(), 40, "{addresses}");
    let refusal = world.kubectl_refused(&["logs", "deployment/web"]);
    assert!(
        refusal.contains("is simulated and runs no containers"),
        "{refusal}"
    );
    let path = format!("/api/v1/nodes/{}-sim-1-1/proxy/metrics", world.profile);
    let metrics = world.kubectl(&["get", "--raw", &path]);
    let bytes = metrics
        .split_whitespace()
        .last()
        .and_then(|word| word.parse::<u64>().ok());
    assert!(bytes > Some(0), "{metrics}");

    // An agent patches its labels when it starts, so this one shows whether growth has restarted it.
    let first = format!("node/{}-sim-1-1", world.profile);
    world.kubectl(&[
        "label",
        "--overwrite",
        &first,
        "node.kubernetes.io/exclude-from-external-load-balancers=not-restarted",
    ]);
    world.trireme(&["up", "--simulated-nodes", "23"]);
    let labels = world.kubectl(&["get", &first, "--show-labels"]);
    assert!(labels.contains("not-restarted"), "{labels}");
    world.kubectl(&[
        "delete",
        "deployment/web",
        "--cascade=foreground",
        "--timeout=120s",
    ]);

    world.trireme(&["fault", "kill", "sim-2"]);
    let unhealthy = world.trireme_command(&["status"]).output().expect("a status");
    assert_eq!(unhealthy.status.code(), Some(4));
    let own = world.kubectl(&["config", "current-context"]);
    world.kubectl(&["config", "set", "current-context", "another"]);
    let healed = world.trireme(&["fault", "heal"]);
    assert_eq!(world.kubectl(&["config", "current-context"]).trim(), "another");
    world.kubectl(&["config", "use-context", own.trim()]);
    assert!(
        healed.contains("is ready") && !healed.contains("creating"),
        "{healed}"
    );
    world.trireme(&["status"]);

    let place = format!(
        r#"--overrides={{"spec":{{"nodeName":"{}-sim-3-1"}}}}"#,
        world.profile
    );
    world.kubectl(&["run", "left", "--image=example.invalid/left:1", &place]);
    world.trireme(&["up", "--simulated-nodes", "2"]);
    let refusal = world.kubectl_refused(&["get", "pod", "left"]);
    assert!(refusal.contains("not found"), "{refusal}");
    let names = world.kubectl(&[
        "get",
        "nodes",
        "-l",
        LABEL,
        "-o",
        "jsonpath={.items[*].metadata.name}",
    ]);
    assert_eq!(names.trim(), format!("{0}-sim-1-1 {0}-sim-2-1", world.profile));
}
