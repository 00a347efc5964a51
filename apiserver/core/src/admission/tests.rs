mod optional;

use super::{Context, DefaultTolerations, Objects, Operation, Plugins, Request, mutate, validate};
use crate::Registry;
use crate::authorization::{Attributes, Subject};
use apiserver_objects_core::status::ApiError;
use jsontree::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A cluster as a map from `resource/namespace/name`.
#[derive(Default)]
struct Cluster(BTreeMap<String, Arc<Value>>);

impl Cluster {
    fn with(mut self, resource: &str, object: Value) -> Self {
        let key = format!(
            "{resource}/{}/{}",
            apiserver_objects_core::tree::namespace(&object),
            apiserver_objects_core::tree::name(&object)
        );
        self.0.insert(key, Arc::new(object));
        self
    }

    /// A namespace `ns` with its default service account.
    fn usual() -> Self {
        Self::default()
            .with("namespaces", json!({"metadata": {"name": "ns"}}))
            .with(
                "serviceaccounts",
                json!({"metadata": {"name": "default", "namespace": "ns"}}),
            )
    }
}

impl Objects for Cluster {
    fn get(&self, _: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        self.0.get(&format!("{resource}/{namespace}/{name}")).cloned()
    }

    fn list(&self, _: &str, resource: &str, namespace: &str) -> Vec<Arc<Value>> {
        let prefix = format!("{resource}/{namespace}");
        self.0
            .iter()
            .filter(|(key, _)| key.starts_with(&prefix))
            .map(|(_, object)| Arc::clone(object))
            .collect()
    }

    fn authorized(&self, _: &Attributes<'_>) -> bool {
        false
    }
}

struct Case<'a> {
    user: &'a str,
    groups: &'a [String],
    operation: Operation,
    group: &'a str,
    resource: &'a str,
    subresource: &'a str,
    name: &'a str,
    old: Option<&'a Value>,
}

const CREATE_POD: Case<'_> = Case {
    user: "ann",
    groups: &[],
    operation: Operation::Create,
    group: "",
    resource: "pods",
    subresource: "",
    name: "p",
    old: None,
};

fn run(case: &Case<'_>, object: &mut Value, cluster: &Cluster) -> Result<Vec<String>, ApiError> {
    run_with(Plugins::default(), case, object, cluster)
}

/// Returns the warnings, and then the audit annotations.
fn run_with(
    plugins: Plugins,
    case: &Case<'_>,
    object: &mut Value,
    cluster: &dyn Objects,
) -> Result<Vec<String>, ApiError> {
    let registry = Registry::built_in();
    let resource = registry
        .lookup(case.group, "v1", case.resource)
        .expect("a built-in resource");
    let request = Request {
        operation: case.operation,
        resource,
        subresource: case.subresource,
        namespace: if resource.namespaced { "ns" } else { "" },
        name: case.name,
        user: Subject {
            name: case.user,
            groups: case.groups,
        },
        old: case.old,
    };
    let mut suffix = || "abcde".to_owned();
    let mut context = Context {
        objects: cluster,
        registry: &registry,
        plugins,
        suffix: &mut suffix,
        pod_security: &super::PodSecurityConfig::default(),
        findings: Vec::new(),
        tolerations: DefaultTolerations {
            not_ready_seconds: 30,
            unreachable_seconds: 5,
        },
        warnings: Vec::new(),
        annotations: Some(Vec::new()),
    };
    mutate(&request, object, &mut context)?;
    validate(&request, Some(object), &mut context)?;
    let annotations = context.annotations.into_iter().flatten();
    context
        .warnings
        .extend(annotations.map(|(key, value)| format!("{key}: {value}")));
    Ok(context.warnings)
}

fn pod() -> Value {
    json!({"metadata": {"name": "p", "namespace": "ns"}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

#[test]
fn a_pod_gets_its_account_token_priority_and_tolerations() {
    let mut object = pod();
    run(&CREATE_POD, &mut object, &Cluster::usual()).expect("admitted");
    assert_eq!(object["spec"]["serviceAccountName"], "default");
    assert_eq!(object["spec"]["volumes"][0]["name"], "kube-api-access-abcde");
    let mount = &object["spec"]["containers"][0]["volumeMounts"][0];
    assert_eq!(
        mount["mountPath"],
        "/var/run/secrets/kubernetes.io/serviceaccount"
    );
    assert_eq!(object["spec"]["priority"], 0);
    let tolerated: Vec<(&Value, &Value)> = object["spec"]["tolerations"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|toleration| (&toleration["key"], &toleration["tolerationSeconds"]))
        .collect();
    assert_eq!(
        tolerated,
        [
            (&json!("node.kubernetes.io/not-ready"), &json!(300)),
            (&json!("node.kubernetes.io/unreachable"), &json!(5)),
        ]
    );
}

#[test]
fn only_the_pods_of_replica_sets_get_a_short_default_toleration() {
    for (kind, controller, seconds) in [
        ("ReplicaSet", true, 30),
        ("ReplicaSet", false, 300),
        ("StatefulSet", true, 300),
    ] {
        let mut object = pod();
        object["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "u", "controller": controller}]);
        run(&CREATE_POD, &mut object, &Cluster::usual()).expect("admitted");
        assert_eq!(
            object["spec"]["tolerations"][0]["tolerationSeconds"], seconds,
            "{kind}"
        );
    }
}

#[test]
fn what_a_pod_says_of_failing_nodes_stays_as_it_is() {
    let mut object = pod();
    object["spec"]["tolerations"] =
        json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "tolerationSeconds": 600}]);
    run(&CREATE_POD, &mut object, &Cluster::usual()).expect("admitted");
    let seconds: Vec<&Value> = object["spec"]["tolerations"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|toleration| &toleration["tolerationSeconds"])
        .collect();
    assert_eq!(seconds, [&json!(600), &json!(300)]);

    let all = json!([{"operator": "Exists"}]);
    object["spec"]["tolerations"] = all.clone();
    run(&CREATE_POD, &mut object, &Cluster::usual()).expect("admitted");
    assert_eq!(object["spec"]["tolerations"], all);
}

#[test]
fn nothing_is_created_in_a_namespace_that_is_missing_or_ending() {
    let missing = run(&CREATE_POD, &mut pod(), &Cluster::default()).expect_err("rejected");
    assert_eq!(missing.message, "namespaces \"ns\" not found");
    let ending = Cluster::usual().with(
        "namespaces",
        json!({"metadata": {"name": "ns", "deletionTimestamp": "2026-01-01T00:00:00Z"}}),
    );
    let error = run(&CREATE_POD, &mut pod(), &ending).expect_err("rejected");
    assert_eq!(error.code, 403);
    assert!(
        error.message.contains("because it is being terminated"),
        "{}",
        error.message
    );
}

#[test]
fn a_held_namespace_takes_only_pods_that_still_need_a_node() {
    let held = Cluster::usual().with(
        "namespaces",
        json!({"metadata": {"name": "ns", "labels": {"trireme.io/held": ""}}}),
    );
    run(&CREATE_POD, &mut pod(), &held).expect("admitted");
    let placed = || json!({"metadata": {"name": "p", "namespace": "ns"}, "spec": {"nodeName": "n", "containers": [{"name": "c"}]}});
    run(&CREATE_POD, &mut placed(), &Cluster::usual()).expect("admitted");
    let error = run(&CREATE_POD, &mut placed(), &held).expect_err("rejected");
    assert!(
        error.message.contains("`trireme release ns`"),
        "{}",
        error.message
    );
}

#[test]
fn a_limit_range_fills_in_and_then_bounds() {
    let range = json!({"metadata": {"name": "l", "namespace": "ns"}, "spec": {"limits": [
        {"type": "Container", "default": {"cpu": "500m"}, "defaultRequest": {"cpu": "100m"}, "max": {"cpu": "1"}}]}});
    let cluster = Cluster::usual().with("limitranges", range);
    let mut object = pod();
    run(&CREATE_POD, &mut object, &cluster).expect("admitted");
    assert_eq!(
        object["spec"]["containers"][0]["resources"]["limits"]["cpu"],
        "500m"
    );
    let mut greedy = pod();
    greedy["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "2"}});
    let error = run(&CREATE_POD, &mut greedy, &cluster).expect_err("rejected");
    assert_eq!(
        error.message,
        "pods \"p\" is forbidden: maximum cpu usage per Container is 1, but limit is 2"
    );
}

#[test]
fn the_baseline_level_rejects_and_the_restricted_level_warns() {
    let namespace = json!({"metadata": {"name": "ns", "labels": {
        "pod-security.kubernetes.io/enforce": "baseline", "pod-security.kubernetes.io/warn": "restricted"}}});
    let cluster = Cluster::usual().with("namespaces", namespace);
    let warnings = run(&CREATE_POD, &mut pod(), &cluster).expect("admitted");
    assert!(
        warnings[0].starts_with("would violate PodSecurity \"restricted:latest\": "),
        "{warnings:?}"
    );
    let mut privileged = pod();
    privileged["spec"]["containers"][0]["securityContext"] = json!({"privileged": true});
    let error = run(&CREATE_POD, &mut privileged, &cluster).expect_err("rejected");
    assert_eq!(
        error.message,
        "pods \"p\" is forbidden: violates PodSecurity \"baseline:latest\": privileged (container \"c\" must not \
         set securityContext.privileged=true)"
    );
}

#[test]
fn a_node_may_not_give_itself_restricted_labels_or_remove_its_taints() {
    let groups = ["system:nodes".to_owned()];
    let old = json!({"metadata": {"name": "n1"}, "spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}});
    let case = Case {
        user: "system:node:n1",
        groups: &groups,
        operation: Operation::Update,
        group: "",
        resource: "nodes",
        subresource: "",
        name: "n1",
        old: Some(&old),
    };
    let mut labelled = old.clone();
    labelled["metadata"]["labels"] = json!({"node-restriction.kubernetes.io/team": "a"});
    assert!(run(&case, &mut labelled, &Cluster::default()).is_err());
    let mut untainted = json!({"metadata": {"name": "n1"}});
    assert!(run(&case, &mut untainted, &Cluster::default()).is_err());
    let mut fine = old.clone();
    fine["metadata"]["labels"] = json!({"kubernetes.io/hostname": "n1", "team": "a"});
    run(&case, &mut fine, &Cluster::default()).expect("admitted");
    let stranger = Case {
        user: "system:node:n2",
        ..case
    };
    assert!(run(&stranger, &mut old.clone(), &Cluster::default()).is_err());
}

#[test]
fn a_new_node_takes_no_pods_until_it_is_ready() {
    let case = Case {
        resource: "nodes",
        name: "n1",
        ..CREATE_POD
    };
    let mut node = json!({"metadata": {"name": "n1"}});
    run(&case, &mut node, &Cluster::default()).expect("admitted");
    assert_eq!(node["spec"]["taints"][0]["key"], "node.kubernetes.io/not-ready");
}

#[test]
fn a_pod_gets_no_new_image_while_the_policy_of_its_namespace_is_unknown() {
    let old = pod();
    let mut new = pod();
    new["spec"]["containers"][0]["image"] = json!("other");
    let case = Case {
        operation: Operation::Update,
        old: Some(&old),
        ..CREATE_POD
    };
    assert_eq!(
        run(&case, &mut new, &Cluster::default())
            .expect_err("rejected")
            .code,
        500
    );
    run(&case, &mut new, &Cluster::usual()).expect("admitted");
}

#[test]
fn a_limit_range_checks_the_ratio_of_extreme_amounts() {
    for (request, limit, ratio, admitted) in [
        ("10Pi", "20Pi", "2", true),
        ("10Pi", "4Ei", "2", false),
        ("1n", "1e2147483647", "2", false),
        ("1e2147483647", "1e2147483647", "1e2147483647", true),
        ("1e-2147483648", "1n", "1e2147483647", true),
    ] {
        let range = json!({"metadata": {"name": "l", "namespace": "ns"},
            "spec": {"limits": [{"type": "Pod", "maxLimitRequestRatio": {"memory": ratio}}]}});
        let container = json!({"resources": {"requests": {"memory": request}, "limits": {"memory": limit}}});
        let mut object = pod();
        object["spec"]["containers"] = json!([container, container]);
        let outcome = run(
            &CREATE_POD,
            &mut object,
            &Cluster::usual().with("limitranges", range),
        );
        assert_eq!(outcome.is_ok(), admitted, "{request} {limit}: {outcome:?}");
    }
}

#[test]
fn an_ingress_gets_the_newest_default_class_and_the_first_name_among_those() {
    let mut cluster = Cluster::usual();
    for (name, year) in [("a", 2025), ("b", 2026), ("c", 2026)] {
        let metadata = json!({"name": name, "creationTimestamp": format!("{year}-01-01T00:00:00Z"),
            "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}});
        cluster = cluster.with("ingressclasses", json!({"metadata": metadata}));
    }
    let case = Case {
        group: "networking.k8s.io",
        resource: "ingresses",
        ..CREATE_POD
    };
    let mut ingress = json!({"metadata": {"name": "p", "namespace": "ns"}, "spec": {}});
    run(&case, &mut ingress, &cluster).expect("admitted");
    assert_eq!(ingress["spec"]["ingressClassName"], "b");
}

const CREATE_CLAIM: Case<'_> = Case {
    group: "resource.k8s.io",
    resource: "resourceclaims",
    ..CREATE_POD
};

#[test]
fn devices_in_use_are_for_marked_namespaces_only() {
    let admit = |resource: &str, spec: &Value, mark: &str| {
        let namespace =
            json!({"metadata": {"name": "ns", "labels": {"resource.kubernetes.io/admin-access": mark}}});
        let cluster = Cluster::default().with("namespaces", namespace);
        let case = Case {
            resource,
            ..CREATE_CLAIM
        };
        run(&case, &mut json!({"spec": spec}), &cluster)
    };
    let [admin, plain] = [json!({"adminAccess": true}), json!({})]
        .map(|exactly| json!({"devices": {"requests": [{"name": "r", "exactly": exactly}]}}));
    assert!(admit("resourceclaims", &admin, "true").is_ok());
    let denied = admit("resourceclaims", &admin, "no").unwrap_err().to_string();
    assert!(denied.contains("admin access to devices requires"), "{denied}");
    assert!(admit("resourceclaims", &plain, "no").is_ok());
    assert!(admit("resourceclaimtemplates", &json!({"spec": admin}), "no").is_err());
}

#[test]
fn a_node_publishes_its_own_devices_only() {
    let case = Case {
        user: "system:node:n1",
        groups: &["system:nodes".to_owned()],
        resource: "resourceslices",
        ..CREATE_CLAIM
    };
    let slice = |node: &str| json!({"metadata": {"name": "s"}, "spec": {"nodeName": node}});
    assert!(run(&case, &mut slice("n1"), &Cluster::default()).is_ok());
    assert!(run(&case, &mut slice("n2"), &Cluster::default()).is_err());
}

#[test]
fn the_audit_level_is_recorded_and_rejects_nothing() {
    let labels = json!({"pod-security.kubernetes.io/audit": "baseline"});
    let cluster = Cluster::usual().with(
        "namespaces",
        json!({"metadata": {"name": "ns", "labels": labels}}),
    );
    let mut object = pod();
    object["spec"]["hostPID"] = json!(true);
    assert_eq!(
        run(&CREATE_POD, &mut object, &cluster).expect("admitted"),
        [
            "pod-security.kubernetes.io/enforce-policy: privileged:latest",
            "pod-security.kubernetes.io/audit-violations: would violate PodSecurity \"baseline:latest\": \
             host namespaces (hostPID=true)",
        ]
    );
}

#[test]
fn a_pod_that_is_created_on_a_node_gets_its_zone() {
    let labels = json!({"topology.kubernetes.io/zone": "a", "disk": "ssd"});
    let cluster = Cluster::usual().with("nodes", json!({"metadata": {"name": "n1", "labels": labels}}));
    let mut object = pod();
    object["spec"]["nodeName"] = json!("n1");
    run(&CREATE_POD, &mut object, &cluster).expect("admitted");
    assert_eq!(
        object["metadata"]["labels"],
        json!({"topology.kubernetes.io/zone": "a"})
    );
}

#[test]
fn a_resize_needs_the_features_that_its_node_declares() {
    let sized = |[whole, init, sidecar]: [&str; 3]| {
        let cpu = |amount: &str| json!({"requests": {"cpu": amount}});
        json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n1", "resources": cpu(whole), "initContainers": [
            {"name": "i", "resources": cpu(init)},
            {"name": "s", "restartPolicy": "Always", "resources": cpu(sidecar)}]}})
    };
    let old = sized(["4", "1", "1"]);
    let case = Case {
        operation: Operation::Update,
        subresource: "resize",
        old: Some(&old),
        ..CREATE_POD
    };
    let whole = "InPlacePodLevelResourcesVerticalScaling";
    let init = "InPlacePodVerticalScalingInitContainers";
    for (sizes, declared, missing) in [
        (["4000m", "1", "2"], vec![], None),
        (["5", "1", "1"], vec![init], Some(whole)),
        (["4", "2", "1"], vec![whole], Some(init)),
        (["5", "2", "1"], vec![whole, init], None),
    ] {
        let node = json!({"metadata": {"name": "n1"}, "status": {"declaredFeatures": declared}});
        let outcome = run(&case, &mut sized(sizes), &Cluster::usual().with("nodes", node));
        let expected = missing.map(|feature| {
            format!(
                "pods \"p\" is forbidden: pod update requires features {feature} which are not available on node \"n1\""
            )
        });
        assert_eq!(outcome.err().map(|error| error.message), expected);
    }
}

#[test]
fn the_beta_annotations_of_storage_classes_count() {
    let annotations = json!({"storageclass.beta.kubernetes.io/is-default-class": "true"});
    let class =
        json!({"metadata": {"name": "old", "annotations": annotations}, "allowVolumeExpansion": true});
    let cluster = Cluster::usual().with("storageclasses", class);
    let create = Case {
        resource: "persistentvolumeclaims",
        ..CREATE_POD
    };
    let mut plain = json!({"metadata": {"name": "p"}, "spec": {}});
    run(&create, &mut plain, &cluster).expect("admitted");
    assert_eq!(plain["spec"]["storageClassName"], "old");
    let claim = |size: &str| {
        json!({"metadata": {"annotations": {"volume.beta.kubernetes.io/storage-class": "old"}},
            "spec": {"resources": {"requests": {"storage": size}}}, "status": {"phase": "Bound"}})
    };
    let old = claim("1Gi");
    let grow = Case {
        operation: Operation::Update,
        old: Some(&old),
        ..create
    };
    run(&grow, &mut claim("2Gi"), &cluster).expect("admitted");
}

#[test]
fn a_toleration_of_the_runtime_class_replaces_those_that_it_covers() {
    let wide = json!({"operator": "Exists", "effect": "NoExecute"});
    let own = json!({"key": "k", "operator": "Exists", "effect": "NoSchedule"});
    let class = json!({"metadata": {"name": "r"}, "scheduling": {"tolerations": [wide, own]}});
    let mut object = pod();
    object["spec"]["runtimeClassName"] = json!("r");
    object["spec"]["tolerations"] = json!([own]);
    run(
        &CREATE_POD,
        &mut object,
        &Cluster::usual().with("runtimeclasses", class),
    )
    .expect("admitted");
    assert_eq!(object["spec"]["tolerations"], json!([own, wide]));
}

#[test]
fn only_the_first_violated_limit_range_is_reported_and_each_violation_once() {
    let range = |name: &str, max: &str| {
        json!({"metadata": {"name": name, "namespace": "ns"},
            "spec": {"limits": [{"type": "Container", "max": {"cpu": max}}]}})
    };
    let cluster = Cluster::usual()
        .with("limitranges", range("a", "1"))
        .with("limitranges", range("b", "2"));
    let mut object = pod();
    object["spec"]["containers"] = json!([{"name": "a"}, {"name": "b"}]);
    assert_eq!(
        run(&CREATE_POD, &mut object, &cluster)
            .expect_err("rejected")
            .message,
        "pods \"p\" is forbidden: maximum cpu usage per Container is 1.  No limit is specified"
    );
}

#[test]
fn a_node_learns_which_object_is_missing_for_an_audience() {
    let mut running = pod();
    running["metadata"]["uid"] = json!("u");
    running["spec"] = json!({"nodeName": "n1", "volumes": [{"name": "v", "csi": {"driver": "d"}}]});
    let case = Case {
        user: "system:node:n1",
        groups: &["system:nodes".to_owned()],
        resource: "serviceaccounts",
        subresource: "token",
        ..CREATE_POD
    };
    let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u"});
    let mut token = json!({"spec": {"audiences": ["vault"], "boundObjectRef": bound}});
    let error = run(&case, &mut token, &Cluster::usual().with("pods", running)).expect_err("rejected");
    let why = "error validating audience \"vault\": csidriver.storage.k8s.io \"d\" not found";
    assert!(error.message.ends_with(why), "{error}");
}
