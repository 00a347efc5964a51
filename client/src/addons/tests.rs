mod tenants;

use super::catalog::{ADDONS, Addon, Wanted};
use super::cluster_dns::ClusterDns;
use super::images::Images;
use super::manifest::{ADDON_LABEL, DEFAULT_CLASS, FILES_HASH, INGRESS_CLASS, Manifest};
use super::readiness::Observed;
use kuberules::built_in::{Disabled, Part};
use nodeagent_server::SIMULATED_LABEL;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn objects(manifest: &Manifest) -> Vec<Value> {
    let whole = manifest.objects.iter().map(|object| object.whole().unwrap());
    whole
        .map(|object| serde_json::to_value(object).unwrap())
        .collect()
}

fn templates(addon: &Addon) -> Vec<Value> {
    let objects = objects(&Manifest::new(addon).unwrap());
    let templates = objects
        .iter()
        .filter_map(|object| object.pointer("/spec/template"));
    templates.cloned().collect()
}

fn typed<T: DeserializeOwned>(object: Value) -> T {
    serde_json::from_value(object).unwrap()
}

#[test]
fn every_object_has_the_label_of_its_addon() {
    for addon in ADDONS {
        for object in objects(&Manifest::new(addon).unwrap()) {
            assert_eq!(object["metadata"]["labels"][ADDON_LABEL], addon.name, "{object}");
        }
    }
}

#[test]
fn pods_are_unprivileged_and_stay_off_simulated_nodes() {
    let templates: Vec<_> = ADDONS.iter().flat_map(templates).collect();
    assert_eq!(templates.len(), 7);
    for template in templates {
        let pod = &template["spec"];
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
        assert_eq!(
            pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"],
            json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": SIMULATED_LABEL, "operator": "DoesNotExist"}]}]})
        );
        assert!(pod["containers"][0]["readinessProbe"].is_object(), "{pod}");
        for container in pod["containers"].as_array().unwrap() {
            assert!(container["resources"]["requests"]["memory"].is_string());
            assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
            let mut capabilities = json!({"drop": ["ALL"]});
            if container["name"] == "coredns" {
                capabilities["add"] = json!(["NET_BIND_SERVICE"]);
            }
            assert_eq!(container["securityContext"]["capabilities"], capabilities);
            for port in container["ports"].as_array().into_iter().flatten() {
                assert!(
                    port["hostPort"].is_null() || port["hostIP"] == "127.0.0.1",
                    "{port}"
                );
            }
        }
    }
}

#[test]
fn only_the_ingress_controller_has_a_service_outside_the_cluster() {
    for addon in ADDONS {
        let objects = objects(&Manifest::new(addon).unwrap());
        let is_exposed = |object: &Value| object["kind"] == "Service" && !object["spec"]["type"].is_null();
        assert_eq!(objects.iter().any(is_exposed), addon.name == "ingress");
    }
}

#[test]
fn a_changed_file_restarts_the_pods() {
    let changed = Addon {
        files: &[("registry.yaml", "version: 0.2")],
        ..ADDONS[1]
    };
    let hash = |addon: &Addon| templates(addon)[0]["metadata"]["annotations"][FILES_HASH].clone();
    assert_ne!(hash(&changed), hash(&ADDONS[1]));
}

#[test]
fn the_manual_names_every_image() {
    let manual = include_str!("../../../docs/addons.md");
    for image in ADDONS
        .iter()
        .flat_map(|addon| Manifest::new(addon).unwrap().images())
    {
        assert!(manual.contains(&format!("`{image}`")), "{image}");
    }
}

#[test]
fn a_named_image_takes_precedence_over_the_mirror() {
    let mut manifest = Manifest::new(&ADDONS[1]).unwrap();
    let images = Images {
        replacements: vec![("traefik".to_owned(), "my/traefik:1".to_owned())],
        image_registry: Some("mirror.example:5000/hub".to_owned()),
    };
    images.check(&manifest.images()).unwrap();
    manifest.replace_images(&images);
    assert_eq!(
        manifest.images(),
        ["mirror.example:5000/hub/library/registry:3.1.1", "my/traefik:1"]
    );
    let refusal = images.check(&Manifest::new(&ADDONS[2]).unwrap().images());
    assert_eq!(
        refusal.unwrap_err().to_string(),
        "--image names `traefik`, but these add-ons run only: prometheus"
    );
}

#[test]
fn beside_another_default_class_only_ingresses_of_its_own_are_served() {
    let mut manifest = Manifest::new(&ADDONS[0]).unwrap();
    let facts = |manifest: &Manifest| {
        let objects = objects(manifest);
        let class = objects
            .iter()
            .find(|object| object["kind"] == INGRESS_CLASS)
            .unwrap();
        let is_default = class["metadata"]["annotations"][DEFAULT_CLASS] == "true";
        (
            is_default,
            json!(objects).to_string().contains("ingressclass=traefik"),
        )
    };
    assert_eq!(facts(&manifest), (true, false));
    manifest.give_up_default_class();
    assert_eq!(facts(&manifest), (false, true));
}

#[test]
fn names_are_addons_or_built_in_or_refused() {
    let wanted = Wanted::by_names(&["logging", "dns", "logging"].map(String::from)).unwrap();
    assert_eq!((wanted.addons.len(), wanted.built_in.len()), (1, 1));
    assert!(Wanted::by_names(&["ingress", "istio"].map(String::from)).is_err());
}

#[test]
fn every_part_has_a_switch_under_its_own_name() {
    for part in Part::ALL {
        let wanted = Wanted::by_names(&[part.to_string()]).unwrap();
        assert_eq!(wanted.parts, [part]);
        let lists = [
            None,
            Some(Disabled::default()),
            Some(Disabled::default().with(part)),
        ];
        let states = lists.map(|list| super::state_of(wanted.built_in[0].switch, list));
        assert_eq!(states, ["available", "built in", "disabled"]);
    }
    assert_eq!(Wanted::by_names(&["metallb".to_owned()]).unwrap().parts, []);
}

#[test]
fn coredns_gets_the_address_and_the_domain_of_its_cluster() {
    let mut manifest = Manifest::new(&ADDONS[4]).unwrap();
    manifest.set_cluster_dns(&ClusterDns {
        address: [10, 43, 0, 10].into(),
        domain: "k.test".to_owned(),
    });
    let objects = objects(&manifest);
    let spec = |kind: &str| &objects.iter().find(|object| object["kind"] == kind).unwrap()["spec"];
    assert_eq!(spec("Service")["clusterIP"], "10.43.0.10");
    let pod = &spec("Deployment")["template"];
    assert_eq!(pod["metadata"]["labels"]["k8s-app"], "kube-dns");
    assert_eq!(
        pod["spec"]["containers"][0]["env"],
        json!([{"name": "CLUSTER_DOMAIN", "value": "k.test"}])
    );
}

#[test]
fn an_installed_addon_has_the_images_of_its_workloads() {
    let workload = |image: &str| {
        let pod = json!({"containers": [{"name": "c", "image": image}]});
        json!({"metadata": {"name": "w"}, "spec": {"selector": {}, "template": {"spec": pod}}})
    };
    let observed = Observed {
        deployments: vec![typed(workload("mirror/b:1"))],
        daemon_sets: vec![typed(workload("mirror/a:1")), typed(workload("mirror/b:1"))],
        ..Observed::default()
    };
    assert_eq!(observed.images(), ["mirror/a:1", "mirror/b:1"]);
}

#[test]
fn the_diagnosis_says_why_a_workload_is_not_ready() {
    let observed = Observed {
        deployments: vec![typed(json!({"metadata": {"name": "d"}}))],
        ..Observed::default()
    };
    let obstacle = || observed.verdict().unwrap_err();
    assert_eq!(
        obstacle().query.unwrap(),
        "group=apps&resource=deployments&namespace=kube-system&name=d"
    );
    let pull = typed(json!({"rule": "pull", "cause": "No image.", "evidence": ["no such host"]}));
    let text = obstacle().explain(Some(&pull));
    for words in ["Deployment `d`", "No image.", "no such host", "--image-registry"] {
        assert!(text.contains(words), "{text}");
    }
    assert!(obstacle().explain(None).contains("get pods,events"));
}

#[test]
fn the_pod_of_an_earlier_version_does_not_count() {
    let works = |observed: i64, replicas: i32| {
        let deployment = typed(json!({
            "metadata": {"name": "d", "generation": 2},
            "status": {"observedGeneration": observed, "replicas": replicas, "updatedReplicas": 1, "availableReplicas": 1},
        }));
        let observed = Observed {
            deployments: vec![deployment],
            ..Observed::default()
        };
        observed.verdict().is_ok()
    };
    assert_eq!([works(1, 1), works(2, 2), works(2, 1)], [false, false, true]);
}

#[test]
fn a_node_that_is_down_is_named_but_not_waited_for() {
    let verdict = |ready: &str| {
        let node = |name: &str, ready: &str| {
            typed(
                json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}}),
            )
        };
        let observed = Observed {
            daemon_sets: vec![typed(json!({
                "metadata": {"name": "s", "generation": 1},
                "status": {
                    "observedGeneration": 1, "desiredNumberScheduled": 2, "currentNumberScheduled": 2,
                    "updatedNumberScheduled": 2, "numberAvailable": 1, "numberReady": 1, "numberMisscheduled": 0,
                },
            }))],
            nodes: vec![node("a", "True"), node("b", ready)],
            ..Observed::default()
        };
        observed.verdict()
    };
    assert!(verdict("True").is_err());
    assert_eq!(
        verdict("Unknown").unwrap().notes,
        ["it starts on these nodes when they are ready: b"]
    );
}

#[test]
fn a_load_balancer_needs_an_address() {
    let verdict = |ingress: Value| {
        let observed = Observed {
            services: vec![typed(json!({
                "metadata": {"name": "s"},
                "spec": {"type": "LoadBalancer"},
                "status": {"loadBalancer": {"ingress": ingress}},
            }))],
            ..Observed::default()
        };
        observed.verdict()
    };
    assert!(verdict(json!([])).is_err());
    assert_eq!(verdict(json!([{"ip": "fd00::1"}])).unwrap().address, "[fd00::1]");
}
