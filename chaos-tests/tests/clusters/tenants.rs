//! The known bug of each tenant breaks that tenant's invariant.
//! The worlds in `whole_plane` run the tenants with faults.

use super::whole_plane::{NO_USERS, detected};

/// Runs one round of one tenant in the smallest cluster that shows the bug.
fn finds(tenant: &str, bug: &str, invariant: &str) {
    let topology = if tenant == "daemon-sets" {
        "single"
    } else {
        "all-in-one"
    };
    let world = format!("--topology {topology} --faults none --trouble-ms 0 {NO_USERS}");
    detected(&format!("{world} --tenants {tenant} --sabotage {bug}"), invariant);
}

#[test]
fn a_job_with_too_many_pods_is_detected() {
    finds(
        "jobs",
        "parallelism-ignored",
        "a Job stays within its parallelism",
    );
}

#[test]
fn a_cron_job_with_concurrent_runs_is_detected() {
    finds(
        "cron-jobs",
        "cron-runs-overlap",
        "the runs of a CronJob don't overlap",
    );
}

#[test]
fn a_daemon_set_that_replaces_all_pods_at_once_is_detected() {
    finds(
        "daemon-sets",
        "daemons-replaced-at-once",
        "a DaemonSet's update stays within maxUnavailable",
    );
}

#[test]
fn a_ready_endpoint_of_a_terminating_pod_is_detected() {
    finds(
        "services",
        "endpoints-always-ready",
        "only ready pods are ready endpoints",
    );
}

#[test]
fn a_claim_that_goes_while_in_use_is_detected() {
    finds(
        "volumes",
        "claim-unprotected",
        "a claim stays while a pod uses it",
    );
}

#[test]
fn a_definition_that_leaves_its_objects_is_detected() {
    finds(
        "definitions",
        "definition-leaves-objects",
        "a definition goes after its objects",
    );
}

#[test]
fn a_dropped_patch_of_a_webhook_is_detected() {
    finds(
        "webhooks",
        "webhook-patch-dropped",
        "an object is stored with its webhook's patch",
    );
}

#[test]
fn an_eviction_beyond_the_budget_is_detected() {
    finds(
        "drains",
        "eviction-ignores-budget",
        "evictions stay within their budget",
    );
}

#[test]
fn a_namespace_that_leaves_its_contents_is_detected() {
    finds(
        "namespaces",
        "namespace-leaves-objects",
        "a deleted namespace leaves nothing behind",
    );
}
