//! Sessions of the web console.

use crate::cluster::{Client, Cluster, until};
use bytes::Bytes;
use http::Method;

async fn token_request(client: &Client, method: Method) -> (u16, String) {
    let (status, _, body) = client.send(method, "/console/api/token", &[], Bytes::new()).await;
    (status.as_u16(), String::from_utf8_lossy(&body).into_owned())
}

fn browser(cluster: &Cluster, server: usize, token: &str) -> Client {
    Client {
        token: Some(token.to_owned()),
        ..cluster.client_to(server, None)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_out_ends_one_session_on_all_servers_even_if_the_store_fails_later() {
    let mut cluster = Cluster::start_on_etcd().await;
    cluster.add_server().await;
    let admin = cluster.client();
    let (_, ended) = token_request(&admin, Method::POST).await;
    let (_, other) = token_request(&admin, Method::POST).await;
    assert_eq!(browser(&cluster, 1, &ended).get("/api/v1/nodes").await.0, 200);
    assert_eq!(
        token_request(&browser(&cluster, 0, &ended), Method::DELETE)
            .await
            .0,
        200
    );
    for server in 0..2 {
        let client = browser(&cluster, server, &ended);
        until("the token is refused", async || {
            client.get("/api/v1/nodes").await.0 == 401
        })
        .await;
    }
    let records = cluster.etcd().try_etcdctl(&[
        "get",
        "--prefix",
        "/registry/secrets/kube-system/ended-session-",
        "-w",
        "json",
    ]);
    assert!(
        records.expect("a list").contains("\"lease\":"),
        "the record expires"
    );

    cluster.etcd_mut().kill();
    let (_, new) = token_request(&admin, Method::POST).await;
    for (token, code) in [(ended, 401), (other, 200), (new, 200)] {
        assert_eq!(browser(&cluster, 1, &token).get("/version").await.0, code);
    }
}
