//! Custom resources, webhooks that never respond and a quota under contention, in a whole control plane.

#![allow(clippy::unwrap_used)]

use std::process::Command;

const BOATS: &str = "deployments=0,stateful-sets=0,counters=0,appliers=0,boats=5";

/// The output of a world that must keep its promises (`kept`) or break one.
fn world(arguments: &str, kept: bool) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos-tests"))
        .args(arguments.split(' '))
        .args(["--environment", "lan", "--editors", "0"])
        .args(["--workload", BOATS, "--failures", env!("CARGO_TARGET_TMPDIR")])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.success(), kept, "{text}\n{errors}");
    text
}

#[test]
fn users_of_a_custom_resource_compete_through_three_api_servers() {
    world(
        "--seed 1 --topology ha-stacked-3 --faults none --trouble-ms 8000",
        true,
    );
}

#[test]
fn schemas_and_webhooks_are_enforced_during_faults() {
    world(
        "--seed 2 --topology ha-stacked-3 --faults crash=2,isolate=2,restart=1 --trouble-ms 8000 --fault-pace-ms 2000",
        true,
    );
}

#[test]
fn a_quota_that_is_never_charged_is_detected() {
    let text = world(
        "--seed 1 --topology single --faults none --trouble-ms 6000 --sabotage quota-not-charged",
        false,
    );
    assert!(
        text.contains("concurrent requests don't exceed a quota"),
        "{text}"
    );
}

#[test]
fn a_webhook_that_fails_open_is_detected() {
    let text = world(
        "--seed 1 --topology single --faults none --trouble-ms 6000 --sabotage webhook-fails-open",
        false,
    );
    assert!(
        text.contains("no object is created without its webhook's response"),
        "{text}"
    );
}
