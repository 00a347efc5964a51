//! Every topology keeps its invariants under faults, a seed always gives the same trace, and
//! injected bugs are found.

#![allow(clippy::unwrap_used)]

use rustix::process::{Pid, Signal, kill_process};
use std::process::{Command, Stdio};
use std::time::Duration;

pub const NO_USERS: &str = "--workload deployments=0,stateful-sets=0,counters=0,appliers=0,boats=0";

/// A world on a LAN and without editors, unless the arguments say otherwise.
fn command(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos-tests"));
    command.args(arguments.split(' '));
    command.args(["--failures", env!("CARGO_TARGET_TMPDIR")]);
    for (flag, usual) in [("--environment", "lan"), ("--editors", "0")] {
        if !arguments.contains(flag) && !arguments.contains("--recovery") {
            command.args([flag, usual]);
        }
    }
    command
}

/// Runs a world in its own process. Returns whether it kept its promises, and its output.
fn world(arguments: &str) -> (bool, String) {
    let output = command(arguments).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        eprintln!("{text}\n{}", String::from_utf8_lossy(&output.stderr));
    }
    (output.status.success(), text)
}

/// The last line of a world that must keep its promises.
fn kept(arguments: &str) -> String {
    let (kept, text) = world(arguments);
    let last = text.lines().last().unwrap_or_default().to_owned();
    assert!(kept && last.starts_with("KEPT"), "{arguments}: {last}");
    eprintln!("{last}");
    last
}

/// A world with a known bug must break this promise.
pub fn detected(arguments: &str, promise: &str) {
    let (kept, text) = world(arguments);
    assert!(!kept && text.contains(promise), "{text}");
}

#[test]
fn an_all_in_one_machine_keeps_its_promises_with_requests_through_shortcuts() {
    let (kept, text) = world("--seed 2 --topology all-in-one --trouble-ms 6000 --tenants jobs,cron-jobs");
    assert!(kept, "{text}");
    let line = text.lines().find(|line| line.starts_with("shortcuts: "));
    assert!(line.is_some_and(|line| !line.contains(" 0 ")), "{text}");
}

#[test]
fn a_single_control_plane_keeps_its_promises() {
    kept("--seed 3 --topology single --trouble-ms 6000 --tenants daemon-sets,volumes");
}

/// This seed found an agent that wrote a pod's status again and again without a pause while its API server
/// refused connections, until the node had no port left.
#[test]
fn agents_survive_an_api_server_that_refuses_connections() {
    kept(concat!(
        "--seed 2 --topology single-external --trouble-ms 15000 --fault-pace-ms 2000",
        " --faults power-cut=4,isolate=4,one-way=4,slow-network=4,lossy-network=1,full-disk=4",
        " --workload deployments=2,stateful-sets=0,counters=3"
    ));
}

#[test]
fn a_stacked_control_plane_of_three_keeps_its_promises() {
    kept("--seed 1 --topology ha-stacked-3 --trouble-ms 3000 --fault-pace-ms 1000 --tenants volumes");
}

#[test]
fn tenants_within_budgets_survive_faults() {
    kept(concat!(
        "--seed 1 --topology ha-stacked-3 --nodes 3 --trouble-ms 5000 --fault-pace-ms 1000 --budgets",
        " --tenants definitions,services,drains"
    ));
}

#[test]
fn a_stacked_control_plane_of_five_keeps_its_promises() {
    kept("--seed 2 --topology ha-stacked-5 --trouble-ms 3000 --fault-pace-ms 1000 --tenants webhooks");
}

/// In this world, a watch cache waits for a revision that the store member in its own process doesn't have.
#[test]
fn a_lagging_store_member_causes_no_busy_loop() {
    kept(concat!(
        "--seed 9490156 --topology ha-stacked-5 --nodes 2 --editors 2",
        " --environment regions=3,round-trip-ms=80,nearest-ms=16,sync-ms=1,kbit=50000,loss-permille=0"
    ));
}

#[test]
fn an_external_store_of_three_keeps_its_promises() {
    kept("--seed 7 --topology ha-external-3 --trouble-ms 3000 --fault-pace-ms 1000 --tenants namespaces");
}

#[test]
fn an_external_store_of_five_keeps_its_promises() {
    kept("--seed 7 --topology ha-external-5 --trouble-ms 2000 --fault-pace-ms 1000 --tenants jobs");
}

#[test]
fn a_control_plane_with_a_machine_for_each_process_keeps_its_promises() {
    kept("--seed 7 --topology apart --trouble-ms 2000 --fault-pace-ms 1000 --tenants jobs");
}

/// Runs a world whose process is stopped again and again, as on an overloaded machine. Returns its last line.
#[allow(
    clippy::disallowed_methods,
    reason = "the real time that passes is the subject of the test"
)]
fn interrupted(arguments: &str) -> String {
    let mut world = command(arguments).stdout(Stdio::piped()).spawn().unwrap();
    let id = Pid::from_child(&world);
    for _ in 0..8 {
        std::thread::sleep(Duration::from_millis(400));
        if world.try_wait().unwrap().is_some() {
            break;
        }
        kill_process(id, Signal::STOP).unwrap();
        // Longer than h2 remembers a stream that was reset.
        std::thread::sleep(Duration::from_millis(1_100));
        kill_process(id, Signal::CONT).unwrap();
    }
    let text = String::from_utf8(world.wait_with_output().unwrap().stdout).unwrap();
    text.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn the_same_seed_gives_the_same_trace_however_slow_the_machine_is() {
    let arguments = "--seed 7 --topology single-external --trouble-ms 4000 --fault-pace-ms 1000 --budgets --tenants webhooks";
    assert_eq!(kept(arguments), interrupted(arguments));
}

/// The canary: an API server that accepts stale updates loses some of them.
/// A suite that misses this is useless.
#[test]
fn an_api_server_that_accepts_stale_updates_is_detected() {
    detected(
        concat!(
            "--seed 1 --topology all-in-one --faults none --trouble-ms 5000",
            " --workload deployments=0,stateful-sets=0,counters=8 --sabotage stale-update-accepted"
        ),
        "no update is lost",
    );
}

/// Proves that the invariant looks for roll-outs where they are stored.
#[test]
fn a_roll_out_that_removes_too_many_pods_is_detected() {
    detected(
        concat!(
            "--seed 1 --topology single --faults none --trouble-ms 5000",
            " --workload deployments=3,stateful-sets=0,counters=0,appliers=0 --sabotage rollout-takes-all"
        ),
        "a roll-out keeps replicas - maxUnavailable pods available",
    );
}

#[test]
fn a_lease_that_is_taken_too_early_is_detected() {
    detected(
        concat!(
            "--seed 1 --topology apart --faults none --trouble-ms 1000",
            " --workload deployments=0,stateful-sets=0,counters=1,appliers=0 --sabotage lease-taken-early"
        ),
        "a lease is taken over only after it has expired",
    );
}

#[test]
fn only_fencing_stops_the_writes_of_a_deposed_leader() {
    let arguments = format!(
        "--seed 1 --topology all-in-one --faults none --trouble-ms 7000 --leaders deposed {NO_USERS}"
    );
    kept(&arguments);
    detected(
        &format!("{arguments} --sabotage unfenced-leader"),
        "only the holder of a lease writes",
    );
}

#[test]
fn pods_on_a_node_that_was_only_cut_off_do_not_run_twice() {
    kept(concat!(
        "--seed 14 --topology single --nodes 3 --faults exile=2 --trouble-ms 21000",
        " --workload deployments=1,stateful-sets=2,counters=0,appliers=0 --tenants applications"
    ));
}

/// This seed found that pods that a ReplicaSet was about to delete counted as available, so that one pod too
/// many was deleted.
#[test]
fn a_roll_out_ignores_pods_that_are_about_to_be_deleted() {
    kept("--seed 14057 --topology single --nodes 2 --trouble-ms 22000 --workload deployments=3");
}

#[test]
fn responses_agree_with_the_store_when_its_connections_are_reset() {
    let faults = "--faults resets=1 --victims store --fault-pace-ms 500 --trouble-ms 8000";
    let arguments = format!("--seed 1 --topology single-external --nodes 1 {faults} --editors 8 {NO_USERS}");
    kept(&arguments);
    detected(
        &format!("{arguments} --sabotage unknown-write-repeated"),
        "safety violation",
    );
}

#[test]
fn an_api_server_that_has_lost_the_store_ends_its_watches() {
    kept(&format!(
        "--seed 1 --topology ha-stacked-3 --nodes 1 --faults strand=1 --trouble-ms 23000 {NO_USERS}"
    ));
}

#[test]
fn running_nodes_follow_a_restore_that_shuts_out_the_old_servers() {
    kept("--seed 1 --topology ha-stacked-3 --environment lan --recovery restore");
}

#[test]
fn a_quorum_reset_reuses_no_revision() {
    let arguments = "--seed 1 --topology ha-stacked-3 --environment lan --recovery reset-quorum";
    kept(arguments);
    detected(
        &format!("{arguments} --sabotage revisions-reused"),
        "no revision is reused",
    );
}

/// The second seed chooses a topology without store machines.
#[test]
fn a_series_reports_a_seed_that_does_not_fit_its_arguments() {
    detected(
        &format!("--seeds 2..4 --victims store --faults none --trouble-ms 0 {NO_USERS}"),
        "2 worlds, 1 broken\n  seed 3: VIOLATION the world could not be started",
    );
}

#[test]
fn invalid_arguments_have_their_own_exit_code() {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos-tests"))
        .args(["--topology", "donut"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(4));
}

/// This seed fills the disk of the member that both API servers use.
#[test]
fn one_filled_disk_stops_no_writes_unless_its_member_speaks_for_all() {
    let faults = "--faults filled-disk=1 --trouble-ms 26000 --fault-pace-ms 1000";
    let world = format!("--seed 2 --topology apart --nodes 1 {faults} --budgets {NO_USERS}");
    kept(&world);
    detected(
        &format!("{world} --sabotage own-disk-limits-all"),
        "a connected healthy majority makes progress",
    );
}
