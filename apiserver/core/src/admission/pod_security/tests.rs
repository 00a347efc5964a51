use super::policy::{self, Level, Policy};
use super::{existing, is_significant, violations};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::core_v1::Pod;
use std::sync::Arc;

fn at(level: Level, minor: Option<u32>) -> Policy {
    Policy { level, minor }
}

const BASELINE: Policy = Policy {
    level: Level::Baseline,
    minor: None,
};
const RESTRICTED: Policy = Policy {
    level: Level::Restricted,
    minor: None,
};

fn from_namespace(namespace: &Value) -> (policy::Policies, Vec<apiserver_objects_core::FieldError>) {
    policy::from_namespace(namespace, super::PodSecurityConfig::default().defaults)
}

/// A pod that the restricted level admits.
fn strict() -> Value {
    json!({"metadata": {"name": "p"}, "spec": {
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "c", "image": "i", "securityContext": {
            "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}})
}

/// Returns the strict pod with `value` set at `path`, creating missing parents.
fn with(path: &[&str], value: Value) -> Value {
    let mut pod = strict();
    apiserver_objects_core::tree::set(&mut pod, path, value);
    pod
}

fn for_container(field: &str, value: Value) -> Value {
    let mut pod = strict();
    apiserver_objects_core::tree::set(&mut pod["spec"]["containers"][0], &[field], value);
    pod
}

#[test]
fn a_strict_pod_with_every_allowed_volume_is_admitted() {
    let volumes = [
        "configMap",
        "secret",
        "projected",
        "emptyDir",
        "csi",
        "persistentVolumeClaim",
    ];
    let volumes: Vec<Value> = volumes
        .iter()
        .map(|kind| json!({"name": "v", *kind: {}}))
        .collect();
    assert_eq!(
        violations(&with(&["spec", "volumes"], json!(volumes)), RESTRICTED),
        None
    );
    let host = json!([{"name": "h", "hostPath": {"path": "/"}}, {"name": "n", "nfs": {}}]);
    let pod = with(&["spec", "volumes"], host);
    assert_eq!(
        violations(&pod, RESTRICTED).unwrap(),
        "restricted volume types (volumes \"h\", \"n\" use restricted volume types \"hostPath\", \"nfs\")"
    );
    assert_eq!(
        violations(&pod, BASELINE).unwrap(),
        "hostPath volumes (volume \"h\")"
    );
}

#[test]
fn the_baseline_level_knows_all_twelve_checks() {
    let security = |field: &str, value: Value| with(&["spec", "securityContext", field], value);
    let cases = [
        (
            security("appArmorProfile", json!({"type": "Unconfined"})),
            "forbidden AppArmor profile (pod must not set AppArmor profile type to \"Unconfined\")",
        ),
        (
            with(
                &["metadata", "annotations"],
                json!({"container.apparmor.security.beta.kubernetes.io/c": "unconfined"}),
            ),
            "forbidden AppArmor profile (annotation must not set AppArmor profile type to \
             \"container.apparmor.security.beta.kubernetes.io/c=\"unconfined\"\")",
        ),
        (
            for_container("securityContext", json!({"capabilities": {"add": ["SYS_ADMIN"]}})),
            "non-default capabilities (container \"c\" must not include \"SYS_ADMIN\" in \
             securityContext.capabilities.add)",
        ),
        (
            with(&["spec", "hostPID"], json!(true)),
            "host namespaces (hostPID=true)",
        ),
        (
            for_container("ports", json!([{"containerPort": 80, "hostPort": 80}])),
            "hostPort (container \"c\" uses hostPort 80)",
        ),
        (
            for_container(
                "livenessProbe",
                json!({"httpGet": {"host": "192.0.2.1", "port": 80}}),
            ),
            "probe or lifecycle host (container \"c\" uses probe or lifecycle host \"192.0.2.1\")",
        ),
        (
            for_container("securityContext", json!({"privileged": true})),
            "privileged (container \"c\" must not set securityContext.privileged=true)",
        ),
        (
            for_container("securityContext", json!({"procMount": "Unmasked"})),
            "procMount (container \"c\" must not set securityContext.procMount to \"Unmasked\")",
        ),
        (
            security("seLinuxOptions", json!({"type": "spc_t", "user": "u"})),
            "seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type \"spc_t\"; user may not be set)",
        ),
        (
            security("seccompProfile", json!({"type": "Unconfined"})),
            "seccompProfile (pod must not set securityContext.seccompProfile.type to \"Unconfined\")",
        ),
        (
            security(
                "sysctls",
                json!([{"name": "net.ipv4.tcp_wmem"}, {"name": "kernel.msgmax"}]),
            ),
            "forbidden sysctls (kernel.msgmax)",
        ),
        (
            security("windowsOptions", json!({"hostProcess": true})),
            "hostProcess (pod must not set securityContext.windowsOptions.hostProcess=true)",
        ),
    ];
    for (pod, wanted) in cases {
        assert_eq!(violations(&pod, BASELINE).as_deref(), Some(wanted));
    }
}

#[test]
fn the_standard_is_that_of_the_version_that_the_namespace_asks_for() {
    let probe = for_container("livenessProbe", json!({"httpGet": {"host": "h", "port": 80}}));
    assert_eq!(violations(&probe, at(Level::Baseline, Some(33))), None);
    assert!(violations(&probe, at(Level::Baseline, Some(34))).is_some());
    // Since 1.35, root is allowed in a pod that has its own user namespace.
    let mut root = with(&["spec", "hostUsers"], json!(false));
    root["spec"]["securityContext"]["runAsUser"] = json!(0);
    root["spec"]["securityContext"]["runAsNonRoot"] = json!(false);
    assert_eq!(violations(&root, RESTRICTED), None);
    assert!(violations(&root, at(Level::Restricted, Some(34))).is_some());
    let windows = json!({"metadata": {}, "spec": {"os": {"name": "windows"},
        "securityContext": {"runAsNonRoot": true}, "containers": [{"name": "c"}]}});
    assert_eq!(violations(&windows, RESTRICTED), None);
}

#[test]
fn a_namespace_that_rejects_warns_too_and_its_labels_are_read_strictly() {
    let namespace = |labels: Value| json!({"metadata": {"name": "n", "labels": labels}});
    let enforce = "pod-security.kubernetes.io/enforce";
    let (policies, errors) = from_namespace(&namespace(
        json!({enforce: "restricted", format!("{enforce}-version"): "v1.24"}),
    ));
    assert!(errors.is_empty());
    assert_eq!(policies.enforce, at(Level::Restricted, Some(24)));
    assert_eq!(policies.warn, policies.enforce);
    assert_eq!(policies.warn.to_string(), "restricted:v1.24");
    let warn = "pod-security.kubernetes.io/warn";
    let (policies, _) = from_namespace(&namespace(json!({enforce: "restricted", warn: "baseline"})));
    assert_eq!(policies.warn, BASELINE);
    for version in ["1.24", "v1.024", "v2.0", "v1.", "v1.+4", ""] {
        let (_, errors) = from_namespace(&namespace(json!({format!("{enforce}-version"): version})));
        assert_eq!(errors.len(), 1, "{version}");
    }
    let (policies, errors) = from_namespace(&namespace(json!({enforce: "nonsense", warn: "nonsense"})));
    assert_eq!((policies.enforce.level, errors.len()), (Level::Restricted, 2));
    assert_eq!(policies.warn.level, Level::Privileged);
}

#[test]
fn a_running_pod_can_be_labelled_and_let_go_but_gets_no_new_image_unchecked() {
    let old = strict();
    let labelled = with(&["metadata", "labels"], json!({"a": "b"}));
    assert!(!is_significant(Pod::new(&labelled), Pod::new(&old)));
    let mut other = strict();
    other["spec"]["containers"][0]["image"] = json!("j");
    assert!(is_significant(Pod::new(&other), Pod::new(&old)));
    let debugged = with(&["spec", "ephemeralContainers"], json!([{"name": "d"}]));
    assert!(is_significant(Pod::new(&debugged), Pod::new(&old)));
}

#[test]
fn tightening_a_namespace_warns_about_its_running_pods() {
    let pod = |name: &str, spec: Value| Arc::new(json!({"metadata": {"name": name}, "spec": spec}));
    let host = json!({"hostNetwork": true, "containers": []});
    let pods = vec![
        pod("b", host.clone()),
        pod("a", host),
        pod("c", json!({"containers": []})),
        pod(
            "d",
            json!({"hostPID": true, "volumes": [{"name": "v", "hostPath": {}}]}),
        ),
    ];
    assert_eq!(
        existing("n", pods, BASELINE),
        [
            "existing pods in namespace \"n\" violate the new PodSecurity enforce level \"baseline:latest\"",
            "a (and 1 other pod): host namespaces",
            "d: host namespaces, hostPath volumes",
        ]
    );
}
