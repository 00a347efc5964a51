//! Maps the values of one topology label to small integer ids, so that counts per domain can be
//! kept in arrays.

use super::NodeSlot;
use std::collections::BTreeMap;

/// The id for nodes that don't have the label.
pub const NO_VALUE: u32 = u32::MAX;

#[derive(Debug, Default)]
pub struct Topology {
    ids: BTreeMap<String, u32>,
    by_node: Vec<u32>,
}

impl Topology {
    /// The id of the node's label value, or [`NO_VALUE`].
    pub fn domain(&self, node: NodeSlot) -> u32 {
        self.by_node.get(node).copied().unwrap_or(NO_VALUE)
    }

    /// The id of a label value that some node has or had.
    pub(crate) fn id(&self, value: &str) -> Option<u32> {
        self.ids.get(value).copied()
    }

    /// The number of distinct values. All ids are less than this.
    #[allow(clippy::len_without_is_empty, reason = "no caller needs it")]
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    pub(super) fn set(&mut self, node: NodeSlot, value: Option<&str>) {
        if self.by_node.len() <= node {
            self.by_node.resize(node + 1, NO_VALUE);
        }
        self.by_node[node] = match value {
            None => NO_VALUE,
            Some(value) => match self.ids.get(value) {
                Some(&id) => id,
                None => {
                    let id = u32::try_from(self.ids.len()).unwrap_or(NO_VALUE - 1);
                    self.ids.insert(value.to_owned(), id);
                    id
                }
            },
        };
    }
}
