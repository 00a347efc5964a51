//! Scenarios that don't harm each other run at the same time on one cluster, each in a namespace of its name.
//!
//! To run one alone, set `TRIREME_SCENARIO` to its name.

use crate::daily_work::client_libraries;
use crate::images::{BUSYBOX, Image};
use crate::registry::addon;
use crate::world::World;
use crate::{certificates, devices, operator, undo, workloads};
use std::thread;

type Scenario = (&'static str, fn(&World));

const SCENARIOS: [Scenario; 11] = [
    ("revocation", certificates::a_user_of_a_local_cluster_is_revoked),
    ("cron", workloads::a_cron_job_runs),
    ("undo", undo::a_deleted_namespace_serves_again),
    ("undo-data", undo::a_database_keeps_its_files_through_each_mistake),
    ("autoscaling", workloads::replicas_follow_load),
    ("network", workloads::services_and_policies_take_effect),
    (
        "operator",
        operator::an_operator_with_webhooks_looks_after_a_custom_resource_from_its_pod,
    ),
    (
        "libraries",
        client_libraries::the_python_and_javascript_clients_stream_to_and_from_pods,
    ),
    (
        "device-driver",
        devices::one_device_serves_one_pod_after_the_other,
    ),
    ("device-plugin", devices::pods_share_the_devices_of_a_plugin),
    (
        "addon",
        addon::an_addon_says_why_it_fails_and_leaves_data_and_foreign_objects_alone,
    ),
];

#[test]
fn workloads_operators_devices_and_clients_share_a_cluster() {
    let mut scenarios = SCENARIOS.to_vec();
    if let Ok(only) = std::env::var("TRIREME_SCENARIO") {
        scenarios.retain(|(name, _)| *name == only);
        assert!(!scenarios.is_empty(), "there is no scenario {only}");
    }
    let _specification = devices::Specification::write();
    let world = &World::with("shared", &["--addons", "metrics-server"]);
    let archive = world.file("busybox.tar", "");
    Image::new().pack(BUSYBOX, &archive);
    world.trireme(&["image", "load", &archive.to_string_lossy()]);

    let failed: Vec<&str> = thread::scope(|scope| {
        let mut running = Vec::new();
        for (name, scenario) in scenarios {
            // The message of a panic has the thread's name.
            let thread = thread::Builder::new().name(name.to_owned());
            let thread = thread.spawn_scoped(scope, move || scenario(&world.in_new_namespace(name)));
            running.push((name, thread.expect("a thread")));
        }
        let running = running.into_iter();
        running
            .filter_map(|(name, thread)| thread.join().is_err().then_some(name))
            .collect()
    });
    assert!(failed.is_empty(), "these scenarios failed: {failed:?}");
}
