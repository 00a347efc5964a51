//! Roll-outs go on while the servers of a real control plane fail.
//!
//! The run judges the cluster by its own oracles. This test adds what they can't know of an arbitrary
//! application: how many pods a roll-out must keep. It also looks for servers that have crashed, because their
//! supervisor starts them again before the run would notice.

use super::{chaos, report};
use crate::world::{World, succeed};

/// `minReadySeconds` makes a roll-out last into the fault that overlaps it.
const WORKLOADS: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  minReadySeconds: 2
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: 'trireme/hello:1'}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  minReadySeconds: 2
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: db, image: 'trireme/hello:1'}]}
";

const SCENARIO: &str = "
rest: 1s
faults:
- {fault: rollout, target: 'pod:app=web', for: 3s}
- {fault: kill, target: 'leader:controllers', overlap: 1s, for: 3s}
- {fault: rollout, target: 'pod:app=db', for: 3s}
- {fault: pause, target: 'leader:scheduler', overlap: 1s, for: 4s}
- {fault: rollout, target: 'pod:app=web', for: 3s}
- {fault: cut, target: leader, overlap: 1s, for: 4s}
- {fault: restart, target: leader, for: 1s}
";

#[test]
fn rollouts_keep_their_pods_while_servers_fail() {
    rollouts_under_faults("rolling", "ha-stacked");
}

mod long {
    #[test]
    fn rollouts_keep_their_pods_while_servers_and_their_external_store_fail() {
        super::rollouts_under_faults("rolling-x", "ha-external");
    }
}

fn rollouts_under_faults(name: &str, topology: &str) {
    // All pods run on the one worker, which no fault hits. So only a roll-out can take a pod away.
    let world = World::topology(name, topology, &["--nodes", "1"]);
    world.apply(WORKLOADS, &[]);
    for workload in ["deployment/web", "statefulset/db"] {
        world.kubectl(&["rollout", "status", workload, "--timeout=180s"]);
    }
    let command = world.trireme_command(&[]);
    let trireme = command.get_program().display();
    let keeps_two_pods = format!(
        "pods=$({trireme} kubectl --request-timeout=3s get pods -l app=web) || exit 75; \
        test $(echo \"$pods\" | grep -c '1/1 *Running') -ge 2 || {{ echo $pods >&2; exit 1; }}"
    );
    let crashes_before = crashes(&world);

    let said = succeed(chaos(&world, SCENARIO, &["--invariant", &keeps_two_pods]));
    let report = report(&world);
    assert_eq!(report["verdict"], "passed", "{said}");
    assert_eq!(report["faults"].as_array().map(Vec::len), Some(7), "{said}");
    assert_eq!(crashes(&world), crashes_before);
}

/// The supervisors' lines about processes that were neither killed by a fault nor stopped in good order.
fn crashes(world: &World) -> Vec<String> {
    world
        .trireme(&["logs", "--tail", "100000"])
        .lines()
        .filter(|line| line.ends_with("starting it again"))
        .filter(|line| !line.contains("SIGKILL") && !line.contains("exit status: 0"))
        .map(str::to_owned)
        .collect()
}
