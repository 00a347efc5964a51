//! Reference counts by name.

use std::collections::BTreeMap;

/// Decrements a count, and removes it at zero. Returns whether it was removed.
pub(crate) fn count_down(counts: &mut BTreeMap<String, usize>, name: &str) -> bool {
    let Some(count) = counts.get_mut(name) else {
        return false;
    };
    *count -= 1;
    *count == 0 && counts.remove(name).is_some()
}
