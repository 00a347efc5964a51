//! The objects of the built-in parts go and return with the list of disabled parts. Those of others stay.

use super::scene::{Scene, require};
use serde_json::json;
use test_api::{Api, World, seeds};

const CONTROLLERS: &[&str] = &[
    "service-lb-controller",
    "dns-service-controller",
    "default-storage-class-controller",
];
const ALL: &str = "load-balancer,dns,default-storage-class";

/// Whether there are a load balancer's address, the DNS Service and the StorageClass.
fn present(api: &Api) -> [bool; 3] {
    let web = api.get("services", "default", "web").unwrap_or_default();
    [
        web["status"]["loadBalancer"]["ingress"][0].is_object(),
        api.get("services", "kube-system", "kube-dns").is_some(),
        api.get("storageclasses", "", "standard").is_some(),
    ]
}

fn story(seed: u64) {
    World::run(seed, &[], None, |world| async move {
        let api = &world.api;
        for name in ["default", "kube-system"] {
            api.create("namespaces", json!({"metadata": {"name": name}}));
        }
        let status = json!({"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
            "conditions": [{"type": "Ready", "status": "True"}]});
        let metadata = json!({"name": "n1", "annotations": {"trireme.io/host-ports": ""}});
        api.create("nodes", json!({"metadata": metadata, "status": status}));
        let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
        api.create(
            "services",
            json!({"metadata": {"namespace": "default", "name": "web"}, "spec": spec}),
        );
        let scene = Scene::start(&world, CONTROLLERS);
        let leads_to = async |list: &str, expected: [bool; 3]| {
            let patch = json!({"metadata": {"annotations": {"trireme.io/disabled": list}}});
            api.change("namespaces", "", "kube-system", patch);
            scene.run_with_faults(3000..5000).await;
            scene
                .heals(|api| {
                    require(present(api) == expected, || {
                        format!("{:?} with {list:?}", present(api))
                    })
                })
                .await;
        };
        leads_to("", [true; 3]).await;
        leads_to(&format!("{ALL},unreadable"), [true; 3]).await;
        leads_to("dns", [true, false, true]).await;
        leads_to(ALL, [false; 3]).await;
        leads_to("unreadable", [false; 3]).await;

        let spec = json!({"clusterIP": "10.96.0.10", "clusterIPs": ["10.96.0.10"]});
        api.create(
            "services",
            json!({"metadata": {"namespace": "default", "name": "coredns"}, "spec": spec}),
        );
        leads_to(ALL, [false; 3]).await;
        leads_to("", [true, false, true]).await;
        api.delete("services", "default", "coredns", None);
        leads_to("", [true; 3]).await;

        let theirs = json!({"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}});
        api.change("services", "default", "web", theirs);
        api.change(
            "services",
            "kube-system",
            "kube-dns",
            json!({"spec": {"selector": {"a": "b"}}}),
        );
        api.change(
            "storageclasses",
            "",
            "standard",
            json!({"reclaimPolicy": "Retain"}),
        );
        leads_to(ALL, [true; 3]).await;
        let labels = |api: &Api| {
            api.get("services", "kube-system", "kube-dns").unwrap_or_default()["metadata"]["labels"].clone()
        };
        scene
            .heals(|api| {
                require(labels(api) == json!({"k8s-app": "kube-dns"}), || {
                    "proxies still skip it".to_owned()
                })
            })
            .await;
    });
}

#[test]
fn parts_that_are_turned_off_remove_only_their_own_objects() {
    seeds().for_each(story);
}
