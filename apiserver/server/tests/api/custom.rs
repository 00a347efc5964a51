//! Custom resources, from the creation of their CRD to its deletion.

use crate::cluster::{Client, Cluster, until};
use crate::webhook_server::{WebhookServer, patched};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub const TOYS: &str = "/apis/example.com/v1/namespaces/default/toys";

/// Toys in two versions, with a status and a scale.
pub fn crd(plural: &str, kind: &str) -> Value {
    let spec = json!({"type": "object", "required": ["size"], "properties": {
        "size": {"type": "integer", "minimum": 0, "maximum": 10},
        "color": {"type": "string", "default": "red"}}});
    let status = json!({"type": "object", "properties": {
        "replicas": {"type": "integer"}, "selector": {"type": "string"}}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "description": "A toy",
        "properties": {"spec": spec, "status": status}}});
    let subresources = json!({"status": {}, "scale": {"specReplicasPath": ".spec.size",
        "statusReplicasPath": ".status.replicas", "labelSelectorPath": ".status.selector"}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.example.com")},
        "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"plural": plural, "kind": kind, "shortNames": [format!("{plural}short")], "categories": ["all"]},
            "versions": [
                {"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": subresources,
                    "selectableFields": [{"jsonPath": ".spec.color"}],
                    "additionalPrinterColumns": [{"name": "Size", "type": "integer", "jsonPath": ".spec.size"}]},
                {"name": "v1beta1", "served": true, "storage": false, "schema": schema},
            ]},
    })
}

/// Toys that may have any field.
pub fn schemaless_toys() -> Value {
    let mut crd = crd("toys", "Toy");
    crd["spec"]["versions"] = json!([{"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]);
    crd
}

/// Creates a CRD and waits until it is established.
pub async fn define(client: &Client, crd: Value) {
    let created = client.create(CRDS, crd).await;
    let path = format!("{CRDS}/{}", created["metadata"]["name"].as_str().expect("a name"));
    until(&format!("{path} is established"), async || {
        let (_, found) = client.get(&path).await;
        let conditions = found["status"]["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        conditions
            .iter()
            .any(|condition| condition["type"] == "Established" && condition["status"] == "True")
    })
    .await;
}

pub fn toy(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Toy", "metadata": {"name": name}, "spec": spec})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crd_serves_its_resources_like_built_in_ones() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    assert_eq!(client.get(TOYS).await.0, 404);
    define(&client, crd("toys", "Toy")).await;
    let mut watch = client.watch(&format!("{TOYS}?watch=true")).await;

    let created = client
        .create(TOYS, toy("a", json!({"size": 2, "unknown": 1})))
        .await;
    assert_eq!(created["spec"], json!({"size": 2, "color": "red"}));
    assert_eq!(created["metadata"]["generation"], 1);
    let (code, rejected) = client.post(TOYS, toy("b", json!({"size": 11}))).await;
    assert_eq!((code, &rejected["reason"]), (422, &json!("Invalid")));
    assert_eq!(
        rejected["message"],
        "Toy.example.com \"b\" is invalid: spec.size: Invalid value: 11: spec.size in body should be less than or equal to 10"
    );
    let strict = format!("{TOYS}?fieldValidation=Strict");
    let (code, rejected) = client
        .post(&strict, toy("b", json!({"size": 1, "unknown": 1})))
        .await;
    assert_eq!(code, 400, "{rejected}");
    assert!(
        rejected["message"]
            .as_str()
            .is_some_and(|text| text.contains("unknown field \"spec.unknown\""))
    );

    // Writes: merge patch, status, scale, server-side apply; a strategic patch isn't for custom resources.
    let path = format!("{TOYS}/a");
    let (code, patched) = client.merge(&path, &json!({"spec": {"size": 3}})).await;
    assert_eq!((code, &patched["metadata"]["generation"]), (200, &json!(2)));
    let status = json!({"spec": {"size": 9}, "status": {"replicas": 1, "selector": "app=a"}});
    let (code, patched) = client.merge(&format!("{path}/status"), &status).await;
    assert_eq!((code, &patched["spec"]["size"]), (200, &json!(3)));
    let (code, scale) = client.get(&format!("{path}/scale")).await;
    assert_eq!((code, &scale["kind"]), (200, &json!("Scale")));
    assert_eq!(
        (&scale["spec"]["replicas"], &scale["status"]),
        (&json!(3), &json!({"replicas": 1, "selector": "app=a"}))
    );
    let (code, _) = client
        .merge(&format!("{path}/scale"), &json!({"spec": {"replicas": 5}}))
        .await;
    assert_eq!(code, 200);
    let strategic = "application/strategic-merge-patch+json";
    assert_eq!(
        client.typed(Method::PATCH, &path, strategic, &json!({})).await.0,
        415
    );
    let apply = "application/apply-patch+yaml";
    let applied = toy("a", json!({"size": 5, "color": "blue"}));
    let (code, conflict) = client
        .typed(Method::PATCH, &format!("{path}?fieldManager=me"), apply, &applied)
        .await;
    assert_eq!(
        (code, &conflict["reason"]),
        (409, &json!("Conflict")),
        "{conflict}"
    );
    let forced = format!("{path}?fieldManager=me&force=true");
    let (code, applied) = client.typed(Method::PATCH, &forced, apply, &applied).await;
    assert_eq!(
        (code, &applied["spec"]),
        (200, &json!({"size": 5, "color": "blue"}))
    );

    // Reads: the other version, selectors, tables, discovery.
    let (_, other) = client.get(&path.replace("/v1/", "/v1beta1/")).await;
    assert_eq!(
        (&other["apiVersion"], &other["spec"]["size"]),
        (&json!("example.com/v1beta1"), &json!(5))
    );
    let (_, blue) = client
        .get(&format!("{TOYS}?fieldSelector=spec.color%3Dblue"))
        .await;
    assert_eq!(blue["items"].as_array().map(Vec::len), Some(1));
    let (_, red) = client
        .get(&format!("{TOYS}?fieldSelector=spec.color%3Dred"))
        .await;
    assert_eq!((&red["kind"], &red["items"]), (&json!("ToyList"), &json!([])));
    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let (_, _, body) = client.send(Method::GET, TOYS, &table, Bytes::new()).await;
    let table: Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(table["rows"][0]["cells"], json!(["a", 5]));
    let (_, resources) = client.get("/apis/example.com/v1").await;
    let names: Vec<&str> = resources["resources"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|resource| resource["name"].as_str())
        .collect();
    assert_eq!(names, ["toys", "toys/status", "toys/scale"]);
    let (_, document) = client.get("/openapi/v3/apis/example.com/v1").await;
    assert_eq!(
        document["components"]["schemas"]["com.example.v1.Toy"]["description"],
        "A toy"
    );

    assert_eq!(watch.next_name().await, ("ADDED".to_owned(), "a".to_owned()));
    assert_eq!(client.delete(&path).await.0, 200);
    loop {
        let (change, name) = watch.next_name().await;
        assert_eq!(name, "a");
        if change == "DELETED" {
            break;
        }
    }

    // An apply that names the deleted object by its UID doesn't bring it back.
    let mut deleted = toy("a", json!({"size": 5}));
    deleted["metadata"]["uid"] = created["metadata"]["uid"].clone();
    assert_eq!(client.typed(Method::PATCH, &forced, apply, &deleted).await.0, 409);
    assert_eq!(client.get(&path).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_crd_takes_its_objects_with_it() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    define(&client, crd("toys", "Toy")).await;
    let mut held = toy("held", json!({"size": 1}));
    held["metadata"]["finalizers"] = json!(["example.com/mine"]);
    client.create(TOYS, held).await;
    client.create(TOYS, toy("free", json!({"size": 1}))).await;
    let path = format!("{CRDS}/toys.example.com");
    let (code, deleting) = client.delete(&path).await;
    assert_eq!(code, 200);
    assert!(
        deleting["metadata"]["deletionTimestamp"].is_string(),
        "{deleting}"
    );
    until("the free toy is gone", async || {
        client.get(&format!("{TOYS}/free")).await.0 == 404
    })
    .await;
    let new = toy("new", json!({"size": 1}));
    assert_eq!(client.post(TOYS, new.clone()).await.0, 403);
    let applied = format!("{TOYS}/new?fieldManager=me");
    let apply = "application/apply-patch+yaml";
    assert_eq!(client.typed(Method::PATCH, &applied, apply, &new).await.0, 403);
    let free = json!({"metadata": {"finalizers": null}});
    let (code, _) = client.merge(&format!("{TOYS}/held"), &free).await;
    assert_eq!(code, 200);
    until("the definition is gone", async || {
        client.get(&path).await.0 == 404
    })
    .await;
    until("the resource is gone", async || client.get(TOYS).await.0 == 404).await;
    define(&client, crd("toys", "Toy")).await;
    assert_eq!(client.get(TOYS).await.1["items"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_crd_holds_at_once_on_every_replica() {
    let mut cluster = Cluster::start().await;
    cluster.add_server().await;
    let here = cluster.client();
    let there = cluster.client_to(1, Some(&cluster.admin()));
    define(&here, crd("toys", "Toy")).await;
    there.create(TOYS, toy("a", json!({"size": 1}))).await;
    let mut watch = there.watch(&format!("{TOYS}?watch=true")).await;
    assert_eq!(watch.next_name().await.1, "a");

    // After a new field with a default is added, existing objects show it, and watches start again.
    let path = format!("{CRDS}/toys.example.com");
    let (_, mut changed) = here.get(&path).await;
    let schema = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";
    let properties = changed.pointer_mut(schema).expect("a schema");
    properties["wheels"] = json!({"type": "integer", "default": 4});
    let (code, _) = here.json(Method::PUT, &path, &changed).await;
    assert_eq!(code, 200);
    until("the default shows", async || {
        there.get(&format!("{TOYS}/a")).await.1["spec"]["wheels"] == 4
    })
    .await;
    let (_, listed) = there.get(TOYS).await;
    assert_eq!(listed["items"][0]["spec"]["wheels"], 4);
    while watch.next().await.is_some() {}

    // A second CRD claims names that are taken.
    let mut rival = crd("rivals", "Toy");
    rival["spec"]["names"]["listKind"] = json!("RivalList");
    here.create(CRDS, rival).await;
    until("the conflict is told", async || {
        let (_, rival) = here.get(&format!("{CRDS}/rivals.example.com")).await;
        rival["status"]["conditions"][0]["reason"] == "KindConflict"
    })
    .await;
    assert_eq!(here.get("/apis/example.com/v1/rivals").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_version_has_its_own_fields_and_an_empty_patch_migrates_the_stored_one() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let mut toys = crd("toys", "Toy");
    let fields = &mut toys["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
    fields["status"]["default"] = json!({"replicas": 0});
    fields["spec"]["properties"]["wheels"] = json!({"type": "integer"});
    define(&client, toys).await;
    let created = client
        .create(TOYS, toy("a", json!({"size": 1, "wheels": 4})))
        .await;
    assert_eq!(created["status"], json!({"replicas": 0}));
    let beta = TOYS.replace("/v1/", "/v1beta1/");
    let (_, older) = client.get(&format!("{beta}/a")).await;
    assert_eq!(older["spec"], json!({"size": 1, "color": "red"}));
    let mut other = toy("b", json!({"size": 1}));
    other["apiVersion"] = json!("example.com/v1beta1");
    assert_eq!(
        client.create(&beta, other).await["status"],
        json!({"replicas": 0})
    );

    let path = format!("{TOYS}/b");
    let touch = async || client.merge(&path, &json!({})).await.1["metadata"]["resourceVersion"].clone();
    let before = touch().await;
    assert_eq!(touch().await, before);
    let swap = json!([{"op": "replace", "path": "/spec/versions/0/storage", "value": false},
        {"op": "replace", "path": "/spec/versions/1/storage", "value": true}]);
    let definition = format!("{CRDS}/toys.example.com");
    let (code, changed) = client
        .typed(Method::PATCH, &definition, "application/json-patch+json", &swap)
        .await;
    assert_eq!(code, 200, "{changed}");
    until("the toy is written again", async || touch().await != before).await;
}

/// Builds the response to a `ConversionReview` of toys. `size` in v1 is `length` in v1beta1.
pub fn converted_toys(request: &Value) -> Value {
    let wanted = &request["desiredAPIVersion"];
    let (from, to) = if wanted == "example.com/v1" {
        ("length", "size")
    } else {
        ("size", "length")
    };
    let mut objects = request["objects"].clone();
    for object in objects.as_array_mut().into_iter().flatten() {
        object["apiVersion"] = wanted.clone();
        let number = object["spec"][from].take();
        object["spec"] = json!({to: number});
    }
    json!({"result": {"status": "Success"}, "convertedObjects": objects})
}

/// Toys with a size in v1 and a length in v1beta1, converted by the webhook.
pub fn toys_in_two_versions(webhook: &WebhookServer) -> Value {
    let mut toys = crd("toys", "Toy");
    let older = json!({"type": "object", "properties": {"spec": {"type": "object",
        "properties": {"length": {"type": "integer"}}}}});
    toys["spec"]["versions"][1]["schema"]["openAPIV3Schema"] = older;
    toys["spec"]["versions"][1]["selectableFields"] = json!([{"jsonPath": ".spec.length"}]);
    let client_config = webhook.hook("unused", &["*"], &["*"], &json!({}))["clientConfig"].clone();
    toys["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {"clientConfig": client_config,
        "conversionReviewVersions": ["v1"]}});
    toys
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_converts_between_the_versions_of_a_resource() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let webhook = WebhookServer::start(&cluster, |request| {
        if request["path"] == "/double" {
            let size = request["object"]["spec"]["size"].as_i64().expect("a toy of v1");
            return patched(&json!([{"op": "replace", "path": "/spec/size", "value": size * 2}]));
        }
        converted_toys(request)
    })
    .await;
    define(&client, toys_in_two_versions(&webhook)).await;

    let beta = TOYS.replace("/v1/", "/v1beta1/");
    client.create(TOYS, toy("a", json!({"size": 3}))).await;
    let mut other = toy("b", json!({"length": 4}));
    other["apiVersion"] = json!("example.com/v1beta1");
    let created = client.create(&beta, other).await;
    assert_eq!(created["spec"], json!({"length": 4}));
    assert_eq!(client.get(&format!("{TOYS}/b")).await.1["spec"]["size"], 4);
    assert_eq!(
        client.get(&format!("{beta}/a")).await.1["spec"],
        json!({"length": 3})
    );
    let (_, listed) = client.get(&beta).await;
    assert_eq!(
        (
            &listed["items"][0]["spec"]["length"],
            &listed["items"][1]["spec"]["length"]
        ),
        (&json!(3), &json!(4))
    );
    let mut watch = client.watch(&format!("{beta}?watch=true")).await;
    let event = watch.next().await.expect("an event");
    assert_eq!(event["object"]["spec"]["length"], 3);

    // Only the converted object has the field.
    let (_, four) = client.get(&format!("{beta}?fieldSelector=spec.length=4")).await;
    assert_eq!(four["items"].as_array().map(Vec::len), Some(1), "{four}");
    assert_eq!(four["items"][0]["metadata"]["name"], "b");
    let mut threes = client
        .watch(&format!("{beta}?watch=true&fieldSelector=spec.length=3"))
        .await;
    assert_eq!(threes.next_name().await, ("ADDED".to_owned(), "a".to_owned()));
    for (name, size) in [("b", 3), ("a", 5)] {
        let change = json!({"spec": {"size": size}});
        let (code, _) = client.merge(&format!("{TOYS}/{name}"), &change).await;
        assert_eq!(code, 200);
    }
    assert_eq!(threes.next_name().await, ("ADDED".to_owned(), "b".to_owned()));
    assert_eq!(threes.next_name().await, ("DELETED".to_owned(), "a".to_owned()));

    // An admission webhook for v1 gets objects of v1, whatever the client sends.
    let rules = json!({"rules": [{"operations": ["CREATE"], "apiGroups": ["example.com"], "apiVersions": ["v1"],
        "resources": ["toys"]}]});
    let hooks =
        json!({"metadata": {"name": "double"}, "webhooks": [webhook.hook("double", &[], &[], &rules)]});
    let path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
    client.create(path, hooks).await;
    let mut toy = toy("c", json!({"length": 5}));
    toy["apiVersion"] = json!("example.com/v1beta1");
    until("the length is doubled", async || {
        let (_, shown) = client.post(&format!("{beta}?dryRun=All"), toy.clone()).await;
        shown["spec"]["length"] == 10
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_add_no_unknown_fields_to_embedded_metadata() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let bare = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {}});
    let with = |metadata| json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
    let embedded = |key: &str, value| {
        json!({"type": "object", "x-kubernetes-embedded-resource": true,
            "x-kubernetes-preserve-unknown-fields": true, key: value})
    };
    let text = json!({"type": "string", "default": "a"});
    let by_field = json!({"metadata": {"type": "object", "properties": {"name": text, "color": text}}});
    let mut crd = schemaless_toys();
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = json!({"spec": {"type": "object",
        "properties": {"whole": embedded("default", with(json!({"name": "a", "color": "a"}))),
            "parts": embedded("properties", by_field)}}});
    define(&client, crd).await;
    let created = client.create(TOYS, toy("t", json!({"parts": bare}))).await;
    let named = with(json!({"name": "a"}));
    assert_eq!(created["spec"], json!({"whole": named, "parts": named}));
}

/// Returns a schemaless CRD in a group of Kubernetes.
fn unapproved(plural: &str, group: &str, kind: &str) -> Value {
    let mut crd = schemaless_toys();
    crd["metadata"] = json!({"name": format!("{plural}.{group}"),
        "annotations": {"api-approved.kubernetes.io": "unapproved"}});
    crd["spec"]["group"] = json!(group);
    crd["spec"]["names"] = json!({"plural": plural, "kind": kind});
    crd
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crd_with_a_built_in_name_leaves_the_resource_and_its_objects_alone() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
    let created = client.create_named(policies, "a").await;
    for (plural, kind) in [("networkpolicies", "Other"), ("others", "NetworkPolicy")] {
        define(&client, unapproved(plural, "networking.k8s.io", kind)).await;
        let others = client.get("/apis/networking.k8s.io/v1/others").await;
        assert_eq!(others.0, 404);
        let path = format!("{CRDS}/{plural}.networking.k8s.io");
        assert_eq!(client.delete(&path).await.0, 200);
        until("the CRD is gone", async || client.get(&path).await.0 == 404).await;
        assert_eq!(client.get(&format!("{policies}/a")).await, (200, created.clone()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crd_replaces_no_built_in_definition_of_openapi() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    define(&client, unapproved("pods", "core.api.k8s.io", "Pod")).await;
    assert_eq!(client.get("/apis/core.api.k8s.io/v1/pods").await.0, 200);
    let (_, document) = client.get("/openapi/v2").await;
    let group = |name: &str| &document["definitions"][name]["x-kubernetes-group-version-kind"][0]["group"];
    assert_eq!(group("io.k8s.api.core.v1.Pod"), "");
    assert_eq!(group("io.k8s.api.core.v1.Pod_v2"), "core.api.k8s.io");
    let accept = [(
        "accept",
        "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
    )];
    let (_, _, encoded) = client
        .send(Method::GET, "/openapi/v2", &accept, Bytes::new())
        .await;
    assert!(String::from_utf8_lossy(&encoded).contains("- group: core.api.k8s.io\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_upstream_refuses_of_a_custom_resource_changes_nothing() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let mut toys = crd("toys", "Toy");
    toys["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["required"] = json!([]);
    define(&client, toys).await;
    let path = format!("{TOYS}/a?fieldManager=me");
    let apply = [("content-type", "application/apply-patch+yaml")];
    let mut nameless = toy("a", json!({"size": 1}));
    nameless["metadata"] = json!({});
    let body = nameless.to_string().into();
    assert_eq!(client.send(Method::PATCH, &path, &apply, body).await.0, 400);
    let mut stale = toy("a", json!({}));
    stale["metadata"]["resourceVersion"] = json!("7");
    assert_eq!(client.post(TOYS, stale).await.0, 500);
    let mut kindless = toy("a", json!({}));
    kindless["kind"] = json!("");
    assert_eq!(client.post(TOYS, kindless).await.0, 400);
    assert_eq!(client.get(&format!("{TOYS}/a")).await.0, 404);

    // Without replicas, its operator runs a default.
    client.create(TOYS, toy("a", json!({}))).await;
    client
        .merge(&format!("{TOYS}/a"), &json!({"spec": {"size": null}}))
        .await;
    let scale = format!("{TOYS}/a/scale");
    assert_eq!(client.get(&scale).await.0, 500);
    assert_eq!(
        client
            .merge(&scale, &json!({"metadata": {"labels": {"a": "b"}}}))
            .await
            .0,
        400
    );
    assert_eq!(
        client.merge(&scale, &json!({"spec": {"replicas": 2}})).await.0,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_applied_null_that_the_schema_forbids_is_refused_and_changes_nothing() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    define(&client, crd("toys", "Toy")).await;
    let path = format!("{TOYS}/a?fieldManager=me");
    let apply = async |spec| {
        let kind = "application/apply-patch+yaml";
        client.typed(Method::PATCH, &path, kind, &toy("a", spec)).await
    };
    assert_eq!(apply(json!({"size": 1})).await.0, 201);
    let (code, refusal) = apply(json!({"size": null})).await;
    assert_eq!(code, 422, "{refusal}");
    assert_eq!(refusal["details"]["causes"][0]["field"], "spec.size");
    assert_eq!(client.get(&format!("{TOYS}/a")).await.1["spec"]["size"], 1);
}
