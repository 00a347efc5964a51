//! Holds the objects of a store: the recent ones whole, and the others in a compact form if the
//! store has one.
//!
//! Invariants:
//! - Readers get equal objects from both forms.
//! - The compact form of a version is made at most once.
//! - No slot is locked together with another one, or with the queue.

use super::kind::Object;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The compact form of an object, as a function that restores it.
pub(super) type Expand = Box<dyn Fn() -> Object + Send>;
pub(super) type Compact = Box<dyn Fn(&Object) -> Option<Expand> + Send + Sync>;

/// The current version of the object with one key. The table and its indexes share it.
pub(super) struct Slot(Mutex<Forms>);

struct Forms {
    whole: Option<Object>,
    compact: Option<Expand>,
    /// The slot's key in the queue.
    ticket: Option<NonZeroU64>,
}

impl Slot {
    pub(super) fn new(object: Object) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Forms {
            whole: Some(object),
            compact: None,
            ticket: None,
        })))
    }

    /// Returns the object, and leaves the slot in its form.
    pub(super) fn peek(&self) -> Object {
        self.0.lock().object()
    }

    /// Stores a new version, and returns the previous one.
    pub(super) fn replace(&self, object: Object) -> Object {
        let mut forms = self.0.lock();
        let old = forms.object();
        forms.whole = Some(object);
        forms.compact = None;
        old
    }

    fn compact(&self, compact: &Compact) {
        let mut forms = self.0.lock();
        forms.ticket = None;
        if forms.compact.is_none() {
            forms.compact = compact(&forms.object());
        }
        if forms.compact.is_some() {
            forms.whole = None;
        }
    }
}

impl Forms {
    fn object(&self) -> Object {
        match (&self.whole, &self.compact) {
            (Some(object), _) => Arc::clone(object),
            (None, Some(expand)) => expand(),
            (None, None) => unreachable!("an object is only dropped once it has a compact form"),
        }
    }
}

/// Decides which objects of a store are whole. Until it is enabled, all are.
#[derive(Default)]
pub(super) struct Compactor(OnceLock<Recent>);

struct Recent {
    limit: usize,
    compact: Compact,
    /// The slots in the order in which they became whole.
    queue: Mutex<BTreeMap<NonZeroU64, Arc<Slot>>>,
    tickets: AtomicU64,
}

impl Compactor {
    pub(super) fn enable(&self, limit: usize, compact: Compact) {
        self.0.get_or_init(|| Recent {
            limit,
            compact,
            queue: Mutex::default(),
            tickets: AtomicU64::new(0),
        });
    }

    pub(super) fn written(&self, slot: &Arc<Slot>) {
        self.enqueue(slot);
        self.compact_oldest(1);
    }

    /// The caller holds the table's write lock, so no read queues the slot again.
    pub(super) fn removed(&self, slot: &Slot) {
        let ticket = slot.0.lock().ticket.take();
        if let Some((recent, ticket)) = self.0.get().zip(ticket) {
            recent.queue.lock().remove(&ticket);
        }
    }

    pub(super) fn read(&self, slot: &Arc<Slot>) -> Object {
        let mut expanded = 0;
        let object = self.whole(slot, &mut expanded);
        self.compact_oldest(expanded);
        object
    }

    /// Compacts only at the end, so that the read doesn't displace the objects that it has yet to reach.
    pub(super) fn read_all(&self, slots: &mut dyn Iterator<Item = &Arc<Slot>>) -> Vec<Object> {
        let mut expanded = 0;
        let objects: Vec<Object> = slots.map(|slot| self.whole(slot, &mut expanded)).collect();
        self.compact_oldest(expanded);
        objects
    }

    fn whole(&self, slot: &Arc<Slot>, expanded: &mut usize) -> Object {
        let mut forms = slot.0.lock();
        let object = forms.object();
        if forms.whole.is_none() {
            forms.whole = Some(Arc::clone(&object));
            drop(forms);
            self.enqueue(slot);
            *expanded += 1;
        }
        object
    }

    fn enqueue(&self, slot: &Arc<Slot>) {
        let Some(recent) = self.0.get() else { return };
        let mut forms = slot.0.lock();
        if forms.ticket.is_none() {
            let ticket = NonZeroU64::MIN.saturating_add(recent.tickets.fetch_add(1, Ordering::Relaxed));
            forms.ticket = Some(ticket);
            drop(forms);
            recent.queue.lock().insert(ticket, Arc::clone(slot));
        }
    }

    fn compact_oldest(&self, at_most: usize) {
        let Some(recent) = self.0.get() else { return };
        for _ in 0..at_most {
            let mut queue = recent.queue.lock();
            if queue.len() <= recent.limit {
                return;
            }
            let oldest = queue.pop_first();
            drop(queue);
            if let Some((_, slot)) = oldest {
                slot.compact(&recent.compact);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Writer;
    use k8s_openapi::api::core::v1::ConfigMap;
    use std::sync::{Arc, Weak};

    const LIMIT: usize = 8;

    fn map(number: usize, uid: &str) -> ConfigMap {
        let mut map = ConfigMap::default();
        map.metadata.name = Some(format!("{number:02}"));
        map.metadata.uid = Some(uid.to_owned());
        map
    }

    fn filled(uid: &str) -> Writer<ConfigMap> {
        let writer = Writer::<ConfigMap>::default();
        writer.replace((0..50).map(|number| map(number, uid)).collect());
        writer.store().compact_beyond(LIMIT, |map: &ConfigMap| {
            let copy = map.clone();
            (map.metadata.uid.as_deref() != Some("whole")).then_some(move || copy.clone())
        });
        writer
    }

    fn alive(objects: &[Weak<ConfigMap>]) -> usize {
        objects.iter().filter_map(Weak::upgrade).count()
    }

    #[test]
    fn only_recent_objects_and_those_without_a_compact_form_stay_whole() {
        for (uid, expected) in [("a", LIMIT), ("whole", 50)] {
            let writer = filled(uid);
            let keys = writer.store().keys();
            let read = keys
                .iter()
                .map(|key| Arc::downgrade(&writer.store().get(key).unwrap()));
            assert_eq!(alive(&read.collect::<Vec<_>>()), expected);
        }
    }

    #[test]
    fn a_large_read_leaves_only_the_limit_whole() {
        let writer = filled("a");
        let read: Vec<_> = writer.store().list().iter().map(Arc::downgrade).collect();
        assert_eq!(alive(&read), LIMIT);
        for number in 50..100 {
            writer.apply(map(number, "a"));
        }
        assert_eq!(alive(&read), 0);
    }

    #[test]
    fn indexes_and_subscribers_follow_the_changes_of_compact_objects() {
        let writer = filled("a");
        let index = writer.store().index("uid", |map| {
            map.metadata.uid.clone().into_iter().collect::<Vec<_>>()
        });
        let mut changes = writer.store().subscribe();
        assert_eq!(std::iter::from_fn(|| changes.try_recv()).count(), 50);
        writer.apply(map(0, "b"));
        writer.delete(&map(1, "a"));
        for number in 50..100 {
            writer.apply(map(number, "c"));
        }
        assert_eq!(Arc::strong_count(&index.peek("b")[0]), 1);
        for (number, new) in [(0, Some(map(0, "b"))), (1, None)] {
            let change = changes.try_recv().unwrap();
            assert_eq!(change.old.as_deref(), Some(&map(number, "a")));
            assert_eq!(change.new.as_deref(), new.as_ref());
        }
        assert_eq!(index.get("b"), [Arc::new(map(0, "b"))]);
        assert_eq!(index.get("a").len(), 48);
    }

    #[test]
    fn deleted_objects_do_not_count_towards_the_limit() {
        let writer = filled("a");
        let recent = Arc::downgrade(&writer.store().get("49").unwrap());
        for number in 50..100 {
            writer.apply(map(number, "a"));
            writer.delete(&map(number, "a"));
        }
        assert_eq!(alive(&[recent]), 1);
    }

    #[test]
    fn a_namespace_is_peeked_in_portions_and_stays_compact() {
        let writer = filled("a");
        for number in 0..30 {
            let mut map = map(number, "a");
            map.metadata.namespace = Some(["a", "a-b", "b"][number / 10].to_owned());
            writer.apply(map);
        }
        let portions: Vec<_> = writer.store().peek_namespace("a", 4).collect();
        assert_eq!(portions.iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 2]);
        assert!(portions.iter().flatten().all(|map| Arc::strong_count(map) == 1));
        assert_eq!(portions.concat(), writer.store().list_namespace("a"));
    }
}
