//! Short runs of real processes. They need root, iproute2, nftables and util-linux.
//! Control planes also need kubectl and the `trireme` binary beside the runner.

#![allow(clippy::unwrap_used)]

use std::process::Command;

fn run(arguments: &str) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos-processes"))
        .args(arguments.split(' '))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    eprintln!("{text}\n{}", String::from_utf8_lossy(&output.stderr));
    (output.status.success(), text)
}

#[test]
fn three_members_keep_their_promises() {
    let (kept, text) = run("--seed 1 --members 3 --seconds 15");
    assert!(kept && text.contains("KEPT"), "{text}");
}

/// Without faults, there must be no failover times.
#[test]
fn a_single_member_without_faults_is_always_available() {
    let (kept, text) = run("--members 1 --seconds 3 --faults none");
    assert!(kept && !text.contains("of the leader"), "{text}");
}

#[test]
fn three_stacked_control_planes_keep_their_promises() {
    let (kept, text) = run(concat!(
        "--topology ha-stacked-3 --seed 1 --seconds 8 --fault-pace-ms 2000 --faults kill,restart,pause,cut",
        " --nodes 1 --workload deployments=1,stateful-sets=0,counters=2"
    ));
    assert!(kept && text.contains("KEPT"), "{text}");
}

/// Without faults, `kubectl` behind the balancer never reports an error.
/// So the errors of other runs are caused by faults.
#[test]
fn an_external_store_without_faults_is_always_available() {
    let (kept, text) = run(concat!(
        "--topology single-external --seed 1 --seconds 6 --faults none",
        " --nodes 1 --workload deployments=1,stateful-sets=0,counters=1"
    ));
    assert!(
        kept && text.contains("errors 0") && !text.contains(" times: first write"),
        "{text}"
    );
}
