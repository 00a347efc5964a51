//! Watches the Nodes for what routes and WireGuard read of them.

use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, Client};
use kubeclient::{Delivery, Informer};
use nodeagent_core::trim_node;
use support::Env;

/// The view has only the fields that [`trim_node`] keeps.
const DELIVERY: Delivery = Delivery {
    view: Some("node-routes"),
    is_paced: true,
    has_deltas: false,
    unread: &[],
};

/// The label of simulated nodes. Their pods don't exist, so real machines have no routes to them.
pub const SIMULATED_LABEL: &str = "trireme.io/simulated";

/// Starts an informer of the Nodes, trimmed by [`trim_node`]. Only a simulated machine sees simulated nodes.
pub fn watch_nodes(client: &Client, env: &Env, is_simulated: bool) -> Informer<Node> {
    let selection = ListParams {
        label_selector: (!is_simulated).then(|| format!("!{SIMULATED_LABEL}")),
        ..ListParams::default()
    };
    Informer::with_delivery(Api::all(client.clone()), selection, DELIVERY, env, trim_node)
}
