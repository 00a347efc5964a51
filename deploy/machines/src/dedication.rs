//! Keeps a server's Node in step with the setting `dedicated-servers`.
//!
//! Only a change of the setting changes the taint, so an administrator can still add or remove it on one Node.
//! Running pods aren't evicted.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Taint};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, PostParams};
use kuberules::folder_volumes;
use std::time::Duration;
use trireme_config::api::{bounded, is_status, with_retries};
use trireme_config::flags::Server;

/// The label and the taint of control plane nodes, as in kubeadm.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// The annotation of a Node that has been tainted because of the setting.
const DEDICATED: &str = "trireme.io/dedicated";
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const VOLUMES_PAGE: u32 = 500;

/// How a Node compares with the setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Follows,
    /// The server runs no agent, or that hasn't registered yet.
    NoNode,
    /// The taint would strand the pods of the server's volumes.
    HasVolumes,
}

/// Applies the setting to this server's Node, and tries until that has worked. A server restarts when it changes.
pub async fn keep(client: &kube::Client, server: &Server) {
    let mut has_warned = false;
    loop {
        match apply(client, &server.name, server.dedication.dedicated_servers).await {
            Ok(Outcome::Follows) => return std::future::pending().await,
            Ok(Outcome::HasVolumes) if !std::mem::replace(&mut has_warned, true) => {
                tracing::warn!("failed to reserve this server for the control plane, because it has volumes");
            }
            Ok(Outcome::HasVolumes | Outcome::NoNode) => {}
            Err(error) => tracing::debug!(
                error = format!("{error:#}"),
                "failed to update this server's taint"
            ),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Adds or removes the taint of the Node `name`, if the setting has changed since it was last applied.
pub async fn apply(client: &kube::Client, name: &str, is_dedicated: bool) -> anyhow::Result<Outcome> {
    let nodes: Api<Node> = Api::all(client.clone());
    loop {
        let Some(node) = with_retries(|| nodes.get_opt(name)).await? else {
            return Ok(if is_dedicated {
                Outcome::NoNode
            } else {
                Outcome::Follows
            });
        };
        let Some(wanted) = changed(node, is_dedicated) else {
            return Ok(Outcome::Follows);
        };
        if is_dedicated && has_volumes(client, name).await? {
            return Ok(Outcome::HasVolumes);
        }
        match bounded(nodes.replace(name, &PostParams::default(), &wanted)).await {
            Err(error) if is_status(&error, 409) => {}
            replaced => return replaced.map(|_| Outcome::Follows),
        }
    }
}

fn changed(mut node: Node, is_dedicated: bool) -> Option<Node> {
    if node.annotations().contains_key(DEDICATED) == is_dedicated {
        return None;
    }
    let taints = node.spec.get_or_insert_default().taints.get_or_insert_default();
    taints.retain(|taint| taint.key != CONTROL_PLANE || taint.effect != "NoSchedule");
    if is_dedicated {
        taints.push(Taint {
            key: CONTROL_PLANE.to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        });
        node.annotations_mut()
            .insert(DEDICATED.to_owned(), "true".to_owned());
    } else {
        node.annotations_mut().remove(DEDICATED);
    }
    Some(node)
}

async fn has_volumes(client: &kube::Client, node: &str) -> anyhow::Result<bool> {
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let mut page = ListParams::default().limit(VOLUMES_PAGE);
    loop {
        let listed = bounded(volumes.list(&page)).await?;
        let is_found = listed.iter().any(|volume| is_bound_to(volume, node));
        page.continue_token = listed.metadata.continue_.filter(|token| !token.is_empty());
        if is_found || page.continue_token.is_none() {
            return Ok(is_found);
        }
    }
}

/// Other provisioners of local volumes name the node only in the affinity.
fn is_bound_to(volume: &PersistentVolume, node: &str) -> bool {
    let Some(spec) = volume.spec.as_ref().filter(|spec| spec.claim_ref.is_some()) else {
        return false;
    };
    let terms = spec.node_affinity.iter().flat_map(|affinity| &affinity.required);
    let requirements = terms
        .flat_map(|required| &required.node_selector_terms)
        .flat_map(|term| term.match_expressions.iter().chain(&term.match_fields).flatten());
    let mut names = requirements
        .filter(|rule| rule.operator == "In")
        .flat_map(|rule| rule.values.iter().flatten());
    volume
        .annotations()
        .get(folder_volumes::NODE)
        .is_some_and(|name| name == node)
        || names.any(|name| name == node)
}

#[cfg(test)]
mod tests {
    use super::{Node, changed, is_bound_to};
    use serde_json::json;

    #[test]
    fn only_a_change_of_the_setting_changes_the_taint() {
        let node =
            json!({"metadata": {"name": "m1"}, "spec": {"taints": [{"key": "mine", "effect": "NoExecute"}]}});
        let node: Node = serde_json::from_value(node).unwrap();
        let count = |node: &Node| node.spec.iter().flat_map(|spec| &spec.taints).flatten().count();
        assert_eq!(changed(node.clone(), false), None);
        let mut tainted = changed(node.clone(), true).unwrap();
        assert_eq!(count(&tainted), 2);
        assert_eq!(count(&changed(tainted.clone(), false).unwrap()), 1);

        // An administrator has removed the taint, or 0.4.0 has added it.
        let taints = std::mem::replace(&mut tainted.spec, node.spec.clone());
        assert_eq!(changed(tainted, true), None);
        assert_eq!(changed(Node { spec: taints, ..node }, false), None);
    }

    #[test]
    fn a_claimed_volume_belongs_to_the_node_that_its_affinity_names() {
        let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["m1"]}]});
        let mut volume = json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
        assert!(!is_bound_to(
            &serde_json::from_value(volume.clone()).unwrap(),
            "m1"
        ));
        volume["spec"]["claimRef"] = json!({"name": "data"});
        let volume = serde_json::from_value(volume).unwrap();
        assert!(is_bound_to(&volume, "m1") && !is_bound_to(&volume, "m2"));
    }
}
