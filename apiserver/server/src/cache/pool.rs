//! Keeps one copy of what the objects of one template have in common: their labels, and the field sets in their
//! `managedFields`.

use bytes::Bytes;
use kubeview::Map;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Unused values are dropped when the pool has grown by a quarter and by this much.
const SLACK_BYTES: usize = 256 << 10;
/// The approximate size of a map of labels without its texts.
const MAP_BYTES: usize = 600;

pub(super) type Labels = Arc<BTreeMap<String, String>>;

#[derive(Default)]
pub(super) struct Pool {
    field_sets: BTreeSet<Bytes>,
    /// The maps of labels, by their JSON.
    labels: BTreeMap<Box<[u8]>, Labels>,
    kept_bytes: usize,
    added_bytes: usize,
}

impl Pool {
    pub(super) fn field_set(&mut self, text: &[u8]) -> Bytes {
        if let Some(known) = self.field_sets.get(text) {
            return known.clone();
        }
        self.grow(text.len());
        let set = Bytes::copy_from_slice(text);
        self.field_sets.insert(set.clone());
        set
    }

    /// `labels` is a part of an unedited text.
    pub(super) fn labels(&mut self, labels: Map<'_, &str>) -> Labels {
        let text = labels.raw().and_then(|labels| labels.as_object()?.text());
        let text = text.unwrap_or_default().as_bytes();
        if let Some(known) = self.labels.get(text) {
            return Arc::clone(known);
        }
        self.grow(MAP_BYTES + text.len());
        let owned = labels
            .iter()
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let labels: Labels = Arc::new(owned.collect());
        self.labels.insert(text.into(), Arc::clone(&labels));
        labels
    }

    fn grow(&mut self, bytes: usize) {
        if self.added_bytes > self.kept_bytes / 4 + SLACK_BYTES {
            self.field_sets.retain(|set| !set.is_unique());
            self.labels.retain(|_, labels| Arc::strong_count(labels) > 1);
            let labels = self.labels.keys().map(|text| MAP_BYTES + text.len());
            self.kept_bytes = self.field_sets.iter().map(Bytes::len).chain(labels).sum();
            self.added_bytes = 0;
        }
        self.added_bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::Pool;

    #[test]
    fn values_stay_only_while_an_object_uses_them() {
        let mut pool = Pool::default();
        let used = pool.field_set(b"used");
        for number in 0..10_000 {
            pool.field_set(format!("{number:01000}").as_bytes());
            let labels = jsontree::parse_lazily(format!(r#"{{"a":"{number}"}}"#).as_bytes()).unwrap();
            assert_eq!(
                pool.labels(kubeview::Read::read(Some(&labels)))["a"],
                number.to_string()
            );
        }
        assert!(pool.field_sets.len() + pool.labels.len() < 1000);
        assert_eq!(pool.field_set(b"used").as_ptr(), used.as_ptr());
    }
}
