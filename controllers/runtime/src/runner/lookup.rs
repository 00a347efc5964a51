//! Indexed lookups, whose cost follows the size of their result and not that of the namespace.
//!
//! Create them together with the controller, so that no plan has to build an index.
//! All lookups of one cache share their indexes by name.

#[cfg(test)]
mod tests;

use super::Cache;
use crate::object::{MetaView, Object};
use crate::selecting::Selecting;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubeclient::Index;
use kuberules::selector::{Operator, Requirement, Selector};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many labels of a selector are indexed. The others are only checked afterwards.
const MAX_INDEXED_LABELS: usize = 8;
/// How much of a stem is indexed. Names that are generated from a longer name contain only its beginning.
const MAX_STEM: usize = 200;

/// Sorts objects of one namespace by name, and removes repetitions.
pub fn distinct<K: Object>(objects: impl IntoIterator<Item = Arc<K>>) -> Vec<Arc<K>> {
    let mut objects: Vec<_> = objects.into_iter().collect();
    objects.sort_by(|a, b| a.meta().name().cmp(b.meta().name()));
    objects.dedup_by(|a, b| a.meta().name() == b.meta().name());
    objects
}

/// Finds objects by their labels.
#[derive(Clone)]
pub struct Labeled<K> {
    cache: Cache<K>,
    index: Index<K>,
}

impl<K: Object> Labeled<K> {
    pub fn new(cache: &Cache<K>) -> Self {
        let index = cache.index("label", |object| {
            let meta = object.meta();
            let labels = meta.labels.iter().flatten();
            labels
                .map(|(key, value)| label(meta.namespace(), key, value))
                .collect()
        });
        Self {
            cache: cache.clone(),
            index,
        }
    }

    pub fn with_label(&self, namespace: &str, key: &str, value: &str) -> Vec<Arc<K>> {
        self.index.get(&label(namespace, key, value))
    }

    /// The objects that match, sorted by name. Only a selector that requires no value of any
    /// label scans the namespace.
    pub fn matching(&self, namespace: &str, selector: &Selector) -> Vec<Arc<K>> {
        let listed = selector
            .requirements
            .iter()
            .filter(|requirement| lists_values(requirement));
        let entries = listed.map(|Requirement { key, values, .. }| {
            values
                .iter()
                .map(|value| label(namespace, key, value))
                .collect::<Vec<_>>()
        });
        let size = |entries: &Vec<String>| entries.iter().map(|entry| self.index.count(entry)).sum::<usize>();
        let mut found = match entries.min_by_key(size) {
            Some(entries) => distinct(entries.iter().flat_map(|entry| self.index.get(entry))),
            None => self.cache.list_namespace(namespace),
        };
        found.retain(|object| selector.matches_labels(|key| object.meta().label(key)));
        found
    }

    pub fn selected_by(&self, selecting: &impl Selecting) -> Vec<Arc<K>> {
        let namespace = selecting.meta().namespace();
        let selector = selecting.selector();
        selector.map_or_else(Vec::new, |selector| self.matching(namespace, &selector))
    }
}

fn label(namespace: &str, key: &str, value: &str) -> String {
    [namespace, ",", key, "=", value].concat()
}

fn lists_values(requirement: &Requirement) -> bool {
    matches!(
        requirement.operator,
        Operator::Equals | Operator::DoubleEquals | Operator::In
    )
}

/// Finds objects by their controller.
#[derive(Clone)]
pub struct Children<K> {
    index: Index<K>,
    labeled: Labeled<K>,
}

impl<K: Object> Children<K> {
    pub fn new(cache: &Cache<K>) -> Self {
        let index = cache.index("owner", |object| {
            object
                .meta()
                .controller()
                .map(|owner| owner.uid.clone())
                .into_iter()
                .collect::<Vec<_>>()
        });
        Self {
            index,
            labeled: Labeled::new(cache),
        }
    }

    /// The objects of the namespace whose controller has this uid.
    pub fn owned_by(&self, namespace: &str, uid: &str) -> Vec<Arc<K>> {
        let mut children = self.index.get(uid);
        children.retain(|child| child.meta().namespace() == namespace);
        children
    }

    /// The children of `owner`, and the orphans that it selects.
    pub fn claimable(&self, owner: &impl Selecting) -> Vec<Arc<K>> {
        // The selected objects are read first and include the children.
        // So an object that is adopted between the two reads is found, and so is one that is released.
        let meta = owner.meta();
        let mut selected = self.labeled.selected_by(owner);
        selected.retain(|object| {
            object
                .meta()
                .controller()
                .is_none_or(|other| other.uid == meta.uid())
        });
        distinct(
            self.owned_by(meta.namespace(), meta.uid())
                .into_iter()
                .chain(selected),
        )
    }
}

/// Finds the objects whose selectors may match given labels.
///
/// The index is a prefix tree. A selector's path consists of the labels that it requires, in the order of
/// their keys. A lookup only follows paths that exist, so a label that all selectors share costs nothing.
#[derive(Clone)]
pub struct Selectors<K>(Index<K>);

/// Marks the end of a selector's path. No label contains it.
const END: char = '!';

impl<K: Selecting> Selectors<K> {
    pub fn new(cache: &Cache<K>) -> Self {
        Self(cache.index("selector", |object| {
            let Some(selector) = object.selector() else {
                return Vec::new();
            };
            let required =
                selector
                    .requirements
                    .iter()
                    .filter_map(|requirement| match &requirement.values[..] {
                        [value] if lists_values(requirement) => Some((&requirement.key, value)),
                        _ => None,
                    });
            let mut path = object.meta().namespace().to_owned();
            let mut entries = Vec::new();
            for (key, value) in required
                .into_iter()
                .collect::<BTreeMap<_, _>>()
                .into_iter()
                .take(MAX_INDEXED_LABELS)
            {
                let longer = label(&path, key, value);
                entries.push(std::mem::replace(&mut path, longer));
            }
            entries.extend([format!("{path}{END}"), path]);
            entries
        }))
    }

    /// Whether any object of the namespace has a selector.
    pub fn exist_in(&self, namespace: &str) -> bool {
        self.0.count(namespace) > 0
    }

    /// All objects that select `meta`, and possibly some whose other requirements it doesn't meet.
    pub fn candidates(&self, meta: &ObjectMeta) -> Vec<Arc<K>> {
        let mut found = Vec::new();
        if !self.exist_in(meta.namespace()) {
            return found;
        }
        let mut open = vec![(meta.namespace().to_owned(), meta.labels.iter().flatten())];
        while let Some((path, mut labels)) = open.pop() {
            found.extend(self.0.get(&format!("{path}{END}")));
            while let Some((key, value)) = labels.next() {
                let longer = label(&path, key, value);
                if self.0.count(&longer) > 0 {
                    open.push((longer, labels.clone()));
                }
            }
        }
        found
    }
}

/// Finds objects by their stem, which is the part of the name before the last hyphen.
pub struct Stems<K>(Index<K>);

impl<K: Object> Stems<K> {
    pub fn new(cache: &Cache<K>) -> Self {
        Self(cache.index("stem", |object| stems(object.meta(), |_| true)))
    }

    /// Finds only the names that end in a number. That keeps the pods of ReplicaSets out of the index.
    pub fn numbered(cache: &Cache<K>) -> Self {
        Self(cache.index("ordinal", |object| {
            stems(object.meta(), |suffix| suffix.parse::<i64>().is_ok())
        }))
    }

    pub fn get(&self, namespace: &str, stem: &str) -> Vec<Arc<K>> {
        self.0.get(&stem_entry(namespace, stem))
    }
}

fn stems(meta: &ObjectMeta, is_indexed: fn(&str) -> bool) -> Vec<String> {
    let parts = meta
        .name()
        .rsplit_once('-')
        .filter(|(_, suffix)| is_indexed(suffix));
    parts
        .map(|(stem, _)| stem_entry(meta.namespace(), stem))
        .into_iter()
        .collect()
}

fn stem_entry(namespace: &str, stem: &str) -> String {
    [namespace, "/", stem.get(..MAX_STEM).unwrap_or(stem)].concat()
}
