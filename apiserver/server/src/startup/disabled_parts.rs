//! Gives a cluster its first list of the built-in parts that are turned off.
//! From then on, the store has the list.

use crate::state::State;
use crate::verbs::change_existing;
use crate::writer::Writer;
use apiserver_core::{ApiError, tree};
use jsontree::Value;
use kuberules::built_in::{ANNOTATION, Disabled, NAMESPACE};

pub(super) async fn seed(state: &State, given: Disabled) -> Result<(), ApiError> {
    if given.is_empty() {
        return Ok(());
    }
    let resource = state.built_in("", "namespaces")?;
    let has_list = |namespace: &Value| tree::annotation(namespace, ANNOTATION).is_some();
    let cache = state.cache_of(&resource);
    if cache.get(NAMESPACE).is_some_and(|entry| has_list(&entry.value())) {
        return Ok(());
    }
    let change = |current: &Value| {
        let mut new = current.clone();
        if !has_list(current) {
            tree::set(
                &mut new,
                &["metadata", "annotations", ANNOTATION],
                given.to_string(),
            );
        }
        Ok(new)
    };
    let mut writer = Writer::loopback(state.now());
    change_existing(state, &resource, &mut writer, "", NAMESPACE, change).await?;
    state.caches.fresh(&cache).await?;
    Ok(())
}

pub(super) fn warn_if_overruled(state: &State, given: Disabled) {
    if let Some(stored) = state.disabled_parts()
        && !given.is_empty()
        && stored != given
    {
        tracing::warn!(%given, %stored, "ignoring --disable, because the cluster has its own list; change that with `trireme addons`");
    }
}
