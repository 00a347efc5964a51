//! Publishes the node's client certificate on its Node. Servers thus know which expired certificate may ask for
//! a successor, and the diagnosis knows why a node is silent.

use super::{Certificates, INITIAL_BACKOFF, MAX_BACKOFF, Purpose};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use kuberules::certificates::{NODE_CERTIFICATE, NodeCertificate};
use nodeagent_server_runtime::context::Context;
use serde_json::json;
use std::error::Error;
use support::Backoff;
use tokio::sync::Notify;
use tokio::time::sleep;
use trireme_tls::PeerIdentity;

/// Returns the annotation for the certificate on the disk, which is the one that the next boot finds.
pub(crate) fn annotation(context: &Context) -> Option<String> {
    if context.config.identity.is_some() {
        return None;
    }
    let certificates = Certificates::new(&context.config, &context.env, Purpose::Client);
    let (identity, _) = certificates.read().ok()??;
    let stored = PeerIdentity::from_pem(&identity.cert_pem)?;
    let published = NodeCertificate {
        serial: stored.serial,
        issued_at: stored.issued_at,
        expires_at: stored.expires_at,
        machine_id: context.host_facts.machine_id.clone(),
    };
    Some(published.to_annotation())
}

/// Updates the annotation after each renewal, until dropped. The registration writes the first one.
pub(crate) async fn keep_published(context: &Context, renewed: &Notify) {
    let nodes: Api<Node> = Api::all(context.client.clone());
    loop {
        renewed.notified().await;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, context.env.random.fork());
        while let Some(annotation) = annotation(context) {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {NODE_CERTIFICATE: annotation}}}));
            let Err(error) = nodes
                .patch(&context.config.node_name, &PatchParams::default(), &patch)
                .await
            else {
                break;
            };
            tracing::debug!(
                error = &error as &dyn Error,
                "failed to publish the node's certificate"
            );
            sleep(backoff.delay()).await;
        }
    }
}
