//! The store's history, reduced to what the oracles read, so that a long run fits into memory.

use super::lives::Lives;
use super::observations::{ENDPOINT_SLICES, Observations};
use chaos_oracles::applying::{self, APPLIED};
use chaos_oracles::fields::items;
use chaos_oracles::writers::Writers;
use chaos_oracles::{Breach, CLAIMS, CONFIG_MAPS, Change, LEASES, NODES, PODS, leading};
use parking_lot::Mutex;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

/// The objects that are read at the start. Nodes come first, because pods are checked against them.
pub const INITIAL: [&str; 4] = [NODES, PODS, CLAIMS, ENDPOINT_SLICES];

#[derive(Default)]
pub struct History {
    /// The prefix of the editors' keys.
    edited: String,
    /// The times in Leases can't be compared if a clock is wrong.
    shifts_clocks: bool,
    first: i64,
    /// The last revision that a member has sent.
    pub last: i64,
    /// A hash of each revision after the first.
    digests: Vec<u64>,
    current: BTreeMap<String, Value>,
    observations: Observations,
    pub lives: Option<Lives>,
    takeovers: usize,
    pub writers: Arc<Mutex<Writers>>,
    pub changes: Vec<Change>,
    pub disagreement: Option<Breach>,
    pub usurpation: Option<Breach>,
    /// The first apply that has touched a field of another manager.
    pub misapplied: Option<Breach>,
    /// A key whose value isn't JSON.
    pub unreadable: Option<String>,
}

impl History {
    pub fn new(namespace: &str, shifts_clocks: bool) -> Self {
        Self {
            edited: format!("{CONFIG_MAPS}{namespace}/"),
            shifts_clocks,
            ..Self::default()
        }
    }

    pub fn begin_at(&mut self, revision: i64) {
        (self.first, self.last) = (revision, revision);
    }

    pub fn revisions(&self) -> usize {
        self.digests.len()
    }

    /// Says what was checked of the Leases.
    pub fn leadership(&self) -> String {
        let remark = if self.shifts_clocks {
            ", whose times wrong clocks make incomparable"
        } else {
            ""
        };
        format!("{} takeovers{remark}", self.takeovers)
    }

    /// Adds an object that was there before the run.
    pub fn load(&mut self, stored: &KeyValue) {
        self.change(stored, false, self.first, Duration::ZERO);
    }

    /// Takes the events of a revision from a member. Returns what has happened to the application.
    pub fn add(&mut self, member: &str, revision: i64, at: Duration, events: &[Event]) -> Vec<String> {
        let mut hasher = DefaultHasher::new();
        for event in events {
            (
                event.r#type,
                event.kv.as_ref().map(|stored| (&stored.key, &stored.value)),
            )
                .hash(&mut hasher);
        }
        let known = usize::try_from(revision - self.first - 1)
            .ok()
            .and_then(|index| self.digests.get(index));
        let what = match known {
            Some(digest) if *digest == hasher.finish() => return Vec::new(),
            None if revision == self.last + 1 => {
                self.last = revision;
                self.digests.push(hasher.finish());
                let changes = events
                    .iter()
                    .filter_map(|event| Some((event.kv.as_ref()?, event.r#type() == EventType::Delete)));
                return changes
                    .filter_map(|(stored, is_deleted)| self.change(stored, is_deleted, revision, at))
                    .collect();
            }
            Some(_) => format!("{member} has other events at revision {revision}"),
            None => format!("{member} has sent revision {revision} after {}", self.last),
        };
        self.last = self.last.max(revision);
        let invariant = "members agree on every revision";
        self.disagreement.get_or_insert(Breach { invariant, what });
        Vec::new()
    }

    fn change(&mut self, stored: &KeyValue, is_deleted: bool, revision: i64, at: Duration) -> Option<String> {
        let key = String::from_utf8_lossy(&stored.key).into_owned();
        let is_lease = key
            .strip_prefix(LEASES)
            .is_some_and(|name| name.starts_with("kube-system/"));
        let is_edited = key.starts_with(&self.edited);
        if !is_lease && !is_edited && !INITIAL.iter().any(|prefix| key.starts_with(prefix)) {
            return None;
        }
        let Ok(object) = (!is_deleted)
            .then(|| serde_json::from_slice::<Value>(&stored.value))
            .transpose()
        else {
            self.unreadable = Some(key);
            return None;
        };
        let observed = self.observations.note(&key, object.as_ref());
        if let Some(lives) = self.lives.as_mut().filter(|_| key.starts_with(PODS)) {
            lives.note(&key, object.as_ref());
        }
        if let Some(object) = &object {
            self.writers.lock().note(&key, object);
        }
        if key.starts_with(ENDPOINT_SLICES) || key.starts_with(CLAIMS) {
            return observed;
        }
        // Managed fields are too large to keep, so an apply is judged before its object is reduced.
        if key.strip_prefix(&self.edited) == Some(APPLIED)
            && self.misapplied.is_none()
            && let Some(object) = &object
        {
            self.misapplied = applying::check_write(revision, self.current.get(&key), object).err();
        }
        let after = object.map(|object| reduced(&key, object));
        let before = match &after {
            Some(object) => self.current.insert(key.clone(), object.clone()),
            None => self.current.remove(&key),
        };
        let change = Change {
            revision,
            at,
            key,
            before,
            after,
        };
        if is_lease {
            let holders = [&change.before, &change.after].map(|lease| lease.as_ref().map(leading::holder));
            self.takeovers +=
                usize::from(matches!(holders, [Some(old), Some(new)] if old != new && !new.is_empty()));
            let breach = leading::check(&[change]).err().filter(|_| !self.shifts_clocks);
            self.usurpation = self.usurpation.take().or(breach);
        } else if is_edited || change.before != change.after {
            self.changes.push(change);
        }
        observed
    }
}

fn reduced(key: &str, mut object: Value) -> Value {
    let metadata = json!({"uid": object["metadata"]["uid"]});
    let spec = &object["spec"];
    if key.starts_with(PODS) {
        let each = |pointer, field: &str| {
            items(&object, pointer)
                .iter()
                .map(|item| json!({field: item[field]}))
                .collect::<Vec<_>>()
        };
        let spec = json!({"nodeName": spec["nodeName"], "containers": each("/spec/containers", "resources"),
            "tolerations": each("/spec/tolerations", "key"), "volumes": each("/spec/volumes", "name")});
        return json!({"metadata": metadata, "spec": spec, "status": {"phase": object["status"]["phase"]}});
    }
    if key.starts_with(NODES) {
        return json!({"metadata": metadata, "spec": {"unschedulable": spec["unschedulable"]},
            "status": {"allocatable": object["status"]["allocatable"]}});
    }
    if let Some(fields) = object.pointer_mut("/metadata/managedFields") {
        fields.take();
    }
    object
}

#[cfg(test)]
mod tests {
    use super::{Duration, Event, History, KeyValue, Value, json};
    use chaos_oracles::{binding, capacity};

    fn put(history: &mut History, member: &str, revision: i64, key: &str, value: Value) {
        let stored = KeyValue {
            key: format!("/registry/{key}").into(),
            value: value.to_string().into(),
            ..KeyValue::default()
        };
        history.add(
            member,
            revision,
            Duration::ZERO,
            &[Event {
                kv: Some(stored),
                ..Event::default()
            }],
        );
    }

    #[test]
    fn members_must_send_the_same_events_without_a_gap() {
        for (revision, value, breach) in [
            (1, 1, ""),
            (1, 2, "b has other events at revision 1"),
            (3, 1, "b has sent revision 3 after 1"),
        ] {
            let mut history = History::new("test", false);
            put(&mut history, "a", 1, "secrets/x", json!(1));
            put(&mut history, "b", revision, "secrets/x", json!(value));
            assert_eq!(
                history.disagreement.map(|breach| breach.what).unwrap_or_default(),
                breach
            );
        }
    }

    #[test]
    fn an_apply_is_judged_with_its_managed_fields() {
        let applied = |value: &str, manager: &str| {
            let managed = json!([{"manager": manager, "fieldsV1": {"f:data": {"f:a": {}}}}]);
            json!({"metadata": {"managedFields": managed}, "data": {"a": value}})
        };
        let key = "configmaps/test/applied";
        let mut history = History::new("test", false);
        put(&mut history, "a", 1, key, applied("1", "a"));
        put(&mut history, "a", 2, key, applied("2", "a"));
        assert_eq!(history.misapplied, None);
        put(&mut history, "a", 3, key, applied("3", "b"));
        put(&mut history, "a", 4, key, applied("4", "a"));
        assert_eq!(
            history.misapplied.unwrap().what,
            r#"revision 3: a is owned by ["b"]"#
        );
    }

    #[test]
    fn the_reduced_history_still_shows_a_full_node_and_a_second_binding() {
        let pod = |node: Option<&str>| json!({"spec": {"nodeName": node, "containers": [{"resources": {"requests": {"cpu": "600m"}}}]}});
        let mut history = History::new("test", false);
        let versions = [
            ("nodes/n", json!({"status": {"allocatable": {"cpu": "1"}}})),
            ("pods/x/a", pod(None)),
            ("pods/x/a", pod(Some("n"))),
            ("pods/x/b", pod(None)),
            ("pods/x/b", pod(Some("n"))),
            ("pods/x/b", pod(Some("m"))),
        ];
        for (revision, (key, value)) in (1..).zip(versions) {
            put(&mut history, "a", revision, key, value);
        }
        let holds = |count: usize| {
            let changes = &history.changes[..count];
            (
                capacity::check(changes).is_ok(),
                binding::check(changes, None, Duration::ZERO).is_ok(),
            )
        };
        assert_eq!(
            [4, 5, 6].map(holds),
            [(true, true), (false, true), (false, false)]
        );
    }
}
