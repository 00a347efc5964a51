//! After a failure of the store, nothing is lost and the API server continues without a restart.

use crate::cluster::{Client, Cluster, MAPS, eventually};
use crate::store::{Etcd, Store};
use anyhow::ensure;
use apiserver_server::ApiServer;
use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn caches_serve_nothing_without_the_store_and_watches_resume_when_it_is_back() {
    let mut cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    client.create_named(MAPS, "before").await;
    let mut watch = client.watch(&format!("{MAPS}?watch=1")).await;
    let added = watch.next().await.expect("an event");
    let version = added["object"]["metadata"]["resourceVersion"].as_str();
    let resumed = format!("{MAPS}?watch=1&resourceVersion={}", version.expect("a version"));
    cluster.etcd_mut().kill();
    readiness(&client, "", "[-]etcd failed").await;
    assert_eq!(watch.next().await, None, "a watch without a source ends");
    let any = format!("{MAPS}?resourceVersion=0");
    for path in [&resumed, &any, &format!("{MAPS}/before?resourceVersion=0")] {
        let (status, headers, _) = client.send(Method::GET, path, &[], Bytes::new()).await;
        assert_eq!(status, StatusCode::TOO_MANY_REQUESTS, "{path}");
        assert_eq!(headers["retry-after"], "1");
    }
    assert_eq!(client.text("/metrics").await.0, 200);
    // A write waits for the store.
    let waiting = {
        let client = client.clone();
        tokio::spawn(async move { client.post(MAPS, json!({"metadata": {"name": "during"}})).await })
    };
    cluster.etcd_mut().restart().await;
    let (code, status) = waiting.await.expect("an answer");
    assert_eq!(code, 201, "{status}");
    // The history is kept, so no client has to list again.
    let mut watch = client.watch(&resumed).await;
    assert_eq!(watch.next_name().await, ("ADDED".to_owned(), "during".to_owned()));
    let (_, list) = client.get(MAPS).await;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(2));
}

/// The text of `/readyz` as soon as it contains `wanted`.
async fn readiness(client: &Client, query: &str, wanted: &str) -> String {
    eventually(async || {
        let path = format!("/readyz{query}");
        let (_, _, body) = client.send(Method::GET, &path, &[], Bytes::new()).await;
        let text = String::from_utf8_lossy(&body).into_owned();
        ensure!(text.contains(wanted), "{wanted:?} isn't in {text}");
        Ok(text)
    })
    .await
}

/// After a failover, the server must neither use another cluster's store nor report that it is ready.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_never_uses_the_store_of_another_cluster() {
    let mut cluster = Cluster::only_etcd().await;
    let other = Etcd::start().await;
    cluster.stores = Some(vec![cluster.etcd().address.clone(), other.address.clone()]);
    cluster.add_server().await;
    let client = cluster.client();
    client.create_named(MAPS, "precious").await;
    let rejected = format!("refused {}: it belongs to another store", other.address);
    let text = readiness(&client, "?verbose", &rejected).await;
    assert!(text.contains("[+]etcd ok"), "{text}");
    // A fresh server finds the store in use, wherever it stands in the list.
    cluster.stores = Some(vec![other.address.clone(), cluster.etcd().address.clone()]);
    cluster.add_server().await;
    let admin = cluster.admin();
    let second = cluster.client_to(1, Some(&admin));
    assert_eq!(second.get(&format!("{MAPS}/precious")).await.0, 200);
    // This fills the caches of admission, without which a write doesn't get as far as the store.
    second.create_named(MAPS, "second").await;

    cluster.etcd_mut().kill();
    let refuses = async |client: &Client| {
        let text = readiness(client, "", "[-]etcd failed").await;
        assert!(text.contains(&rejected), "{text}");
        let (code, status) = client.post(MAPS, json!({"metadata": {"name": "stray"}})).await;
        assert_eq!(code, 503, "{status}");
    };
    tokio::join!(refuses(&client), refuses(&second));
    cluster.etcd_mut().restart().await;
    cluster.ready(0).await;
    assert_eq!(client.get(&format!("{MAPS}/precious")).await.0, 200);
    assert_eq!(client.get(&format!("{MAPS}/stray")).await.0, 404);

    // The other store contains nothing of this cluster and seems to be empty.
    let mut theirs = Cluster::only_etcd().await;
    theirs.stores = Some(vec![other.address.clone()]);
    theirs.add_server().await;
    assert_eq!(theirs.client().get(&format!("{MAPS}/precious")).await.0, 404);
}

/// A running server adapts when the store's data is replaced.
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_store_is_followed_without_an_operator() {
    let mut cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    client.create_named(MAPS, "kept").await;
    cluster.etcd().save();
    client.create_named(MAPS, "lost").await;
    cluster.etcd_mut().restore().await;
    eventually(async || {
        let (code, list) = client.get(MAPS).await;
        let names = list["items"].as_array().map(|items| {
            let names = items.iter().map(|item| item["metadata"]["name"].to_string());
            names.collect::<String>()
        });
        ensure!(
            code == 200 && names.as_deref() == Some("\"kept\""),
            "{code} {names:?}"
        );
        Ok(())
    })
    .await;
    client.create_named(MAPS, "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_keeps_the_cluster_id_refills_the_caches() {
    let mut cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    cluster.etcd().save();
    // The restored store must stay below these revisions, although the server writes by itself.
    for _ in 0..100 {
        client
            .create(MAPS, json!({"metadata": {"generateName": "lost-"}}))
            .await;
    }
    let (_, before) = client.get(MAPS).await;
    cluster.etcd_mut().restore_as("etcd-cluster").await;
    let new = json!({"metadata": {"name": "new"}});
    crate::cluster::until("the store is back", async || {
        matches!(client.post(MAPS, new.clone()).await.0, 201 | 409)
    })
    .await;
    let (_, list) = client.get(MAPS).await;
    assert_eq!(list["items"][0]["metadata"]["name"], "new", "{list}");
    let undone = before["metadata"]["resourceVersion"]
        .as_str()
        .expect("a revision");
    let mut watch = client
        .watch(&format!("{MAPS}?watch=1&resourceVersion={undone}"))
        .await;
    assert_eq!(watch.next().await.expect("an event")["object"]["code"], 410);
}

/// A server continues with members that it didn't know when it started.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_join_are_used_and_those_that_leave_are_not() {
    let mut cluster = Cluster::new(Store::Etcd(Etcd::start_first_of_several().await));
    let first = cluster.etcd().address.clone();
    cluster.stores = Some(vec![first.clone()]);
    cluster.add_server_with(ApiServer::with_member_sync).await;
    let client = cluster.client();
    client.create_named(MAPS, "before").await;
    let mut watch = client.watch(&format!("{MAPS}?watch=1")).await;
    assert_eq!(watch.next_name().await, ("ADDED".to_owned(), "before".to_owned()));

    let second = cluster.etcd().grow().await;
    members(&client, &[&first, &second.address]).await;
    // The removed member, the only one in the server's configuration, stops by itself.
    second.remove("default").await;
    members(&client, &[&second.address]).await;
    cluster.etcd_mut().kill();
    client.create_named(MAPS, "after").await;
    assert_eq!(watch.next_name().await, ("ADDED".to_owned(), "after".to_owned()));
    assert_eq!(client.get(&format!("{MAPS}/before")).await.0, 200);
}

/// Waits until the server uses exactly these endpoints.
async fn members(client: &Client, wanted: &[&str]) {
    eventually(async || {
        let (_, response) = client.get("/console/api/store").await;
        let shown = response["members"].as_array().into_iter().flatten();
        let mut shown: Vec<&str> = shown.filter_map(|member| member["endpoint"].as_str()).collect();
        shown.sort_unstable();
        let mut wanted = wanted.to_vec();
        wanted.sort_unstable();
        ensure!(shown == wanted, "{response}");
        Ok(())
    })
    .await;
}
