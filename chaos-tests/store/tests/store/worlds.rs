//! Worlds that must keep their promises, one that must not, and one that must be the same twice.

#![allow(clippy::unwrap_used)]

use std::process::Command;

const STORE: &str = env!("CARGO_BIN_EXE_chaos-store");
const FOUNDING: &str = env!("CARGO_BIN_EXE_chaos-founding");

const FEW_CLIENTS: &str = "--workload etcd=1,kubernetes=0,leases=0,events=0,watchers=0,pace-ms=100,transfers=0,replacements=0,bulk-kib=0";

/// Runs a program of this crate, on a LAN unless the arguments name an environment.
/// Returns its exit code and its output.
fn run(program: &str, arguments: &str) -> (Option<i32>, String) {
    let lan = (!arguments.contains("--environment")).then_some("--environment=lan");
    let output = Command::new(program)
        .args(arguments.split(' ').chain(lan))
        .args(["--failures", env!("CARGO_TARGET_TMPDIR")])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    eprintln!("{text}\n{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code(), text)
}

/// Runs a world that must keep its promises. Returns the line that says so.
fn kept(arguments: &str) -> String {
    let (code, text) = run(STORE, arguments);
    assert_eq!(code, Some(0), "{arguments}");
    text.lines()
        .rfind(|line| line.starts_with("KEPT"))
        .unwrap()
        .to_owned()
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

/// Whether power cuts make one of some worlds with this bug end with this exit code and this violation.
fn is_found(bug: &str, code: i32, violation: &str) -> bool {
    (6..=30).any(|seed| {
        let arguments =
            format!("--seed {seed} --members 3 --trouble-ms 4000 --faults power-cut=2 --sabotage {bug}");
        let (ended, text) = run(STORE, &arguments);
        ended == Some(code)
            && text
                .lines()
                .any(|line| line.starts_with("VIOLATION") && line.contains(violation))
    })
}

/// The canary: a suite that misses lost writes is useless.
#[test]
fn a_store_that_acknowledges_before_the_sync_breaks_a_promise() {
    assert!(is_found("ack-before-sync", 1, "members agree on every revision"));
}

#[test]
fn a_member_notices_a_disk_that_ignores_syncs() {
    assert!(is_found("syncs-ignored", 3, ".raft is damaged at byte"));
}

/// Worlds like these found a leader that restarted within its lease, continued without an election, and
/// answered reads with a state from before writes that it had acknowledged.
#[test]
fn a_restarted_leader_returns_acknowledged_writes() {
    for seed in [2, 3] {
        kept(&format!(
            "--seed {seed} --members 3 --trouble-ms 6000 --faults power-cut=2,crash-leader=4"
        ));
    }
}

/// A leader that was replaced without noticing must not renew leases, because the new leader's
/// clock doesn't know about it.
#[test]
fn a_replaced_leader_renews_no_leases() {
    needs_the_fix(
        &format!("--seed 3 --faults strand=1 --trouble-ms 8000 {FEW_CLIENTS},leases=12"),
        "renewal-by-ex-leader",
        "a lease lives as long as its holder was promised",
    );
}

#[test]
fn a_watcher_that_lags_behind_gets_no_progress_notice() {
    needs_the_fix(
        &format!(
            "--seed 1 --faults none --trouble-ms 4000 {FEW_CLIENTS},kubernetes=1,watchers=30,pace-ms=20,compactions=0"
        ),
        "early-progress",
        "a progress notice comes after all events before it",
    );
}

/// A restarted member votes for nobody while the leader may still serve reads under the lease
/// that the member had promised.
#[test]
fn members_that_restart_within_a_lease_cause_no_stale_reads() {
    let faults = "--faults unlink=2,crash=4 --fault-pace-ms 300 --trouble-ms 15000";
    kept(&format!(
        "--seed 1 --members 3 --election-ms 1000 --lease-reads true {faults}"
    ));
}

/// Most members lose their disks, while others were restored, replaced or never lost anything.
#[test]
fn no_store_is_founded_while_members_with_data_exist() {
    for seed in 1..=6 {
        assert_eq!(run(FOUNDING, &format!("--seed {seed}")).0, Some(0));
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

/// The world keeps its promises, and breaks this one with the bug.
fn needs_the_fix(arguments: &str, bug: &str, promise: &str) {
    kept(arguments);
    let (code, text) = run(STORE, &format!("{arguments} --sabotage {bug}"));
    assert!(code != Some(0) && text.contains(promise), "{bug} wasn't found");
}

#[test]
fn distant_members_on_slow_disks_make_progress() {
    let environment = "--environment round-trip-ms=150,sync-ms=50,loss-permille=2";
    needs_the_fix(
        &format!(
            "--seed 1 {environment} --faults crash-leader=1 --fault-pace-ms 8000 --trouble-ms 16000 {FEW_CLIENTS}"
        ),
        "fixed-raft-deadlines",
        "liveness violation",
    );
}

#[test]
fn a_leader_that_reaches_one_follower_does_not_block_the_majority() {
    needs_the_fix(
        &format!("--seed 1 --members 5 --faults bridge=1 --trouble-ms 12000 {FEW_CLIENTS}"),
        "heartbeats-without-quorum",
        "a connected healthy majority makes progress",
    );
}

#[test]
fn a_member_catches_up_over_a_narrow_link() {
    let faults = "--faults strand=1 --trouble-ms 20000 --snapshot-entries 5000";
    needs_the_fix(
        &format!("--seed 1 --environment kbit=2000 {faults} {FEW_CLIENTS},bulk-kib=31"),
        "fixed-transfer-deadline",
        "every member serves writes",
    );
}

#[test]
fn a_member_does_not_start_without_its_log() {
    needs_the_fix(
        &format!("--seed 1 --faults lose-log=1 --trouble-ms 5000 {FEW_CLIENTS}"),
        "lost-log-ignored",
        "a member that has lost its log doesn't take part",
    );
}

#[test]
fn a_member_whose_disk_went_back_catches_up() {
    needs_the_fix(
        &format!("--seed 1 --faults revert=1 --trouble-ms 4000 {FEW_CLIENTS}"),
        "reverted-log-ignored",
        "a watch delivers or ends",
    );
}

#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    needs_the_fix(
        &format!("--seed 1 --faults hung-disk=1 --trouble-ms 11000 {FEW_CLIENTS}"),
        "stalled-leader-stays",
        "a watch delivers or ends",
    );
}

#[test]
fn a_leader_whose_large_packets_are_dropped_hands_over() {
    needs_the_fix(
        &format!("--seed 1 --faults black-hole=1 --trouble-ms 13000 {FEW_CLIENTS},bulk-kib=4"),
        "stalled-leader-stays",
        "a connected healthy majority makes progress",
    );
}

/// In this world, the leader has to reconnect across regions before it can try a large packet.
#[test]
fn a_reconnection_does_not_delay_the_detection_of_dropped_packets() {
    kept("--seed 9470024 --members 3 --environment regions=3,round-trip-ms=150,nearest-ms=30");
}

#[test]
fn a_leader_that_was_suspended_serves_no_stale_reads() {
    needs_the_fix(
        &format!("--seed 1 --faults suspend-leader=1 --fault-pace-ms 4000 --trouble-ms 15000 {FEW_CLIENTS}"),
        "reads-trust-the-clock",
        "safety violation",
    );
}

#[test]
fn leases_survive_a_loss_of_quorum() {
    needs_the_fix(
        &format!("--seed 1 --faults lose-quorum=1 --trouble-ms 11000 {FEW_CLIENTS}"),
        "expiry-without-quorum",
        "a lease doesn't age without a quorum",
    );
}

#[test]
fn an_election_does_not_give_a_lease_its_whole_time_again() {
    let faults = "--faults crash-leader=1 --fault-pace-ms 8000 --trouble-ms 18000";
    needs_the_fix(
        &format!("--seed 1 {faults} {FEW_CLIENTS},events=1"),
        "leases-start-again",
        "a lease that nobody renews ends on time",
    );
}

#[test]
fn a_member_catches_up_under_load_with_one_snapshot() {
    needs_the_fix(
        &format!("--seed 1 --faults slow-snapshot=1 --snapshot-entries 50 --trouble-ms 3000 {FEW_CLIENTS}"),
        "log-purged-during-snapshot",
        "with one snapshot",
    );
}

#[test]
fn leadership_stays_when_all_disks_are_slow_or_hang() {
    for fault in ["slow-disks", "hung-disks"] {
        kept(&format!(
            "--seed 1 --faults {fault}=1 --trouble-ms 3000 {FEW_CLIENTS}"
        ));
    }
}

#[test]
fn invalid_arguments_have_their_own_exit_code() {
    assert_eq!(run(STORE, "--faults sunshine=1").0, Some(4));
}
