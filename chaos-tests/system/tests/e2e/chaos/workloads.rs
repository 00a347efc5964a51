//! Faults of pods, disks and clocks, and what a failed run leaves behind.

use super::{chaos, report, reports};
use crate::world::{World, succeed, text};

const FAULTS: &str = "
rest: 0s
faults:
- {fault: power-cut, target: leader, for: 1s}
- {fault: clock, target: 'leader:controllers', shift: -5m, for: 3s}
- {fault: delay, target: 'pods:app=web', delay: 20ms, overlap: 0s, for: 4s}
- {fault: pause, target: 'pod:app=solo', overlap: 0s, for: 1s}
- {fault: dns, target: 'pod:app=web', overlap: 0s, for: 1s}
";

/// `hello` sends no DNS query by itself.
pub fn a_fault_without_an_effect_gives_no_verdict(world: &World) {
    let output = chaos(world, FAULTS, &["--probe", "http://web.default.svc/"])
        .output()
        .expect("trireme");
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(
        output.status.code() == Some(2) && said.contains("fault 5 had no effect"),
        "{said}"
    );
    let report = report(world);
    let faults = report["faults"].as_array().expect("faults").iter();
    assert_eq!(
        faults
            .map(|fault| fault["without_effect"].is_null())
            .collect::<Vec<_>>(),
        [true, true, true, true, false],
        "{said}"
    );
    assert!(
        said.contains("kept       the store and the API are linearizable"),
        "{said}"
    );
}

pub fn a_broken_invariant_is_shrunk_to_its_fault(world: &World) {
    let scenario = "{rest: 0s, faults: [{fault: pause, target: 'pod:app=web', for: 1s}, {fault: restart, target: 'pod:app=solo', for: 1s}]}";
    let name = world.file("pod", "");
    let pod = "trireme kubectl get pods -l app=solo -o name";
    let pod = pod.replacen(
        "trireme",
        &world.trireme_command(&[]).get_program().to_string_lossy(),
        1,
    );
    let remember = format!("{pod} > {}", name.display());
    std::fs::write(
        &name,
        world.kubectl(&["get", "pods", "-l", "app=solo", "-o", "name"]),
    )
    .expect("written");
    let same_pod = format!(
        "test \"$({pod})\" = \"$(cat {})\" || {{ echo another pod >&2; exit 1; }}",
        name.display()
    );
    let reset = format!("until [ \"$({pod} | wc -l)\" = 1 ]; do sleep 1; done; {remember}");
    let output = chaos(
        world,
        scenario,
        &["--invariant", &same_pod, "--shrink", "--reset", &reset],
    )
    .output()
    .expect("trireme");
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(
        output.status.code() == Some(1) && said.contains("another pod") && said.contains("is being deleted"),
        "{said}"
    );
    let shrunk = std::fs::read_to_string(reports(world).join("shrunk-scenario.yaml")).expect(&said);
    assert!(
        shrunk.matches("fault:").count() == 1 && shrunk.contains("fault: restart"),
        "{shrunk}"
    );
    succeed(chaos(world, &shrunk, &["--dry-run"]));
}
