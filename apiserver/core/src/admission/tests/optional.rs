//! The choice of plugins, and those that are off by default.

use super::{CREATE_POD, Case, Cluster, pod, run_with};
use crate::admission::{Objects, Operation, Plugin, PluginError, Plugins};
use crate::authorization::Attributes;
use jsontree::{Value, json};
use std::sync::Arc;

/// Runs the default plugins and `plugin`, and returns the message of a rejection.
fn with(plugin: Plugin, case: &Case<'_>, object: &mut Value, cluster: &dyn Objects) -> Result<(), String> {
    let plugins = Plugins::new(&[plugin], &[]).expect("implemented");
    let outcome = run_with(plugins, case, object, cluster);
    outcome.map(drop).map_err(|error| error.to_string())
}

fn update<'a>(resource: &'a str, old: &'a Value) -> Case<'a> {
    Case {
        operation: Operation::Update,
        resource,
        old: Some(old),
        ..CREATE_POD
    }
}

#[test]
fn choices_that_cannot_be_honoured_are_refused_by_name() {
    use Plugin::{EventRateLimit, Priority, ResourceQuota};
    assert_eq!("Priority".parse(), Ok(Priority));
    assert_eq!(
        "priority".parse::<Plugin>(),
        Err(PluginError::Unknown("priority".to_owned()))
    );
    assert_eq!(
        Plugins::new(&[EventRateLimit], &[]),
        Err(PluginError::Missing(EventRateLimit))
    );
    assert_eq!(
        Plugins::new(&[], &[ResourceQuota]),
        Err(PluginError::Always(ResourceQuota))
    );
    assert_eq!(
        Plugins::new(&[Priority], &[Priority]),
        Err(PluginError::Both(Priority))
    );
    assert_eq!(
        Plugins::new(&[ResourceQuota], &[EventRateLimit]),
        Ok(Plugins::default())
    );
}

#[test]
fn without_its_plugin_a_pod_needs_no_service_account() {
    let cluster = Cluster::default().with("namespaces", json!({"metadata": {"name": "ns"}}));
    assert!(run_with(Plugins::default(), &CREATE_POD, &mut pod(), &cluster).is_err());
    let plugins = Plugins::new(&[], &[Plugin::ServiceAccount]).expect("optional");
    run_with(plugins, &CREATE_POD, &mut pod(), &cluster).expect("admitted");
}

#[test]
fn images_are_always_pulled_unless_an_update_keeps_them() {
    let cluster = Cluster::usual();
    let old = pod();
    let policy = |case: &Case<'_>, image: &str| {
        let mut object = pod();
        object["spec"]["containers"][0]["image"] = image.into();
        with(Plugin::AlwaysPullImages, case, &mut object, &cluster).expect("admitted");
        object["spec"]["containers"][0]["imagePullPolicy"].clone()
    };
    assert_eq!(policy(&CREATE_POD, "i"), "Always");
    assert_eq!(policy(&update("pods", &old), "i"), Value::Null);
    assert_eq!(policy(&update("pods", &old), "other"), "Always");
}

#[test]
fn a_service_keeps_its_external_ips_but_gets_no_new_ones() {
    let service = |ips: &[&str]| json!({"spec": {"externalIPs": ips}});
    let old = service(&["10.0.0.1", "10.0.0.2"]);
    let change = |ips| {
        with(
            Plugin::DenyServiceExternalIPs,
            &update("services", &old),
            &mut service(ips),
            &Cluster::usual(),
        )
    };
    assert_eq!(change(&["10.0.0.2"]), Ok(()));
    let why = change(&["10.0.0.3"]).expect_err("denied");
    assert!(
        why.ends_with("Use of external IPs is denied by admission control"),
        "{why}"
    );
}

#[test]
fn a_pod_tolerates_the_taints_of_its_extended_resources_once() {
    let mut object = pod();
    object["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1", "example.com/gpu": "1"}});
    for _ in 0..2 {
        with(
            Plugin::ExtendedResourceToleration,
            &CREATE_POD,
            &mut object,
            &Cluster::usual(),
        )
        .expect("admitted");
    }
    let added = &object["spec"]["tolerations"].as_array().expect("a list")[2..];
    assert_eq!(
        added,
        [json!({"key": "example.com/gpu", "operator": "Exists", "effect": "NoSchedule"})]
    );
}

#[test]
fn a_namespace_selects_the_nodes_of_its_pods() {
    let annotations = json!({"scheduler.alpha.kubernetes.io/node-selector": "team=a, disk=ssd"});
    let cluster = Cluster::usual().with(
        "namespaces",
        json!({"metadata": {"name": "ns", "annotations": annotations}}),
    );
    let mut object = pod();
    object["spec"]["nodeSelector"] = json!({"os": "linux"});
    with(Plugin::PodNodeSelector, &CREATE_POD, &mut object, &cluster).expect("admitted");
    assert_eq!(
        object["spec"]["nodeSelector"],
        json!({"os": "linux", "team": "a", "disk": "ssd"})
    );
    object["spec"]["nodeSelector"] = json!({"team": "b"});
    let why = with(Plugin::PodNodeSelector, &CREATE_POD, &mut object, &cluster).expect_err("denied");
    assert!(why.contains("conflicts with its namespace"), "{why}");
}

#[test]
fn a_required_anti_affinity_may_span_only_a_node() {
    let admit = |key: &str| {
        let mut object = pod();
        let terms = json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": key}]});
        object["spec"]["affinity"] = json!({"podAntiAffinity": terms});
        with(
            Plugin::LimitPodHardAntiAffinityTopology,
            &CREATE_POD,
            &mut object,
            &Cluster::usual(),
        )
    };
    assert_eq!(admit("kubernetes.io/hostname"), Ok(()));
    assert!(admit("topology.kubernetes.io/zone").is_err());
}

/// An empty cluster whose user has these permissions, each as `verb resource[/subresource] name`.
struct Permissions(&'static [&'static str]);

impl Objects for Permissions {
    fn get(&self, _: &str, _: &str, _: &str, _: &str) -> Option<Arc<Value>> {
        None
    }

    fn list(&self, _: &str, _: &str, _: &str) -> Vec<Arc<Value>> {
        Vec::new()
    }

    fn authorized(&self, asked: &Attributes<'_>) -> bool {
        let asked = format!("{} {} {}", asked.verb, asked.full_resource(), asked.name);
        self.0.contains(&asked.as_str())
    }
}

#[test]
fn owner_references_need_the_permissions_for_what_they_cause() {
    let old = json!({"metadata": {"name": "p"}});
    let admit = |blocks: bool, permissions| {
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": "u", "blockOwnerDeletion": blocks});
        let mut object = json!({"metadata": {"name": "p", "ownerReferences": [owner]}});
        let plugin = Plugin::OwnerReferencesPermissionEnforcement;
        with(
            plugin,
            &update("configmaps", &old),
            &mut object,
            &Permissions(permissions),
        )
    };
    assert!(admit(false, &[]).expect_err("denied").contains("can't delete"));
    assert_eq!(admit(false, &["delete configmaps p"]), Ok(()));
    assert!(
        admit(true, &["delete configmaps p"])
            .expect_err("denied")
            .contains("finalizers")
    );
    assert_eq!(
        admit(true, &["delete configmaps p", "update deployments/finalizers d"]),
        Ok(())
    );
}
