//! The last JSON of each object, to which the deltas of a watch apply.

use super::table::ObjectKey;
use delta::{Delta, members};
use std::collections::BTreeMap;

/// No object is that large. The limit bounds what a faulty delta can expand to.
const MAX_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Texts(BTreeMap<ObjectKey, Box<str>>);

impl Texts {
    pub(super) fn put(&mut self, key: ObjectKey, json: &str) {
        self.0.insert(key, members(json).into());
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    /// Returns the object's new JSON, or `None` if the delta was made from another text.
    pub(super) fn expand(&self, delta: &Delta) -> Option<String> {
        let members = delta.apply(self.0.get(&delta.key)?, MAX_BYTES)?;
        Some(format!("{{{members}"))
    }
}
