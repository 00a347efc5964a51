//! Users without permissions get nothing from any resource, verb or format.

use crate::aggregation::with_things;
use crate::cluster::{Client, until};
use http::Method;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use trireme_tls::Usage;

/// The reviews that every authenticated user may request about itself.
const OPEN: [&str; 3] = [
    "selfsubjectaccessreviews",
    "selfsubjectrulesreviews",
    "selfsubjectreviews",
];
const BODIES: [&str; 3] = [
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
];
const PATCHES: [&str; 4] = [
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
];
/// Forms in which objects are read.
const VIEWS: [&str; 5] = [
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
    "application/json;as=Table;v=v1;g=meta.k8s.io",
    "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
];

struct Attempt {
    method: Method,
    path: String,
    /// The media type for `content-type`, or for `accept` if the request has no body.
    header: (&'static str, &'static str),
}

/// Everything that can be tried with one resource or subresource of a discovery document.
fn attempts(base: &str, resource: &Value) -> Vec<Attempt> {
    let name = resource["name"].as_str().expect("a name");
    let (plural, subresource) = name.split_once('/').unwrap_or((name, ""));
    if OPEN.contains(&plural) {
        return Vec::new();
    }
    let namespaced = resource["namespaced"] == true;
    let within = if namespaced { "/namespaces/default" } else { "" };
    let all = format!("{base}{within}/{plural}");
    let one = match subresource {
        "" => format!("{all}/x"),
        subresource => format!("{all}/x/{subresource}"),
    };
    let whole = subresource.is_empty();
    let verbs = resource["verbs"].as_array().expect("verbs").iter();
    let mut found = Vec::new();
    let mut add = |method: Method, path: &str, header: &'static str, forms: &[&'static str]| {
        found.extend(forms.iter().map(|form| Attempt {
            method: method.clone(),
            path: path.to_owned(),
            header: (header, form),
        }));
    };
    for verb in verbs.filter_map(Value::as_str) {
        match verb {
            "get" => add(Method::GET, &one, "accept", &VIEWS),
            "list" => {
                add(Method::GET, &all, "accept", &VIEWS);
                if namespaced {
                    add(Method::GET, &format!("{base}/{plural}"), "accept", &VIEWS[..1]);
                }
            }
            "watch" => {
                add(Method::GET, &format!("{all}?watch=true"), "accept", &VIEWS);
                let old = format!("{base}/watch{within}/{plural}");
                add(Method::GET, &old, "accept", &VIEWS[..1]);
            }
            "create" if whole => add(Method::POST, &all, "content-type", &BODIES),
            "create" => add(Method::POST, &one, "content-type", &BODIES),
            "update" => add(Method::PUT, &one, "content-type", &BODIES),
            "patch" => add(
                Method::PATCH,
                &format!("{one}?fieldManager=m"),
                "content-type",
                &PATCHES,
            ),
            "delete" => add(Method::DELETE, &one, "content-type", &BODIES),
            "deletecollection" => add(Method::DELETE, &all, "content-type", &BODIES),
            other => panic!("{name}: what is {other}?"),
        }
    }
    found
}

async fn group_versions(client: &Client) -> Vec<String> {
    let (_, groups) = client.get("/apis").await;
    let versions = groups["groups"].as_array().expect("groups").iter();
    let versions = versions.flat_map(|group| group["versions"].as_array().expect("versions"));
    let mut paths: Vec<String> = versions
        .map(|version| format!("/apis/{}", version["groupVersion"].as_str().expect("a version")))
        .collect();
    paths.push("/api/v1".to_owned());
    paths
}

/// Custom resources of both scopes, with every subresource and two versions.
async fn define(admin: &Client) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {
        "spec": {"type": "object", "properties": {"replicas": {"type": "integer"}}},
        "status": {"type": "object", "properties": {"replicas": {"type": "integer"}}}}}});
    for (plural, kind, scope) in [("boats", "Boat", "Namespaced"), ("seas", "Sea", "Cluster")] {
        let version = |name: &str, storage: bool| {
            json!({"name": name, "served": true, "storage": storage, "schema": schema, "subresources": {"status": {},
                "scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}}})
        };
        let crd = json!({"metadata": {"name": format!("{plural}.example.com")}, "spec": {"group": "example.com",
            "scope": scope, "names": {"plural": plural, "kind": kind},
            "versions": [version("v1", true), version("v1beta1", false)]}});
        admin
            .create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
            .await;
        until("the custom resource is served", async || {
            admin.get(&format!("/apis/example.com/v1/{plural}")).await.0 == 200
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_without_permissions_is_rejected_everywhere() {
    let (cluster, _serving) = with_things().await;
    let admin = cluster.client();
    define(&admin).await;
    let stranger = cluster.client_to(0, Some(&cluster.issue("stranger", "nobody", Usage::Client)));
    let mut tried = Vec::new();
    let mut names = BTreeSet::new();
    for base in group_versions(&admin).await {
        let (_, listed) = admin.get(&base).await;
        for resource in listed["resources"].as_array().expect("resources") {
            names.insert(format!("{base}/{}", resource["name"].as_str().expect("a name")));
            tried.extend(attempts(&base, resource));
        }
    }
    for name in [
        "/api/v1/pods/exec",
        "/apis/example.com/v1/boats",
        "/apis/example.com/v1/boats/scale",
        "/apis/example.com/v1beta1/boats/status",
        "/apis/example.com/v1/seas",
        "/apis/things.example.com/v1/things",
        "/apis/things.example.com/v1/things/status",
    ] {
        assert!(names.contains(name), "{name} is among them: {names:?}");
    }
    assert!(tried.len() > 1500, "only {} attempts", tried.len());
    let shares = tried.chunks(tried.len().div_ceil(16));
    let shares = shares.map(|attempts| not_rejected(&stranger, attempts));
    let wrong = futures::future::join_all(shares).await.concat();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Describes the attempts that got anything but a denial.
/// They share a connection, because a TLS handshake costs more than a request.
async fn not_rejected(stranger: &Client, attempts: &[Attempt]) -> Vec<String> {
    let (mut sender, connection) = stranger.connect().await;
    tokio::spawn(connection);
    let mut wrong = Vec::new();
    for Attempt { method, path, header } in attempts {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("host", &stranger.address)
            .header(header.0, header.1)
            .body(Full::default())
            .expect("a request");
        sender.ready().await.expect("the connection stays open");
        let response = sender.send_request(request).await.expect("a response");
        let status = response.status();
        let body = response.into_body().collect().await.expect("a body").to_bytes();
        // JSON quotes the name otherwise than protobuf and YAML do.
        let body = String::from_utf8_lossy(&body).replace('\\', "");
        if status != 403 || !body.contains("User \"stranger\" cannot ") {
            wrong.push(format!("{method} {path} {}: {status} {body}", header.1));
        }
    }
    wrong
}
