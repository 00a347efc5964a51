//! Keeps one copy of what the objects of one template have in common: their labels, the field sets in their
//! `managedFields`, and most of a pod's spec.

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
    pieces: BTreeSet<Bytes>,
    /// The maps of labels, by their JSON.
    labels: BTreeMap<Box<[u8]>, Labels>,
    kept_bytes: usize,
    added_bytes: usize,
}

impl Pool {
    pub(super) fn piece(&mut self, text: &[u8]) -> Bytes {
        if let Some(known) = self.pieces.get(text) {
            return known.clone();
        }
        self.grow(text.len());
        let piece = Bytes::copy_from_slice(text);
        self.pieces.insert(piece.clone());
        piece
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
            self.pieces.retain(|piece| !piece.is_unique());
            self.labels.retain(|_, labels| Arc::strong_count(labels) > 1);
            let labels = self.labels.keys().map(|text| MAP_BYTES + text.len());
            self.kept_bytes = self.pieces.iter().map(Bytes::len).chain(labels).sum();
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
        let used = pool.piece(b"used");
        for number in 0..10_000 {
            pool.piece(format!("{number:01000}").as_bytes());
            let labels = jsontree::parse_lazily(format!(r#"{{"a":"{number}"}}"#).as_bytes()).unwrap();
            assert_eq!(
                pool.labels(kubeview::Read::read(Some(&labels)))["a"],
                number.to_string()
            );
        }
        assert!(pool.pieces.len() + pool.labels.len() < 1000);
        assert_eq!(pool.piece(b"used").as_ptr(), used.as_ptr());
    }
}
