use apiserver_objects_core::custom::Crd;
use apiserver_objects_core::custom::conditions::{UsedNames, update_status};

use super::*;
use crate::registry::Registry;

fn documents() -> OpenApi {
    OpenApi::new(Catalog::new(&Registry::built_in()))
}

/// Returns a CRD with two versions, with `change` applied before it was established.
fn toys_with(change: impl FnOnce(&mut Value)) -> Arc<Crd> {
    let spec = json!({"type": "object", "description": "What it is", "properties": {
        "maybe": {"type": "object", "nullable": true, "properties": {"a": {"type": "string"}}},
        "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "template": {"type": "object", "x-kubernetes-embedded-resource": true,
            "x-kubernetes-preserve-unknown-fields": true}}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"});
    let mut crd = json!({
        "metadata": {"name": "toys.example.com", "uid": "u", "generation": 1},
        "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"plural": "toys", "singular": "toy", "kind": "Toy", "listKind": "ToyList"},
            "versions": [
                {"name": "v1", "served": true, "storage": true, "schema": schema,
                    "subresources": {"status": {}, "scale": scale}},
                {"name": "v1beta1", "served": true, "storage": false, "schema": schema},
            ]},
    });
    change(&mut crd);
    update_status(&mut crd, &UsedNames::default(), "2026-01-02T03:04:05Z");
    Arc::new(Crd::read(Arc::new(crd.to_string().into_bytes()), None).expect("a definition"))
}

fn json_of(compressed: &Compressed) -> Value {
    serde_json::from_slice(&compressed.plain()).unwrap()
}

/// Asserts that every `$ref` in a document resolves.
fn check_references(value: &Value, prefix: &str, definitions: &Value) {
    match value {
        Value::Object(map) => {
            if let Some(Value::String(reference)) = map.get("$ref") {
                let name = reference
                    .strip_prefix(prefix)
                    .unwrap_or_else(|| panic!("{reference}"));
                assert!(definitions.get(name).is_some(), "{reference}");
            }
            map.values()
                .for_each(|below| check_references(below, prefix, definitions));
        }
        Value::Array(list) => list
            .iter()
            .for_each(|below| check_references(below, prefix, definitions)),
        _ => {}
    }
}

#[test]
fn the_index_names_every_group_version_with_its_hash() {
    let documents = documents();
    let index: Value = serde_json::from_slice(&documents.v3_index(&|_| false).body).unwrap();
    let paths = index["paths"].as_object().unwrap();
    assert_eq!(paths.len(), 47);
    let hash = documents.v3_hash("apis/apps/v1").unwrap();
    assert_eq!(
        paths["apis/apps/v1"]["serverRelativeURL"],
        format!("/openapi/v3/apis/apps/v1?hash={hash}")
    );
    assert!(documents.v3("apis/nope/v1").is_none());
}

#[test]
fn a_v3_document_has_what_kubectl_looks_for() {
    let documents = documents();
    let document = json_of(&documents.v3("apis/apps/v1").unwrap());
    let schemas = &document["components"]["schemas"];
    check_references(&document, "#/components/schemas/", schemas);
    let deployment = &schemas["io.k8s.api.apps.v1.Deployment"];
    assert_eq!(
        deployment["x-kubernetes-group-version-kind"],
        json!([{"group": "apps", "version": "v1", "kind": "Deployment"}])
    );
    let spec = &deployment["properties"]["spec"];
    assert_eq!(
        spec["allOf"][0]["$ref"],
        "#/components/schemas/io.k8s.api.apps.v1.DeploymentSpec"
    );
    let containers = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
    assert_eq!(containers["x-kubernetes-patch-merge-key"], "name");
    assert_eq!(containers["x-kubernetes-patch-strategy"], "merge");
    assert_eq!(containers["x-kubernetes-list-type"], "map");
    assert!(
        containers["description"]
            .as_str()
            .is_some_and(|text| !text.is_empty())
    );
    assert_eq!(
        schemas["io.k8s.apimachinery.pkg.util.intstr.IntOrString"]["format"],
        "int-or-string"
    );
    assert!(schemas["io.k8s.api.apps.v1.DeploymentList"]["properties"]["items"].is_object());
    let patch = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
    assert_eq!(patch["operationId"], "patchAppsV1NamespacedDeployment");
    assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "Deployment");
    let parameters = patch["parameters"].as_array().unwrap();
    assert!(
        parameters
            .iter()
            .any(|p| p["name"] == "fieldValidation" && p["in"] == "query")
    );
    let scale = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}/scale"]["put"];
    assert_eq!(scale["x-kubernetes-group-version-kind"]["group"], "autoscaling");
}

#[test]
fn every_document_is_closed_and_small_when_kept() {
    let documents = documents();
    let mut kept = 0;
    for path in documents.entries.keys() {
        let compressed = documents.v3(path).unwrap();
        kept += compressed.gzip.len();
        let document = json_of(&compressed);
        check_references(
            &document,
            "#/components/schemas/",
            &document["components"]["schemas"],
        );
    }
    assert!(kept < 2_000_000, "{kept}");
    let v2 = json_of(&documents.v2());
    check_references(&v2, "#/definitions/", &v2["definitions"]);
    assert_eq!(
        v2["definitions"]["io.k8s.apimachinery.pkg.api.resource.Quantity"]["type"],
        "string"
    );
    let props =
        &v2["definitions"]["io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps"];
    assert_eq!(props["properties"]["$ref"]["type"], "string");
    assert_eq!(props["properties"]["allOf"]["type"], "array");
    assert!(
        documents
            .v2_protobuf()
            .plain()
            .starts_with(&[0x0a, 3, b'2', b'.', b'0'])
    );
}

#[test]
fn custom_resources_join_and_the_other_documents_stay() {
    let before = documents();
    let apps = before.v3("apis/apps/v1").unwrap();
    let mut registry = Registry::built_in();
    let toys = toys_with(|definition| {
        let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        definition["spec"]["versions"][1]["schema"] = json!({ "openAPIV3Schema": open });
    });
    for toy in toys.resources() {
        registry.insert(toy);
    }
    let after = before.changed(Catalog::new(&registry));
    assert!(Arc::ptr_eq(&apps, &after.v3("apis/apps/v1").unwrap()));
    let document = json_of(&after.v3("apis/example.com/v1").unwrap());
    check_references(
        &document,
        "#/components/schemas/",
        &document["components"]["schemas"],
    );
    let toy = &document["components"]["schemas"]["com.example.v1.Toy"];
    assert_eq!(toy["properties"]["spec"]["description"], "What it is");
    assert_eq!(toy["x-kubernetes-group-version-kind"][0]["kind"], "Toy");
    let v2 = json_of(&after.v2());
    check_references(&v2, "#/definitions/", &v2["definitions"]);
    let in_v2 = &v2["definitions"]["com.example.v1.Toy"]["properties"]["spec"]["properties"];
    assert_eq!(
        in_v2["maybe"].get("type"),
        None,
        "kubectl refuses typed values that may be null"
    );
    let version = &toy["properties"]["apiVersion"]["description"];
    let version = version.as_str().expect("a description");
    assert!(version.starts_with("APIVersion defines"), "{version}");
    let open = &v2["definitions"]["com.example.v1beta1.Toy"];
    assert_eq!(open["type"], "object");
    assert!(open.get("properties").is_none(), "kubectl refuses other fields");
    let patch = &document["paths"]["/apis/example.com/v1/namespaces/{namespace}/toys/{name}"]["patch"];
    assert!(
        patch["requestBody"]["content"]
            .get("application/strategic-merge-patch+json")
            .is_none()
    );
}

#[test]
fn definitions_have_upstreams_required_fields_defaults_and_enums() {
    let documents = documents();
    let v3 = json_of(&documents.v3("api/v1").unwrap());
    let of = |name: &str| &v3["components"]["schemas"][format!("io.k8s.api.core.v1.{name}")];
    assert_eq!(of("Pod").get("required"), None);
    assert_eq!(of("Pod")["properties"]["spec"]["default"], json!({}));
    let port = of("ContainerPort");
    assert_eq!(port["required"], json!(["containerPort"]));
    assert_eq!(port["properties"]["containerPort"]["default"], 0);
    assert_eq!(port["properties"]["protocol"]["default"], "TCP");
    let modes = &of("PersistentVolumeSpec")["properties"]["accessModes"];
    assert_eq!(modes["items"]["enum"][0], "ReadOnlyMany");
    let variables = &of("EphemeralContainer")["properties"]["env"];
    assert_eq!(variables["x-kubernetes-patch-merge-key"], "name");
    let v2 = json_of(&documents.v2());
    let protocol = &v2["definitions"]["io.k8s.api.core.v1.ContainerPort"]["properties"]["protocol"];
    assert_eq!(protocol["enum"], json!(["SCTP", "TCP", "UDP"]));
    assert_eq!(protocol.get("default"), None);
}

#[test]
fn extensions_of_custom_resources_are_spelt_out() {
    let toys = toys_with(|definition| {
        let properties = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        properties["port"] = json!({"x-kubernetes-int-or-string": true});
        properties["inner"] = json!({"type": "object", "x-kubernetes-embedded-resource": true,
            "x-kubernetes-preserve-unknown-fields": true});
    });
    let mut registry = Registry::built_in();
    toys.resources().into_iter().for_each(|toy| registry.insert(toy));
    let documents = OpenApi::new(Catalog::new(&registry));
    let v3 = json_of(&documents.v3("apis/example.com/v1").unwrap());
    let toy = &v3["components"]["schemas"]["com.example.v1.Toy"]["properties"];
    assert_eq!(
        toy["port"]["anyOf"],
        json!([{"type": "integer"}, {"type": "string"}])
    );
    assert_eq!(toy["inner"]["required"], json!(["kind", "apiVersion"]));
    assert_eq!(toy["inner"]["properties"]["kind"]["type"], "string");
    let v2 = json_of(&documents.v2());
    let inner = &v2["definitions"]["com.example.v1.Toy"]["properties"]["inner"];
    assert_eq!(inner.get("properties"), None, "kubectl would refuse other fields");
}

/// Go drops these values when it writes a document again.
#[test]
fn v3_documents_have_no_nulls_and_no_empty_lists() {
    fn check(value: &Value, at: &str) {
        match value {
            Value::Object(map) => {
                assert!(!map.is_empty() || at == "default", "{at}");
                map.iter().for_each(|(key, below)| check(below, key));
            }
            Value::Array(list) => {
                assert!(!list.is_empty(), "{at}");
                list.iter().for_each(|below| check(below, at));
            }
            other => assert!(!other.is_null(), "{at}"),
        }
    }
    let documents = documents();
    for path in documents.entries.keys() {
        check(&json_of(&documents.v3(path).unwrap()), path);
    }
}

#[test]
fn paths_without_resources_have_documents_too() {
    let documents = documents();
    for (path, id, response) in [
        ("api", "getCoreAPIVersions", "apis.meta.v1.APIVersions"),
        ("apis", "getAPIVersions", "apis.meta.v1.APIGroupList"),
        ("apis/apps", "getAppsAPIGroup", "apis.meta.v1.APIGroup"),
        (
            "apis/rbac.authorization.k8s.io",
            "getRbacAuthorizationAPIGroup",
            "apis.meta.v1.APIGroup",
        ),
        ("version", "getCodeVersion", "version.Info"),
    ] {
        let document = json_of(&documents.v3(path).unwrap());
        let get = &document["paths"][format!("/{path}/")]["get"];
        assert_eq!(get["operationId"], id);
        let name = format!("io.k8s.apimachinery.pkg.{response}");
        let schema = &get["responses"]["200"]["content"]["application/json"]["schema"];
        assert_eq!(schema["$ref"], format!("#/components/schemas/{name}"));
        assert!(document["components"]["schemas"][name]["required"].is_array());
    }
}

#[test]
fn shared_types_name_only_the_core_version_and_that_of_their_document() {
    let document = json_of(&documents().v3("apis/apps/v1").unwrap());
    for kind in ["DeleteOptions", "WatchEvent"] {
        let schema =
            &document["components"]["schemas"][format!("io.k8s.apimachinery.pkg.apis.meta.v1.{kind}")];
        let kinds = ["", "apps"].map(|group| json!({"group": group, "version": "v1", "kind": kind}));
        assert_eq!(schema["x-kubernetes-group-version-kind"], json!(kinds));
    }
}
