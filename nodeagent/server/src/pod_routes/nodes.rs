//! Watches the Nodes for what routes and WireGuard read of them.

use http::{HeaderValue, Request};
use k8s_openapi::api::core::v1::Node;
use kube::client::Body;
use kube::runtime::watcher;
use kube::{Api, Client};
use kubeclient::Informer;
use nodeagent_core::trim_node;
use support::Env;

/// Lets the server send only the fields that [`trim_node`] keeps, and skip changes of other fields. A server that
/// doesn't know the header sends everything.
const VIEW_HEADER: &str = "trireme-view";
const VIEW: &str = "node-routes";

/// The label of simulated nodes. Their pods don't exist, so real machines have no routes to them.
pub(crate) const SIMULATED_LABEL: &str = "trireme.io/simulated";

/// Starts an informer of the Nodes, trimmed by [`trim_node`]. Only a simulated machine sees simulated nodes.
pub(crate) fn watch_nodes(client: &Client, env: &Env, is_simulated: bool) -> Informer<Node> {
    let client = client.clone();
    let service = tower::service_fn(move |mut request: Request<Body>| {
        let client = client.clone();
        request
            .headers_mut()
            .insert(VIEW_HEADER, HeaderValue::from_static(VIEW));
        async move { client.send(request).await }
    });
    let api = Api::all(Client::new(service, "default"));
    let selection = watcher::Config {
        label_selector: (!is_simulated).then(|| format!("!{SIMULATED_LABEL}")),
        ..watcher::Config::default()
    };
    Informer::converting(api, selection, env, trim_node)
}
