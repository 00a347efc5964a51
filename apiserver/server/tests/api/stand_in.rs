//! The settings that the server has only under the name kube-apiserver.

use crate::cluster::{Cluster, PODS};
use apiserver_server::TransportSecurity;
use bytes::Bytes;
use http::Method;

#[tokio::test(flavor = "multi_thread")]
async fn strict_transport_security_is_sent_with_successes_and_errors() {
    for list in ["", "max-age=", "max-age=1,other"] {
        assert!(list.parse::<TransportSecurity>().is_err(), "{list}");
    }
    let directives = "max-age=60,preload".parse().ok();
    let mut cluster = Cluster::without_server().await;
    cluster
        .add_server_with(|server| server.with_transport_security(directives))
        .await;
    let stranger = cluster.client_to(0, None);
    for path in ["/version", PODS] {
        let (_, headers, _) = stranger.send(Method::GET, path, &[], Bytes::new()).await;
        assert_eq!(headers["strict-transport-security"], "max-age=60; preload");
    }
}
