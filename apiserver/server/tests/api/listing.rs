//! Lists: pages, selectors, resource versions, views.

use crate::cluster::{Cluster, MAPS, until};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

fn names(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().map_or(&[][..], Vec::as_slice);
    items
        .iter()
        .map(|item| item["metadata"]["name"].as_str().unwrap_or_default().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_paged_at_one_revision_and_narrowed_by_selectors() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    for (index, tier) in ["front", "back", "front", "back", "front"].iter().enumerate() {
        let map = json!({"metadata": {"name": format!("m{index}"), "labels": {"tier": tier}}});
        client.create(MAPS, map).await;
    }
    let (_, first) = client.get(&format!("{MAPS}?limit=2")).await;
    assert_eq!(names(&first), ["m0", "m1"]);
    assert_eq!(first["metadata"]["remainingItemCount"], 3);
    let revision = first["metadata"]["resourceVersion"].clone();
    // An object that is created after the first page isn't in the later pages.
    client.create_named(MAPS, "m9").await;
    let token = first["metadata"]["continue"]
        .as_str()
        .expect("a token")
        .to_owned();
    let (_, second) = client.get(&format!("{MAPS}?limit=2&continue={token}")).await;
    assert_eq!(names(&second), ["m2", "m3"]);
    assert_eq!(second["metadata"]["resourceVersion"], revision);
    assert_eq!(second["metadata"]["remainingItemCount"], 1);
    let token = second["metadata"]["continue"]
        .as_str()
        .expect("a token")
        .to_owned();
    let (_, last) = client.get(&format!("{MAPS}?limit=2&continue={token}")).await;
    assert_eq!(names(&last), ["m4"]);
    assert!(last["metadata"].get("continue").is_none());
    let (_, selected) = client
        .get(&format!("{MAPS}?labelSelector=tier%3Dfront&limit=2"))
        .await;
    assert_eq!(names(&selected), ["m0", "m2"]);
    assert!(selected["metadata"].get("remainingItemCount").is_none());
    let token = selected["metadata"]["continue"]
        .as_str()
        .expect("a token")
        .to_owned();
    let (_, selected) = client
        .get(&format!(
            "{MAPS}?labelSelector=tier%3Dfront&limit=2&continue={token}"
        ))
        .await;
    assert_eq!(names(&selected), ["m4"]);
    // The selector isn't evaluated beyond a full page, so that page has a token although nothing
    // else matches.
    let backs = format!("{MAPS}?labelSelector=tier%3Dback&limit=2");
    let (_, selected) = client.get(&backs).await;
    assert_eq!(names(&selected), ["m1", "m3"]);
    let token = selected["metadata"]["continue"].as_str().expect("a token");
    let (_, selected) = client.get(&format!("{backs}&continue={token}")).await;
    assert!(names(&selected).is_empty());
    assert!(selected["metadata"].get("continue").is_none());
    let (_, by_name) = client
        .get("/api/v1/configmaps?fieldSelector=metadata.name%3Dm3")
        .await;
    assert_eq!(names(&by_name), ["m3"]);
    let exact = format!(
        "{MAPS}?resourceVersion={}&resourceVersionMatch=Exact",
        revision.as_str().expect("text")
    );
    assert_eq!(names(&client.get(&exact).await.1).len(), 5);
    let (code, status) = client.get(&format!("{MAPS}?resourceVersion=999999")).await;
    assert_eq!((code, &status["reason"]), (504, &json!("Timeout")), "{status}");
    // Writes are in every list that begins after them.
    for index in 0..20 {
        let name = format!("fast{index}");
        client.create(MAPS, json!({"metadata": {"name": name}})).await;
        assert!(names(&client.get(MAPS).await.1).contains(&name));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_metadata_yaml_and_protobuf_are_other_views_of_the_same() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    client
        .create(MAPS, json!({"metadata": {"name": "m"}, "data": {"a": "b"}}))
        .await;
    let get = async |accept: &'static str, path: &str| {
        let (status, headers, body) = client
            .send(Method::GET, path, &[("accept", accept)], Bytes::new())
            .await;
        assert_eq!(status.as_u16(), 200, "{accept}");
        (headers["content-type"].to_str().expect("text").to_owned(), body)
    };
    let (kind, table) = get(
        "application/json;as=Table;v=v1;g=meta.k8s.io,application/json",
        MAPS,
    )
    .await;
    assert_eq!(kind, "application/json");
    let table: Value = serde_json::from_slice(&table).expect("JSON");
    assert_eq!(table["kind"], "Table");
    assert_eq!(table["columnDefinitions"][0]["name"], "Name");
    assert_eq!(table["rows"][0]["cells"][0], "m");
    let (_, partial) = get(
        "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
        MAPS,
    )
    .await;
    let partial: Value = serde_json::from_slice(&partial).expect("JSON");
    assert_eq!(partial["kind"], "PartialObjectMetadataList");
    assert!(partial["items"][0].get("data").is_none());
    let (kind, yaml) = get("application/yaml", &format!("{MAPS}/m")).await;
    assert_eq!(kind, "application/yaml");
    assert!(String::from_utf8_lossy(&yaml).contains("a: b"));
    let (kind, protobuf) = get("application/vnd.kubernetes.protobuf", &format!("{MAPS}/m")).await;
    assert_eq!(kind, "application/vnd.kubernetes.protobuf");
    assert!(protobuf.starts_with(b"k8s\0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_ends_lists_of_the_past() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    for name in ["a", "b", "c"] {
        client.create(MAPS, json!({"metadata": {"name": name}})).await;
    }
    let (_, first) = client.get(&format!("{MAPS}?limit=1")).await;
    let token = |list: &Value| {
        list["metadata"]["continue"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let next = format!("{MAPS}?limit=1&continue={}", token(&first));
    assert_eq!(names(&client.get(&next).await.1), ["b"]);

    // The store is compacted below, as another replica would do it.
    let later = client.create_named(MAPS, "d").await;
    let revision = later["metadata"]["resourceVersion"].as_str().expect("a revision");
    cluster.etcd().etcdctl(&["put", "compact_rev_key", revision]);
    cluster.etcd().etcdctl(&["compaction", revision]);
    until("the token has expired", async || client.get(&next).await.0 == 410).await;
    let (_, expired) = client.get(&next).await;
    let next = format!("{MAPS}?limit=1&continue={}", token(&expired));
    let (_, second) = client.get(&next).await;
    assert_eq!(names(&second), ["b"]);
    assert_ne!(
        second["metadata"]["resourceVersion"],
        first["metadata"]["resourceVersion"]
    );
    assert_eq!(second["metadata"]["remainingItemCount"], 2);
}

/// Upstream has no watch cache for Events, so a list at `resourceVersion=0` obeys its limit.
#[tokio::test(flavor = "multi_thread")]
async fn events_are_listed_from_the_store_and_watched_from_that_list() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    let event = |name: &str| json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}});
    for name in ["e1", "e2"] {
        client.create(EVENTS, event(name)).await;
    }
    let (_, first) = client.get(&format!("{EVENTS}?resourceVersion=0&limit=1")).await;
    assert_eq!(names(&first), ["e1"]);
    client.create(EVENTS, event("e3")).await;
    let token = first["metadata"]["continue"].as_str().expect("a token");
    let (_, second) = client.get(&format!("{EVENTS}?continue={token}")).await;
    assert_eq!(names(&second), ["e2"]);
    let (code, _) = client.get(&format!("{EVENTS}?resourceVersion=999999999")).await;
    assert_eq!(code, 504);

    let version = first["metadata"]["resourceVersion"].as_str().expect("a version");
    let mut watch = client
        .watch(&format!("{EVENTS}?watch=true&resourceVersion={version}"))
        .await;
    let added = watch.next().await.expect("an event");
    assert_eq!(
        (&added["type"], &added["object"]["metadata"]["name"]),
        (&json!("ADDED"), &json!("e3"))
    );
    assert_eq!(names(&client.get(EVENTS).await.1), ["e1", "e2", "e3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_apply_to_component_statuses() {
    let cluster = Cluster::start().await;
    for (query, count) in [
        ("", 3),
        ("labelSelector=a", 0),
        ("fieldSelector=metadata.name%3Detcd-0", 1),
    ] {
        let (_, list) = cluster
            .client()
            .get(&format!("/api/v1/componentstatuses?{query}"))
            .await;
        assert_eq!(list["items"].as_array().map(Vec::len), Some(count), "{query}");
    }
}
