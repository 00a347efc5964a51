//! Lock-free storage for metrics whose label value comes from a client or peer.

use std::borrow::Borrow;
use std::sync::OnceLock;

/// Metrics for the first `N` label values that appear.
/// Later values share one slot, so that clients can't create unlimited series.
pub struct Slots<K, V, const N: usize> {
    slots: [OnceLock<(K, V)>; N],
    rest: OnceLock<V>,
}

impl<K, V, const N: usize> Default for Slots<K, V, N> {
    fn default() -> Self {
        Self {
            slots: [const { OnceLock::new() }; N],
            rest: OnceLock::new(),
        }
    }
}

impl<K, V, const N: usize> Slots<K, V, N> {
    /// The metrics of `key`, created by `make` on first use.
    /// `make(None)` creates the metrics of the shared slot.
    pub fn get<Q>(&self, key: &Q, make: impl Fn(Option<&Q>) -> V) -> &V
    where
        K: Borrow<Q>,
        Q: Eq + ToOwned<Owned = K> + ?Sized,
    {
        for slot in &self.slots {
            // If another thread wins the race for a free slot, check its key and continue.
            let (found, value) = slot.get_or_init(|| (key.to_owned(), make(Some(key))));
            if <K as Borrow<Q>>::borrow(found) == key {
                return value;
            }
        }
        self.rest.get_or_init(|| make(None))
    }
}

#[cfg(test)]
mod tests {
    use super::Slots;

    #[test]
    fn values_beyond_the_last_slot_share_one() {
        let slots: Slots<String, String, 2> = Slots::default();
        let make = |key: Option<&str>| key.unwrap_or("rest").to_owned();
        for (key, expected) in [("a", "a"), ("b", "b"), ("a", "a"), ("c", "rest"), ("d", "rest")] {
            assert_eq!(slots.get(key, make), expected);
        }
    }
}
