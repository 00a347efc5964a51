//! Names the claims whose volumes were on a removed node. Only their owner may decide to delete them.

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::{Api, ListParams};
use trireme_config::api;

pub(crate) async fn report(client: &kube::Client, node: &str) {
    let all = Api::<PersistentVolume>::all(client.clone());
    let Ok(volumes) = api::bounded(all.list(&ListParams::default())).await else {
        return println!("failed to list the volumes; `trireme why -A` names those that were on {node}");
    };
    for claim in volumes.into_iter().filter_map(|volume| claim_on(volume, node)) {
        println!(
            "the volume of the claim {claim} was on {node}: if its data is lost for good, delete the claim and its pod"
        );
    }
}

fn claim_on(volume: PersistentVolume, node: &str) -> Option<String> {
    let spec = volume.spec?;
    let claim = spec.claim_ref?;
    let is_pinned = spec
        .node_affinity?
        .required?
        .node_selector_terms
        .iter()
        .all(|term| {
            let mut all = term.match_expressions.iter().flatten();
            all.any(|one| one.operator == "In" && one.values.as_ref().is_some_and(|values| *values == [node]))
        });
    // A released volume names a claim that may have another one by now.
    (is_pinned && volume.status?.phase? == "Bound").then_some(format!("{}/{}", claim.namespace?, claim.name?))
}
