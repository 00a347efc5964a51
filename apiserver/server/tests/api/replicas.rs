//! Several API servers with one store behave like a single one.

use crate::cluster::{Cluster, MAPS, eventually};
use anyhow::ensure;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::{BoxedIo, Listener, Network, TokioNetwork};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn what_one_replica_writes_the_other_lists_at_once_and_watches() {
    let mut cluster = Cluster::start().await;
    cluster.add_server().await;
    let admin = cluster.admin();
    let first = cluster.client_to(0, Some(&admin));
    let second = cluster.client_to(1, Some(&admin));
    let mut watch = second.watch(&format!("{MAPS}?watch=1")).await;
    for index in 0..30 {
        let name = format!("m{index}");
        first.create(MAPS, json!({"metadata": {"name": name}})).await;
        let (_, list) = second.get(MAPS).await;
        let listed = list["items"]
            .as_array()
            .is_some_and(|items| items.iter().any(|item| item["metadata"]["name"] == name));
        assert!(listed, "{name}");
        assert_eq!(watch.next_name().await, ("ADDED".to_owned(), name));
    }
    // A watch that began at one replica continues at the other.
    let (_, list) = first.get(MAPS).await;
    let revision = list["metadata"]["resourceVersion"]
        .as_str()
        .expect("text")
        .to_owned();
    second.create_named(MAPS, "later").await;
    for client in [&first, &second] {
        let mut resumed = client
            .watch(&format!("{MAPS}?watch=1&resourceVersion={revision}"))
            .await;
        assert_eq!(
            resumed.next_name().await,
            ("ADDED".to_owned(), "later".to_owned())
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_never_give_two_services_the_same_address_or_port() {
    let mut cluster = Cluster::start().await;
    cluster.add_server().await;
    let clients = cluster.clients_of_two();
    let mut creations = Vec::new();
    for index in 0..60 {
        let client = clients[index % 2].clone();
        creations.push(tokio::spawn(async move {
            let service = json!({"metadata": {"name": format!("s{index}")},
                "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
            client
                .create("/api/v1/namespaces/default/services", service)
                .await
        }));
    }
    let mut addresses = BTreeSet::new();
    let mut ports = BTreeSet::new();
    for creation in creations {
        let service: Value = creation.await.expect("created");
        assert!(
            addresses.insert(service["spec"]["clusterIP"].to_string()),
            "{service}"
        );
        assert!(
            ports.insert(service["spec"]["ports"][0]["nodePort"].to_string()),
            "{service}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_writers_wins_each_round() {
    let mut cluster = Cluster::start().await;
    cluster.add_server().await;
    let clients = cluster.clients_of_two();
    clients[0]
        .create(MAPS, json!({"metadata": {"name": "counter"}, "data": {"n": "0"}}))
        .await;
    let mut writers = Vec::new();
    for index in 0..4 {
        let client = clients[index % 2].clone();
        writers.push(tokio::spawn(async move {
            let mut done = 0;
            while done < 10 {
                let (_, mut map) = client.get(&format!("{MAPS}/counter")).await;
                let n: u64 = map["data"]["n"]
                    .as_str()
                    .and_then(|text| text.parse().ok())
                    .expect("a number");
                map["data"]["n"] = json!((n + 1).to_string());
                let (code, _) = client
                    .json(http::Method::PUT, &format!("{MAPS}/counter"), &map)
                    .await;
                assert!(code == 200 || code == 409, "{code}");
                done += u32::from(code == 200);
            }
        }));
    }
    for writer in writers {
        writer.await.expect("a writer");
    }
    let (_, map) = clients[0].get(&format!("{MAPS}/counter")).await;
    assert_eq!(map["data"]["n"], "40", "no update was lost");
}

/// A network that delays responses.
struct SlowResponses;

#[async_trait::async_trait]
impl Network for SlowResponses {
    async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
        let (mut answers, mut requests) = tokio::io::split(TokioNetwork.connect(address).await?);
        let (client, server) = tokio::io::duplex(64 << 10);
        let (mut from_client, mut to_client) = tokio::io::split(server);
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut requests).await });
        let (sender, mut on_the_way) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut buffer = vec![0; 16 << 10];
            while let Ok(count @ 1..) = answers.read(&mut buffer).await {
                let arrives_at = Instant::now() + Duration::from_millis(20);
                if sender.send((arrives_at, buffer[..count].to_vec())).is_err() {
                    return;
                }
            }
        });
        tokio::spawn(async move {
            while let Some((arrives_at, bytes)) = on_the_way.recv().await {
                tokio::time::sleep_until(arrives_at).await;
                if to_client.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        });
        Ok(Box::new(client))
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        TokioNetwork.listen(address).await
    }
}

/// A write starts from the replica's cache, which may lack the last write.
/// That must not change the result of a precondition.
#[tokio::test(flavor = "multi_thread")]
async fn conditions_of_writes_are_judged_by_what_other_replicas_have_written() {
    let mut cluster = Cluster::start().await;
    cluster.network = Arc::new(SlowResponses);
    cluster.add_server().await;
    let clients = cluster.clients_of_two();
    for client in &clients {
        // From the first list on, a replica has a cache.
        client.get(MAPS).await;
    }
    let patch = "application/json-patch+json";
    let counter = format!("{MAPS}/counter");
    for round in 0..3 {
        let map = json!({"metadata": {"name": "counter"}, "data": {"n": "0"}});
        let mut newest = clients[0].create(MAPS, map).await;
        for n in 1..20 {
            let client = &clients[n % 2];
            let change = |from: usize| {
                json!([{"op": "test", "path": "/data/n", "value": from.to_string()},
                    {"op": "replace", "path": "/data/n", "value": n.to_string()}])
            };
            if n > 1 {
                let (code, rejected) = client
                    .typed(http::Method::PATCH, &counter, patch, &change(n - 2))
                    .await;
                assert_eq!(code, 422, "{rejected}");
            }
            let (code, changed) = client
                .typed(http::Method::PATCH, &counter, patch, &change(n - 1))
                .await;
            assert_eq!(code, 200, "{changed}");
            // Changes nothing, and shows the newest state.
            let (_, unchanged) = clients[(n + 1) % 2]
                .typed(http::Method::PATCH, &counter, patch, &json!([]))
                .await;
            assert_eq!(unchanged, changed);
            newest = changed;
        }
        let delete =
            |map: &Value| json!({"preconditions": {"resourceVersion": map["metadata"]["resourceVersion"]}});
        let old = json!({"metadata": {"resourceVersion": "1"}});
        let client = &clients[round % 2];
        let (code, _) = client.json(http::Method::DELETE, &counter, &delete(&old)).await;
        assert_eq!(code, 409);
        let (code, deleted) = client
            .json(http::Method::DELETE, &counter, &delete(&newest))
            .await;
        assert_eq!(code, 200, "{deleted}");
        let (code, _) = clients[(round + 1) % 2]
            .json(http::Method::DELETE, &counter, &json!({}))
            .await;
        assert_eq!(code, 404);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_kubernetes_service_leads_to_the_live_replicas() {
    let mut cluster = Cluster::without_server().await;
    cluster.add_server_as("192.0.2.1").await;
    cluster.add_server_as("192.0.2.2").await;
    let client = cluster.client();
    let addresses = async || {
        let (_, endpoints) = client
            .get("/api/v1/namespaces/default/endpoints/kubernetes")
            .await;
        let found = endpoints["subsets"][0]["addresses"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let ips: Vec<String> = found.iter().map(|address| address["ip"].to_string()).collect();
        let (_, slice) = client
            .get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes")
            .await;
        (ips.join(" "), slice["endpoints"].as_array().map_or(0, Vec::len))
    };
    let wait = async |wanted: (&str, usize)| {
        eventually(async || {
            let found = addresses().await;
            ensure!(
                (found.0.as_str(), found.1) == wanted,
                "{found:?} instead of {wanted:?}"
            );
            Ok(())
        })
        .await;
    };
    wait(("\"192.0.2.1\" \"192.0.2.2\"", 2)).await;
    cluster.servers.remove(1).stop().await;
    wait(("\"192.0.2.1\"", 1)).await;
}
