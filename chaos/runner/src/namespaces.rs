//! The namespaces of chaos tests. A label marks them, and only those with that label are ever deleted.

use anyhow::Context as _;
use chaos_oracles::editor::LIST;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use serde_json::json;
use support::Random;
use trireme_host::requests;

const PREFIX: &str = "trireme-chaos-";

/// Whether this is the name of a test's namespace.
pub fn is_own(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Creates a namespace with a new name, and returns that.
pub async fn create(client: &kube::Client, label: &str) -> anyhow::Result<String> {
    let name = new_name();
    create_named(client, label, &name).await?;
    Ok(name)
}

pub fn new_name() -> String {
    format!(
        "{PREFIX}{}",
        Random::from_os().characters(b"bcdfghjklmnpqrstvwxz", 8)
    )
}

pub async fn create_named(client: &kube::Client, label: &str, name: &str) -> anyhow::Result<Namespace> {
    let namespace = Namespace {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([(label.to_owned(), "true".to_owned())].into()),
            ..ObjectMeta::default()
        },
        ..Namespace::default()
    };
    let created =
        requests::bounded(Api::all(client.clone()).create(&PostParams::default(), &namespace)).await;
    created.context("failed to create a namespace for the test")
}

/// Deletes the namespaces that earlier tests have left.
pub async fn delete_all(client: &kube::Client, label: &str) -> anyhow::Result<()> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    for namespace in requests::bounded(namespaces.list(&ListParams::default().labels(label))).await? {
        delete(client, &namespace.name_any()).await?;
    }
    Ok(())
}

/// Begins to delete a namespace of a test.
pub async fn delete(client: &kube::Client, name: &str) -> anyhow::Result<()> {
    let is_gone = |error: &anyhow::Error| requests::is_status(error, 404) || requests::is_status(error, 409);
    let maps = Api::<ConfigMap>::namespaced(client.clone(), name);
    let namespaces = Api::<Namespace>::all(client.clone());
    // The editors play with the finalizers of this ConfigMap.
    let release = Patch::Merge(json!({"metadata": {"finalizers": null}}));
    let released = requests::bounded(maps.patch(LIST, &PatchParams::default(), &release))
        .await
        .map(drop);
    let deleted = requests::bounded(namespaces.delete(name, &DeleteParams::default()))
        .await
        .map(drop);
    let done = [released, deleted]
        .into_iter()
        .find(|done| done.as_ref().is_err_and(|error| !is_gone(error)));
    done.unwrap_or(Ok(()))
        .with_context(|| format!("failed to delete namespace {name}"))
}
