//! An operator of the kube crate in a pod: a custom resource with two versions, a conversion webhook and
//! admission webhooks, all behind a Service. The program is `examples/boat_operator.rs`.

use crate::world::{World, succeed};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use test_harness::paths;
use trireme_tls::{CertificateAuthority, CertificateRequest, Usage};

const IMAGE: &str = "docker.io/example/boat-operator:1";
const GROUP: &str = "sea.example.com";

pub fn an_operator_with_webhooks_looks_after_a_custom_resource_from_its_pod(world: &World) {
    let archive = world.file("operator.tar", "");
    std::fs::write(&archive, image(&program())).expect("an archive");
    world.trireme(&["image", "load", &archive.to_string_lossy()]);
    install(world);
    world.kubectl(&["rollout", "status", "deployment/boat-operator", "--timeout=120s"]);

    // A client of the old version, and one of the new.
    let old = "apiVersion: sea.example.com/v1alpha1\nkind: Boat\nmetadata: {name: gull}\nspec: {size: 12m}\n";
    world.apply(old, &[]);
    let boat = get(world, "boats.v1.sea.example.com/gull");
    assert_eq!(boat["spec"], json!({"metres": 12, "flag": "white"}));
    let shown = get(world, "boats.v1alpha1.sea.example.com/gull");
    assert_eq!(shown["spec"], json!({"size": "12m", "flag": "white"}));
    world.kubectl(&[
        "wait",
        "boats.v1.sea.example.com/gull",
        "--for=jsonpath={.status.logged}=true",
        "--timeout=60s",
    ]);
    assert_eq!(get(world, "configmap/gull")["data"]["metres"], "12");

    let path = world.file(
        "shoreless.yaml",
        "apiVersion: sea.example.com/v1\nkind: Boat\nmetadata: {name: raft}\nspec: {}\n",
    );
    let refused = world.kubectl_refused(&["apply", "-f", &path.to_string_lossy()]);
    assert!(
        refused.contains("denied the request: a boat has a length"),
        "{refused}"
    );

    // A new pod of the operator continues the work.
    world.kubectl(&["delete", "pod", "-l", "app=boat-operator"]);
    world.kubectl(&["rollout", "status", "deployment/boat-operator", "--timeout=120s"]);
    world.kubectl_until(
        &[
            "patch",
            "boats.v1.sea.example.com/gull",
            "--type=merge",
            "-p",
            r#"{"spec":{"metres":14}}"#,
        ],
        |_| true,
    );
    world.kubectl_until(
        &["get", "configmap", "gull", "-o", "jsonpath={.data.metres}"],
        |metres| metres == "14",
    );
    // The operator removes its finalizer, and the ConfigMap is deleted with its owner.
    world.kubectl(&["delete", "boats.v1.sea.example.com/gull", "--timeout=60s"]);
    world.kubectl(&["wait", "configmap/gull", "--for=delete", "--timeout=60s"]);
}

fn get(world: &World, what: &str) -> Value {
    serde_json::from_str(&world.kubectl(&["get", what, "-o", "json"])).expect("JSON")
}

fn program() -> PathBuf {
    paths::example("boat_operator")
}

/// The program and the libraries that it loads, as `docker save` packs an image.
fn image(program: &Path) -> Vec<u8> {
    let directory = tempfile::tempdir().expect("a folder");
    let stripped = directory.path().join("operator");
    let mut strip = Command::new("strip");
    strip.arg("-o").arg(&stripped).arg(program);
    succeed(strip);
    let mut files = vec![("operator".to_owned(), stripped)];
    let mut ldd = Command::new("ldd");
    ldd.arg(program);
    let libraries: BTreeSet<String> = succeed(ldd)
        .split_whitespace()
        .filter(|word| word.starts_with('/'))
        .map(str::to_owned)
        .collect();
    assert!(!libraries.is_empty(), "the program loads no library");
    files.extend(
        libraries
            .iter()
            .map(|path| (path.trim_start_matches('/').to_owned(), PathBuf::from(path))),
    );
    let mut layer = tar::Builder::new(Vec::new());
    for (name, path) in files {
        let content = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        append(&mut layer, &name, &content);
    }
    let layer = layer.into_inner().expect("a layer");
    let digest = hex::encode(Sha256::digest(&layer));
    let architecture = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let config = json!({"architecture": architecture, "os": "linux", "config": {"Entrypoint": ["/operator"]},
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{digest}")]}});
    let manifest = json!([{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]);
    let mut archive = tar::Builder::new(Vec::new());
    append(&mut archive, "config.json", config.to_string().as_bytes());
    append(&mut archive, "manifest.json", manifest.to_string().as_bytes());
    append(&mut archive, "layer.tar", &layer);
    archive.into_inner().expect("an archive")
}

fn append(archive: &mut tar::Builder<Vec<u8>>, name: &str, content: &[u8]) {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o755);
    archive
        .append_data(&mut header, name, content)
        .expect("written into memory");
}

fn install(world: &World) {
    let authority = CertificateAuthority::generate("boats", jiff::Timestamp::now()).expect("an authority");
    let request = CertificateRequest {
        common_name: "boat-operator".to_owned(),
        organizations: Vec::new(),
        subject_alt_names: vec!["boat-operator.operator.svc".to_owned()],
        usage: Usage::Server,
        validity: Duration::from_secs(3600),
    };
    let identity = authority
        .issue(&request, jiff::Timestamp::now())
        .expect("a certificate");
    let bundle = STANDARD.encode(authority.cert_pem());
    let client = |path: &str| json!({"caBundle": bundle, "service": {"namespace": "operator", "name": "boat-operator", "path": path}});
    let running = json!([
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "boat-operator"}, "type": "kubernetes.io/tls",
            "stringData": {"tls.crt": identity.cert_pem, "tls.key": identity.key_pem}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "boat-operator"}},
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "boat-operator"}, "rules": [
            {"apiGroups": [GROUP], "resources": ["boats"], "verbs": ["get", "list", "watch", "patch"]},
            {"apiGroups": [GROUP], "resources": ["boats/status", "boats/finalizers"], "verbs": ["patch", "update"]},
            {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list", "watch", "create", "patch"]}]},
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "boat-operator"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "boat-operator"},
            "subjects": [{"kind": "ServiceAccount", "name": "boat-operator", "namespace": "operator"}]},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "boat-operator"},
            "spec": {"selector": {"app": "boat-operator"}, "ports": [{"port": 443, "targetPort": 8443}]}},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "boat-operator"}, "spec": {
            "selector": {"matchLabels": {"app": "boat-operator"}},
            "template": {"metadata": {"labels": {"app": "boat-operator"}}, "spec": {"serviceAccountName": "boat-operator",
                // As process 1 without a handler, it ignores SIGTERM.
                "terminationGracePeriodSeconds": 1,
                "containers": [{"name": "operator", "image": IMAGE,
                    "readinessProbe": {"httpGet": {"path": "/healthz", "port": 8443, "scheme": "HTTPS"}, "periodSeconds": 1},
                    "volumeMounts": [{"name": "certificate", "mountPath": "/certificate"}]}],
                "volumes": [{"name": "certificate", "secret": {"secretName": "boat-operator"}}]}}}},
    ]);
    let rules = json!([{"apiGroups": [GROUP], "apiVersions": ["v1"], "resources": ["boats"],
        "operations": ["CREATE", "UPDATE"]}]);
    let hook = |name: &str, path: &str| {
        json!([{"name": format!("{name}.{GROUP}"), "clientConfig": client(path), "rules": rules,
            "sideEffects": "None", "admissionReviewVersions": ["v1"]}])
    };
    let api = json!([
        definition(&client("/convert")),
        {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
            "metadata": {"name": "boats"}, "webhooks": hook("flag", "/mutate")},
        {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "boats"}, "webhooks": hook("length", "/validate")},
    ]);
    for items in [api, running] {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        println!("{}", world.apply(&list.to_string(), &[]));
    }
    let definition = format!("crd/boats.{GROUP}");
    world.kubectl(&[
        "wait",
        &definition,
        "--for=condition=Established",
        "--timeout=60s",
    ]);
}

fn definition(convert: &Value) -> Value {
    let version = |name: &str, storage: bool, length: Value| {
        let mut spec = json!({"type": "object", "properties": {"flag": {"type": "string"}}});
        for (field, schema) in length.as_object().into_iter().flatten() {
            spec["properties"][field] = schema.clone();
        }
        json!({"name": name, "served": true, "storage": storage, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec,
                "status": {"type": "object", "properties": {"logged": {"type": "boolean"}}}}}}})
    };
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("boats.{GROUP}")}, "spec": {"group": GROUP, "scope": "Namespaced",
            "names": {"plural": "boats", "singular": "boat", "kind": "Boat"},
            "conversion": {"strategy": "Webhook",
                "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": convert}},
            "versions": [version("v1", true, json!({"metres": {"type": "integer"}})),
                version("v1alpha1", false, json!({"size": {"type": "string"}}))]}})
}
