//! The forms of responses: list items, tables in watches and of subresources, and the pages about
//! the server itself.

use crate::cluster::{Client, Cluster, MAPS, until};
use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

async fn get_as(client: &Client, path: &str, accept: &str) -> (u16, Value) {
    let (status, _, body) = client
        .send(Method::GET, path, &[("accept", accept)], Bytes::new())
        .await;
    (status.as_u16(), serde_json::from_slice(&body).expect("JSON"))
}

#[tokio::test(flavor = "multi_thread")]
async fn list_items_have_no_type_and_subresources_have_tables() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let mut map = client.create_named(MAPS, "a").await;
    let fields = map.as_object_mut().expect("an object");
    fields.retain(|name, _| name != "kind" && name != "apiVersion");
    for query in ["", "?pretty=1"] {
        assert_eq!(
            client.get(&format!("{MAPS}{query}")).await.1["items"],
            json!([map])
        );
    }
    let controllers = "/api/v1/namespaces/default/replicationcontrollers";
    let controller = json!({"metadata": {"name": "r"}, "spec": {"replicas": 2,
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
    client.create(controllers, controller).await;
    for (subresource, third) in [("status", "Current"), ("scale", "Available")] {
        let (_, table) = get_as(&client, &format!("{controllers}/r/{subresource}"), TABLE).await;
        assert_eq!(table["columnDefinitions"][2]["name"], third);
        assert_eq!(table["rows"][0]["cells"][1], 2);
    }
    let one = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
    for (path, accept) in [
        (MAPS, one),
        ("/apis", "text/html"),
        ("/flagz", "application/json"),
    ] {
        let (code, status) = get_as(&client, path, accept).await;
        assert_eq!(
            (code, &status["reason"]),
            (406, &json!("NotAcceptable")),
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_table_has_current_ages_and_marks_the_end_of_its_initial_rows() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    client.create_named(MAPS, "a").await;
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let watch = client
        .open(
            Method::GET,
            &format!("{MAPS}?{query}"),
            &[("accept", TABLE)],
            Bytes::new(),
        )
        .await;
    let age = |table: &Value| {
        table["rows"][0]["cells"][2]
            .as_str()?
            .strip_suffix('s')?
            .parse::<u32>()
            .ok()
    };
    until("the object has aged", async || {
        age(&get_as(&client, MAPS, TABLE).await.1) >= Some(2)
    })
    .await;
    client.delete(&format!("{MAPS}/a")).await;
    let mut body = watch.into_body();
    let mut text = String::new();
    while text.matches('\n').count() < 3 {
        let frame = body.frame().await.expect("an event").expect("a frame");
        text.push_str(&String::from_utf8_lossy(frame.data_ref().expect("data")));
    }
    let events: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let marker = &events[1]["object"]["rows"][0]["object"]["metadata"]["annotations"];
    assert_eq!(marker["k8s.io/initial-events-end"], "true");
    assert_eq!(events[2]["object"].get("columnDefinitions"), Some(&Value::Null));
    assert!(age(&events[2]["object"]) >= Some(2), "{}", events[2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_describes_itself() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let accept = "application/json;g=config.k8s.io;v=v1beta1;as=Statusz";
    assert_eq!(
        get_as(&client, "/statusz", accept).await.1["emulationVersion"],
        "1.36"
    );
    let (_, flags) = client.text("/flagz").await;
    assert!(flags.contains("\nmax-requests-inflight=400\n"), "{flags}");
    assert_eq!(client.text("/readyz/informer-sync").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_marks_an_aggregated_api_without_a_server_as_stale() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let service = json!({"metadata": {"name": "v1.down.example.com"}, "spec": {"group": "down.example.com",
        "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100, "insecureSkipTLSVerify": true,
        "service": {"namespace": "default", "name": "absent"}}});
    client
        .create("/apis/apiregistration.k8s.io/v1/apiservices", service)
        .await;
    let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    until("the version is listed as stale", async || {
        let (_, list) = get_as(&client, "/apis", accept).await;
        let mut groups = list["items"].as_array().expect("groups").iter();
        groups.any(|group| {
            group["metadata"]["name"] == "down.example.com" && group["versions"][0]["freshness"] == "Stale"
        })
    })
    .await;
    assert_eq!(client.get("/apis/down.example.com/v1").await.0, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flow_schema_says_whether_its_priority_level_exists() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let schemas = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
    let schema = json!({"metadata": {"name": "s"}, "spec": {"priorityLevelConfiguration": {"name": "l"}}});
    client.create(schemas, schema).await;
    let is_missing = async |wanted: &str| {
        get_as(&client, &format!("{schemas}/s"), TABLE).await.1["rows"][0]["cells"][5] == wanted
    };
    until("the schema dangles", async || is_missing("True").await).await;
    let level = json!({"metadata": {"name": "l"}, "spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Reject"}}}});
    client
        .create(
            "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations",
            level,
        )
        .await;
    until("the level is found", async || is_missing("False").await).await;
}

/// Otherwise, kube-controller-manager finds no revision that equals its own, and creates new ones
/// without end.
#[tokio::test(flavor = "multi_thread")]
async fn go_clients_get_the_data_of_a_revision_with_the_escapes_of_go() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let revisions = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let revision = json!({"metadata": {"name": "r"}, "revision": 1, "data": {"a": "b && c"}});
    client.create(revisions, revision).await;
    let accept = [("accept", "application/vnd.kubernetes.protobuf,application/json")];
    for target in ["/r", "", "?watch=1&timeoutSeconds=1"] {
        let path = format!("{revisions}{target}");
        let (_, _, body) = client.send(Method::GET, &path, &accept, Bytes::new()).await;
        let text = String::from_utf8_lossy(&body);
        assert!(text.contains(r#"{"a":"b \u0026\u0026 c"}"#), "{path}: {text}");
    }
}
