//! Faults that every cluster has, in one with upstream's timings.

use super::{application, chaos, report, reports};
use crate::world::{World, text};
use std::collections::BTreeSet;

const SCENARIO: &str = "
rest: 0s
faults:
- {fault: drain, target: 'node-of:pod:app=web', for: 5s}
- {fault: rollout, target: 'pod:app=web', for: 1s}
- {fault: cpu, target: 'pod:app=web', for: 3s}
- {fault: memory, target: 'pods:app=web', overlap: 0s, for: 3s}
- {fault: run, command: 'touch ran', overlap: 0s, for: 3s}
";

#[test]
fn orderly_faults_lose_nothing_but_an_invariant_must_tell_at_the_end() {
    let world = World::with("everyday", &["-n", "3", "--upstream-timings"]);
    let limited = "        resources: {limits: {memory: 32Mi, cpu: 200m}}\n        readinessProbe";
    let manifest = application().replace("        readinessProbe", limited);
    world.apply(&manifest.replace("NodePort", "ClusterIP"), &[]);
    world.kubectl(&["rollout", "status", "deployment/web", "--timeout=180s"]);
    let pods = || {
        let names = world.kubectl(&["get", "pods", "-o", "name"]);
        names.lines().map(str::to_owned).collect::<BTreeSet<_>>()
    };
    let before = pods();
    let flags = [
        ["--probe", "http://web.default.svc/"],
        ["--probe", "tcp://web.default.svc:80"],
        ["--invariant", "test ! -e ran || exit 75"],
        ["--max-recovery", "45s"],
    ];
    let mut run = chaos(&world, SCENARIO, flags.as_flattened());
    let output = run.current_dir(world.kubeconfig().with_file_name("")).output();
    let output = output.expect("trireme");
    let said = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");

    let report = report(&world);
    let promises = report["promises"].as_array().expect("promises").iter();
    let unkept = promises.filter(|promise| promise["outcome"] != "kept");
    assert_eq!(
        unkept.map(|promise| &promise["name"]).collect::<Vec<_>>(),
        ["invariant `test ! -e ran || exit 75` never fails"],
        "{said}"
    );
    assert!(said.contains("0 of 2 such faults lost attempts"), "{said}");
    assert_eq!(report["timings"]["name"], "upstream", "{said}");
    assert!(pods().is_disjoint(&before), "{said}");
    assert!(!world.kubectl(&["get", "nodes"]).contains("SchedulingDisabled"));
    let logs = std::fs::read_dir(reports(&world).join("pod-logs")).expect("logs");
    let mut logs = logs.map(|file| std::fs::read_to_string(file.expect("a file").path()).expect("text"));
    assert!(logs.any(|log| log.contains("hello: stopping")), "{said}");
}
