//! Creates objects that must exist, and leaves existing ones unchanged.

use crate::cache::{Entry, Filter};
use crate::ownership::Ownership;
use crate::state::State;
use crate::verbs::create_object;
use crate::writer::Writer;
use apiserver_core::{ApiError, Reason, Resource, tree};
use futures::TryStreamExt as _;
use jsontree::Value;
use kubeview::View;
use kubeview::meta_v1::TypeMeta;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of concurrent creations. The store commits them as a batch.
const CONCURRENT: usize = 16;

pub(super) async fn stored(state: &State, resource: &Resource) -> Result<Vec<Arc<Entry>>, ApiError> {
    let cache = state.cache_of(resource);
    state.caches.fresh(&cache).await?;
    Ok(cache.list(&Filter::default()).0)
}

pub(super) async fn ensure_all(
    state: &State,
    group: &str,
    resource: &str,
    objects: Vec<Value>,
) -> Result<(), ApiError> {
    let resource = state.built_in(group, resource)?;
    let entries = stored(state, &resource).await?;
    let present: BTreeSet<(&str, &str)> = entries
        .iter()
        .map(|entry| (entry.namespace.as_str(), entry.name.as_str()))
        .collect();
    let missing = objects
        .into_iter()
        .filter(|object| !present.contains(&(tree::namespace(object), tree::name(object))))
        .collect();
    create_all(state, &resource, missing).await
}

/// Creates the objects, and ignores those that another replica has created first.
pub(super) async fn create_all(
    state: &State,
    resource: &Resource,
    objects: Vec<Value>,
) -> Result<(), ApiError> {
    futures::stream::iter(objects.into_iter().map(Ok))
        .try_for_each_concurrent(CONCURRENT, |mut object| async move {
            TypeMeta::edit(&mut object).kind().set(resource.kind.as_str());
            TypeMeta::edit(&mut object)
                .api_version()
                .set(resource.api_version());
            let namespace = tree::namespace(&object).to_owned();
            let mut writer = Writer::loopback(state.now());
            match create_object(
                state,
                resource,
                &mut writer,
                &namespace,
                object,
                Ownership::Update,
            )
            .await
            {
                Err(error) if error.reason != Reason::AlreadyExists => Err(error),
                _ => Ok(()),
            }
        })
        .await
}
