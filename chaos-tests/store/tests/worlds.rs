//! Worlds that must keep their promises, one that must not, and one that must be the same twice.

#![allow(clippy::unwrap_used)]

use std::process::Command;

/// Runs a world in its own process. Returns whether it kept its promises, and the last line of its output.
fn world(arguments: &str) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos-store"))
        .args(arguments.split(' '))
        .args(["--failures", env!("CARGO_TARGET_TMPDIR")])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let ends = |line: &&str| line.starts_with("KEPT") || line.starts_with("BROKEN");
    let last = text.lines().rfind(ends).unwrap_or_default().to_owned();
    if !output.status.success() {
        eprintln!("{text}\n{}", String::from_utf8_lossy(&output.stderr));
    }
    (output.status.success(), last)
}

fn kept(arguments: &str) -> String {
    let (kept, last) = world(arguments);
    assert!(kept && last.starts_with("KEPT"), "{arguments}: {last}");
    eprintln!("{last}");
    last
}

#[test]
fn three_members_keep_their_promises() {
    for seed in 1..=4 {
        kept(&format!("--seed {seed} --members 3 --trouble-ms 6000"));
    }
}

#[test]
fn five_members_keep_their_promises() {
    kept("--seed 1 --members 5 --trouble-ms 6000");
}

#[test]
fn a_store_of_one_keeps_its_promises() {
    kept("--seed 1 --members 1 --trouble-ms 6000");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let arguments = "--seed 7 --members 3 --trouble-ms 6000";
    assert_eq!(kept(arguments), kept(arguments));
}

/// The canary: a store on disks that lie about syncs can't keep its promises. A suite that misses this is useless.
#[test]
fn a_store_on_disks_that_ignore_syncs_breaks_its_promises() {
    let arguments = "--members 3 --faults power-cut=2,crash=2,crash-leader=2 --sabotage syncs-ignored";
    let found = (1..=8).any(|seed| !world(&format!("--seed {seed} {arguments}")).0);
    assert!(found, "eight worlds on lying disks kept every promise");
}

/// Worlds like these found a leader that restarted within its lease, continued without an election, and answered
/// reads with a state from before writes that it had acknowledged.
#[test]
fn a_restarted_leader_returns_acknowledged_writes() {
    for seed in [2, 3] {
        kept(&format!(
            "--seed {seed} --members 3 --trouble-ms 6000 --faults power-cut=2,crash-leader=4"
        ));
    }
}

/// A leader that was replaced without noticing must not renew leases, because the new leader's clock doesn't know
/// about it.
#[test]
fn a_replaced_leader_renews_no_leases() {
    kept("--seed 5 --members 3 --trouble-ms 9000 --faults split=4,isolate-leader=2 --workload leases=3");
}

/// A restarted member votes for nobody while the leader may still serve reads under the lease that the member had
/// promised.
#[test]
fn members_that_restart_within_a_lease_cause_no_stale_reads() {
    let faults = "--faults unlink=2,crash=4 --fault-pace-ms 300 --trouble-ms 15000";
    kept(&format!("--seed 1 --members 3 --election-ms 1000 {faults}"));
}

/// Most members lose their disks, while others were restored, replaced or never lost anything.
#[test]
fn no_store_is_founded_while_members_with_data_exist() {
    for seed in 1..=6 {
        let output = Command::new(env!("CARGO_BIN_EXE_chaos-founding"))
            .args([
                "--seed",
                &seed.to_string(),
                "--failures",
                env!("CARGO_TARGET_TMPDIR"),
            ])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{text}");
    }
}

#[test]
fn replacing_members_under_load_loses_nothing() {
    for seed in [1, 2] {
        kept(&format!(
            "--seed {seed} --members 3 --trouble-ms 9000 --faults crash=1,roll=1 --workload replacements=1"
        ));
    }
}

#[test]
fn invalid_arguments_have_their_own_exit_code() {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos-store"))
        .args(["--faults", "sunshine=1"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(4));
}
