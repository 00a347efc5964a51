//! Follows the cluster's list of the built-in parts that are turned off, and saves it for a start
//! without an API server.
//!
//! A list that can't be read changes nothing: the last known one stays in force.

use disk::Checkpoint;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::ListParams;
use kubeclient::{EventKind, Informer};
use kuberules::built_in::{ANNOTATION, Disabled, NAMESPACE};
use nodeagent_server_runtime::context::Context;
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "disabled-parts.json";
const REMEDY: &str = "the agent rebuilds it when an API server responds";

pub fn file(data_dir: &Path) -> Checkpoint<Vec<String>> {
    Checkpoint::new(data_dir.join(FILE), REMEDY)
}

/// Keeps the context's switches up to date, until dropped.
pub fn follow(context: Arc<Context>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let file = file(&context.config.data_dir);
        match load(&context, &file).await {
            Ok(Some(disabled)) => set(&context, disabled),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "failed to load the list of disabled parts"),
        }
        let selection = ListParams::default().fields(&format!("metadata.name={NAMESPACE}"));
        let informer: Informer<Namespace> =
            Informer::new(Api::all(context.client.clone()), selection, &context.env);
        let mut changes = informer.subscribe();
        informer.synced().await;
        loop {
            while changes.try_recv().is_some() {}
            let namespace = informer.store().list().pop().unwrap_or_default();
            match Disabled::from_namespace(&namespace.metadata) {
                Ok(disabled) => {
                    set(&context, disabled);
                    let names: Vec<_> = disabled.parts().map(|part| part.name().to_owned()).collect();
                    if let Err(error) = context.host.sync_state(&file, &names).await {
                        tracing::warn!(%error, "failed to save the list of disabled parts");
                    }
                }
                Err(error) => {
                    let message =
                        format!("failed to read {ANNOTATION} of the Namespace {NAMESPACE}: {error}");
                    tracing::warn!("{message}");
                    context.node_event(EventKind::Warning, "InvalidConfiguration", message);
                }
            }
            changes.ready().await;
        }
    })
}

async fn load(context: &Context, file: &Checkpoint<Vec<String>>) -> anyhow::Result<Option<Disabled>> {
    let names = context.host.load_state(file).await?;
    Ok(names.map(|names| names.join(",").parse()).transpose()?)
}

fn set(context: &Context, disabled: Disabled) {
    if context.switches.set(disabled) {
        tracing::info!(%disabled, "using the cluster's list of disabled parts");
    }
}
