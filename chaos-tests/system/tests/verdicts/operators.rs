//! An operator with one planted bug for each kind of API fault.

use crate::fleets::Fleets;

/// Finds the bug with its own kind of fault, and also without being told which kind that is.
fn is_found(bug: &str, kind: &str, difference: &str) {
    let fleets = Fleets::new(kind);
    let said = fleets.finds(bug, kind, &[]);
    assert!(said.contains(difference), "{said}");
    let (code, said, report) = fleets.test(bug, &["--seed", "1", "--for", "0s", "--shrink"]);
    assert!(
        code == Some(1) && report["failure"]["faults"].as_array().unwrap().len() <= 2,
        "{said}"
    );
}

#[test]
fn a_late_watch_shows_trust_in_a_cache() {
    is_found(
        "trusts-cache",
        "late-watch",
        "(2): expected absent, found present",
    );
}

#[test]
fn a_stale_watch_shows_a_missing_trigger() {
    is_found("misses-trigger", "stale-watch", "boats.fleet.example.com blue-1");
}

#[test]
fn an_ended_watch_shows_that_it_is_never_opened_again() {
    is_found("watches-once", "ended-watch", "boats.fleet.example.com blue-1");
}

#[test]
fn an_expired_watch_shows_the_need_for_an_event() {
    is_found(
        "needs-event",
        "expired-watch",
        "blue-1: expected absent, found present",
    );
}

#[test]
fn a_conflict_shows_that_it_is_ignored() {
    is_found("ignores-conflict", "conflict", "blue status.boats: expected");
}

#[test]
fn throttling_shows_that_the_operator_gives_up() {
    is_found("gives-up", "throttle", "it gets 429");
}

#[test]
fn a_lost_response_shows_a_repeated_creation() {
    is_found(
        "repeats-creation",
        "lost-response",
        "(2): expected absent, found present",
    );
}

#[test]
fn a_kill_shows_work_that_is_done_only_once() {
    is_found(
        "forgets-launch",
        "kill",
        "status.launched: expected true, found absent",
    );
}

#[test]
fn a_downtime_shows_the_need_for_an_event() {
    is_found(
        "needs-event",
        "downtime",
        "blue-1: expected absent, found present",
    );
}

#[test]
fn an_early_step_shows_a_lost_update() {
    is_found(
        "reverts-spec",
        "early-step",
        "blue spec.size: expected 2, found 1",
    );
}

#[test]
fn the_repaired_operator_survives_every_kind() {
    let (code, said, report) = Fleets::new("repaired").test("", &["--seed", "1", "--for", "3m"]);
    // Its lists are consistent, so its caches never go back in time.
    let survived = report["survived"].as_object().unwrap();
    assert!(
        code == Some(0)
            && survived.len() == 14
            && survived
                .iter()
                .all(|(kind, count)| (kind == "rewind") == (*count == 0)),
        "{said}"
    );
}
