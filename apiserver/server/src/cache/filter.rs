//! Filters the objects of a list or a watch.

use super::Entry;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type LabelPredicate = Arc<dyn Fn(&BTreeMap<String, String>) -> bool + Send + Sync>;
pub(crate) type EntryPredicate = Arc<dyn Fn(&Entry) -> bool + Send + Sync>;

/// Selects the objects that match all conditions that are set.
#[derive(Clone, Default)]
pub(crate) struct Filter {
    /// Empty for an object that has no namespace.
    pub namespace: Option<String>,
    pub name: Option<String>,
    pub labels: Option<LabelPredicate>,
    pub fields: Option<EntryPredicate>,
    /// The `spec.nodeName` that `fields` requires, if any. It lets the cache use its indexes.
    pub node: Option<String>,
    /// A label and its value that `labels` requires, if any. It lets the cache use its index of watchers.
    pub label: Option<(String, String)>,
    /// Whether a watch skips the changes that don't affect an object's reduced form.
    pub is_reduced: bool,
}

/// Returns an object's key in a cache.
pub(crate) fn key_of(namespace: &str, name: &str) -> String {
    match namespace {
        "" => name.to_owned(),
        _ => format!("{namespace}/{name}"),
    }
}

impl Filter {
    /// An empty text matches anything.
    pub(crate) fn for_object(namespace: &str, name: &str) -> Self {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Self {
            namespace: given(namespace),
            name: given(name),
            ..Self::default()
        }
    }

    pub(crate) fn matches(&self, entry: &Entry) -> bool {
        self.namespace
            .as_ref()
            .is_none_or(|namespace| *namespace == entry.namespace)
            && self.name.as_ref().is_none_or(|name| *name == entry.name)
            && self.labels.as_ref().is_none_or(|labels| labels(&entry.labels))
            && self.fields.as_ref().is_none_or(|fields| fields(entry))
    }

    pub(crate) fn namespace(namespace: &str) -> Self {
        Self {
            namespace: Some(namespace.to_owned()),
            ..Self::default()
        }
    }

    /// Returns the key of the only object that can match, if there is one.
    pub(super) fn key(&self) -> Option<String> {
        Some(key_of(self.namespace.as_deref()?, self.name.as_deref()?))
    }

    /// Whether an object with this key could match. Selectors aren't evaluated.
    pub(crate) fn could_match(&self, key: &str) -> bool {
        let (namespace, name) = key.split_once('/').unwrap_or(("", key));
        self.namespace.as_ref().is_none_or(|wanted| wanted == namespace)
            && self.name.as_ref().is_none_or(|wanted| wanted == name)
    }

    /// Whether the filter has a label or field selector.
    /// If so, the number of remaining objects isn't reported.
    pub(crate) fn selects(&self) -> bool {
        self.labels.is_some() || self.fields.is_some()
    }
}
