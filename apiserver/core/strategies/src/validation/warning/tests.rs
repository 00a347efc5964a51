use super::for_object;
use jsontree::{Value, json};

/// The warnings about a new pod with this specification.
fn pod(spec: Value) -> Vec<String> {
    for_object(
        "",
        "pods",
        &json!({"metadata": {"name": "p"}, "spec": spec}),
        None,
    )
}

#[test]
fn hidden_entries_are_told_when_a_pod_is_created() {
    let spec = json!({"containers": [{"env": [{"name": "A"}, {"name": "A", "value": "$(A)1"}, {"name": "A"}],
        "ports": [{"containerPort": 1, "protocol": "TCP"}, {"containerPort": 1, "protocol": "TCP"}]}]});
    assert_eq!(
        pod(spec.clone()),
        [
            "spec.containers[0].env[2]: hides previous definition of \"A\", which may be dropped when using apply",
            "spec.containers[0].ports[1]: duplicate port definition with spec.containers[0].ports[0]",
        ]
    );
    let changed = json!({"metadata": {"name": "p"}, "spec": spec});
    assert_eq!(for_object("", "pods", &changed, Some(&json!({}))), [""; 0]);
}

#[test]
fn a_template_is_validated_when_it_changes() {
    let set = json!({"metadata": {"name": "d"},
        "spec": {"template": {"spec": {"nodeSelector": {"beta.kubernetes.io/os": "linux"}}}}});
    let why = "deprecated since v1.14; use \"kubernetes.io/os\" instead";
    let wanted = [format!(
        "spec.template.spec.nodeSelector[beta.kubernetes.io/os]: {why}"
    )];
    assert_eq!(for_object("apps", "deployments", &set, None), wanted);
    assert_eq!(for_object("apps", "deployments", &set, Some(&set)), [""; 0]);
}

#[test]
fn an_eighth_of_a_byte_is_not_what_was_meant() {
    let why = "fractional byte value \"128m\" is invalid, must be an integer";
    let container =
        json!({"containers": [{"name": "c", "resources": {"limits": {"memory": "128m", "cpu": "128m"}}}]});
    assert_eq!(
        pod(container),
        [format!("spec.containers[0].resources.limits[memory]: {why}")]
    );
    let claim = json!({"spec": {"resources": {"requests": {"storage": "128m"}}}});
    assert_eq!(
        for_object("", "persistentvolumeclaims", &claim, None),
        [format!("spec.resources.requests[storage]: {why}")]
    );
}

#[test]
fn selectors_that_match_no_pod_are_told() {
    let spec = json!({"topologySpreadConstraints": [{"topologyKey": "kubernetes.io/hostname"}], "affinity": {
        "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"podAffinityTerm": {}}]}}});
    let why = "a null labelSelector results in matching no pod";
    assert_eq!(
        pod(spec),
        [
            format!("spec.topologySpreadConstraints[0].labelSelector: {why}"),
            format!(
                "spec.affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm.\
                 labelSelector: {why}"
            ),
        ]
    );
}

#[test]
fn two_files_at_one_path_and_two_ports_with_one_name_are_told() {
    let items = json!([{"key": "a", "path": "x"}, {"key": "b", "path": "x/y"}, {"key": "c", "path": "xy"}]);
    let port = |number: i64| json!({"name": "web", "containerPort": number, "protocol": "TCP"});
    let spec = json!({"volumes": [{"name": "v", "configMap": {"name": "m", "items": items}}],
        "containers": [{"name": "a", "ports": [port(1)]}, {"name": "b", "ports": [port(2)]}]});
    assert_eq!(
        pod(spec),
        [
            "volume \"v\" (ConfigMap \"m\"): overlapping paths: \"x/y\" with \"x\"",
            "spec.containers[1].ports[0]: duplicate port name \"web\" with spec.containers[0].ports[0], services and \
             probes that select ports by name will use spec.containers[0].ports[0]",
        ]
    );
}

#[test]
fn other_kinds_have_their_warnings() {
    let cases = [
        (
            ("networking.k8s.io", "ingresses"),
            json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "nginx"}}}),
            "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead",
        ),
        (
            ("", "persistentvolumes"),
            json!({"spec": {"persistentVolumeReclaimPolicy": "Recycle"}}),
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended \
             approach is to use dynamic provisioning.",
        ),
        (
            ("", "services"),
            json!({"spec": {"type": "ClusterIP", "trafficDistribution": "PreferClose"}}),
            "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
        ),
    ];
    for ((group, plural), object, wanted) in cases {
        assert_eq!(for_object(group, plural, &object, None), [wanted]);
    }
    let dotted = json!({"metadata": {"name": "a.b"}});
    let found = for_object("apps", "deployments", &dotted, None);
    assert!(
        found[0].starts_with("metadata.name: this is used in Pod names and hostnames"),
        "{found:?}"
    );
}

#[test]
fn warnings_about_pairs_do_not_grow_with_the_square_of_a_list() {
    let items = vec![json!({"key": "k", "path": "p"}); 300];
    let ports = vec![json!({"containerPort": 1}); 300];
    assert_eq!(
        pod(json!({"volumes": [{"name": "v", "configMap": {"items": items}}]})).len(),
        16
    );
    assert_eq!(pod(json!({"containers": [{"ports": ports}]})).len(), 16);
}

#[test]
fn a_negative_history_limit_of_a_stateful_set_is_only_a_warning() {
    let set = json!({"spec": {"revisionHistoryLimit": -1}});
    let why = "a negative value retains all historical revisions; a value >= 0 is recommended";
    let wanted = [format!("spec.revisionHistoryLimit: {why}")];
    assert_eq!(for_object("apps", "statefulsets", &set, None), wanted);
    let errors = crate::validation::validate("apps", "statefulsets", &set);
    assert!(
        !format!("{errors:?}").contains("revisionHistoryLimit"),
        "{errors:?}"
    );
}
