//! The objects, their history, and the rules for writes.

mod writing;

pub(crate) use writing::{Deletion, Subresource};

use crate::call::Call;
use crate::kinds::Kind;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use support::{Env, WallClock};
use tokio::sync::watch;

/// The key of an object. The namespace of a cluster-scoped object is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectKey {
    pub plural: &'static str,
    pub namespace: String,
    pub name: String,
}

pub type Objects = BTreeMap<ObjectKey, Arc<Value>>;

/// A write, as invariant checks see it.
pub struct Write<'a> {
    pub revision: u64,
    /// The process that wrote, or `users`.
    pub by: &'a str,
    pub key: &'a ObjectKey,
    pub old: Option<&'a Value>,
    pub new: Option<&'a Value>,
    /// All objects after the write.
    pub objects: &'a Objects,
}

/// Says how an invariant is violated, or what a final state lacks.
#[derive(Debug)]
pub struct Violation(pub(crate) String);

impl<T: Into<String>> From<T> for Violation {
    fn from(message: T) -> Self {
        Self(message.into())
    }
}

type InvariantCheck = Box<dyn FnMut(&Write<'_>) -> Result<(), Violation> + Send>;

/// The state of the fake API server. Cheap to clone.
#[derive(Clone)]
pub struct Api(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    revisions: watch::Sender<u64>,
    clock: Arc<dyn WallClock>,
    discovered: &'static [&'static str],
    keeps_events: bool,
}

#[derive(Default)]
struct State {
    objects: Objects,
    /// All events so far. The event of revision `n` is at index `n - 1`.
    log: Vec<Event>,
    checks: Vec<InvariantCheck>,
    violation: Option<String>,
    /// Whether objects need an existing namespace.
    /// This is enforced once the first Namespace has been created.
    has_namespaces: bool,
    /// The resources whose watches report nothing.
    stalled: Vec<&'static str>,
}

struct Event {
    key: ObjectKey,
    verb: &'static str,
    object: Arc<Value>,
    /// The object before the event.
    old: Option<Arc<Value>>,
    by: String,
    /// How many bytes watches have sent for this event.
    sent_bytes: usize,
}

impl Event {
    fn describe(&self) -> String {
        let ObjectKey {
            plural,
            namespace,
            name,
        } = &self.key;
        let metadata = &self.object["metadata"];
        let spec = &self.object["spec"];
        let finalizers = &metadata["finalizers"];
        let who = format!("{} {} {plural} {namespace}/{name}", self.by, self.verb);
        match *plural {
            "leases" => format!("{who} {}", spec["holderIdentity"]),
            _ => format!(
                "{who} {} {finalizers} {}",
                spec["nodeName"], self.object["status"]
            ),
        }
    }
}

#[derive(Debug)]
pub(crate) struct StatusError {
    pub code: u16,
    pub reason: &'static str,
    pub message: String,
    pub cause: Option<&'static str>,
}

impl StatusError {
    pub(crate) fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            reason,
            message: message.into(),
            cause: None,
        }
    }

    pub fn not_found(what: &str) -> Self {
        Self::new(404, "NotFound", format!("not found: {what}"))
    }

    pub fn bad(what: &str) -> Self {
        Self::new(400, "BadRequest", what)
    }

    fn conflict(what: &str) -> Self {
        Self::new(409, "Conflict", what)
    }
}

impl Api {
    pub(crate) fn new(clock: Arc<dyn WallClock>, discovered: &'static [&'static str]) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            revisions: watch::Sender::new(0),
            clock,
            discovered,
            keeps_events: false,
        }))
    }

    /// Creates an API that uses the clock of `env` instead of a simulated one, and that also stores Events.
    pub fn with_events(env: &Env) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            revisions: watch::Sender::new(0),
            clock: Arc::clone(&env.clock),
            discovered: &[],
            keeps_events: true,
        }))
    }

    /// Registers an invariant check that runs for every later write. The first violation fails the test.
    pub fn add_invariant(&self, check: impl FnMut(&Write<'_>) -> Result<(), Violation> + Send + 'static) {
        self.state().checks.push(Box::new(check));
    }

    /// Returns the first violation of an invariant, with the last writes before it.
    pub fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    /// Returns all objects of a resource, sorted by namespace and name.
    pub fn list(&self, plural: &str) -> Vec<Arc<Value>> {
        let state = self.state();
        let mine = state.objects.iter().filter(|(key, _)| key.plural == plural);
        mine.map(|(_, object)| Arc::clone(object)).collect()
    }

    /// The revision of the last write.
    pub fn revision(&self) -> u64 {
        *self.0.revisions.borrow()
    }

    /// Like [`Api::list`], with the objects as they were at a revision.
    pub fn list_at(&self, plural: &str, revision: u64) -> Vec<Arc<Value>> {
        let state = self.state();
        let mut objects = BTreeMap::new();
        for (_, event) in (1..=revision).zip(&state.log) {
            if event.verb == "DELETED" {
                objects.remove(&event.key);
            } else if event.key.plural == plural {
                objects.insert(&event.key, &event.object);
            }
        }
        objects.into_values().cloned().collect()
    }

    pub fn get(&self, plural: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        let kind = Kind::named(plural)?;
        self.state()
            .objects
            .get(&object_key(kind, namespace, name))
            .cloned()
    }

    /// From now on, watches of this resource report nothing. Only lists show its changes.
    pub fn stall_watches(&self, plural: &'static str) {
        self.state().stalled.push(plural);
    }

    pub(crate) fn is_stalled(&self, call: &Call) -> bool {
        call.kind
            .is_some_and(|kind| self.state().stalled.contains(&kind.plural))
    }

    /// All writes, one line for each. Two runs of one seed have the same history.
    pub fn history(&self) -> String {
        let state = self.state();
        let lines = state.log.iter().enumerate();
        lines
            .map(|(at, event)| format!("{} {}\n", at + 1, event.describe()))
            .collect()
    }

    pub(crate) fn discovered(&self) -> &'static [&'static str] {
        self.0.discovered
    }

    pub(crate) fn revisions(&self) -> watch::Receiver<u64> {
        self.0.revisions.subscribe()
    }

    pub(crate) fn find(&self, key: &ObjectKey) -> Result<Value, StatusError> {
        let state = self.state();
        let found = state.objects.get(key);
        found
            .map(|object| object.as_ref().clone())
            .ok_or_else(|| StatusError::not_found(&key.name))
    }

    pub(crate) fn listed(&self, kind: &Kind, call: &Call) -> (Vec<Value>, usize) {
        let state = self.state();
        let wanted = |key: &ObjectKey, object: &Value| {
            key.plural == kind.plural
                && (call.namespace.is_empty() || key.namespace == call.namespace)
                && call.selects(object)
        };
        let items = state.objects.iter().filter(|(key, object)| wanted(key, object));
        (
            items.map(|(_, object)| object.as_ref().clone()).collect(),
            state.log.len(),
        )
    }

    /// The events of a watch after a revision, each with its own revision.
    pub(crate) fn events(&self, after: u64, call: &Call) -> Vec<(u64, Bytes)> {
        let plural = call.kind.map_or("", |kind| kind.plural);
        let state = self.state();
        if state.stalled.contains(&plural) {
            return Vec::new();
        }
        let after = usize::try_from(after).unwrap_or(usize::MAX).min(state.log.len());
        let wanted = |event: &Event| {
            event.key.plural == plural && (call.namespace.is_empty() || event.key.namespace == call.namespace)
        };
        let later = (after as u64 + 1..).zip(&state.log[after..]);
        later
            .filter(|(_, event)| wanted(event))
            .filter_map(|(revision, event)| {
                let was_selected = event.old.as_ref().is_some_and(|old| call.selects(old));
                let verb = match (was_selected, call.selects(&event.object)) {
                    (false, false) => return None,
                    (false, true) if event.verb == "MODIFIED" => "ADDED",
                    (true, false) => "DELETED",
                    _ => event.verb,
                };
                let line = json!({"type": verb, "object": event.object.as_ref()});
                Some((revision, Bytes::from(format!("{line}\n"))))
            })
            .collect()
    }

    /// Records that a watch has sent the event of `revision`.
    pub(crate) fn note_sent(&self, revision: u64, bytes: usize) {
        let index = usize::try_from(revision - 1).unwrap_or(usize::MAX);
        if let Some(event) = self.state().log.get_mut(index) {
            event.sent_bytes += bytes;
        }
    }

    /// Returns how many bytes all watches have sent for the event of `revision`.
    pub fn sent_bytes(&self, revision: u64) -> usize {
        let index = usize::try_from(revision - 1).unwrap_or(usize::MAX);
        self.state().log.get(index).map_or(0, |event| event.sent_bytes)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    fn now(&self) -> String {
        self.0.clock.now().to_string()
    }
}

fn object_key(kind: &Kind, namespace: &str, name: &str) -> ObjectKey {
    ObjectKey {
        plural: kind.plural,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

/// Whether a pod or a node is ready.
pub fn ready(object: &Value) -> bool {
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions
        .into_iter()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
