//! The store's history, as changes of objects.

use crate::fields::text;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The store's key prefixes for each kind.
pub const PODS: &str = "/registry/pods/";
pub const NODES: &str = "/registry/nodes/";
pub const CLAIMS: &str = "/registry/persistentvolumeclaims/";
pub const CONFIG_MAPS: &str = "/registry/configmaps/";
pub const LEASES: &str = "/registry/coordination.k8s.io/leases/";

/// One object at one revision.
pub struct Change {
    pub revision: i64,
    /// When the first recorder received it.
    pub at: Duration,
    /// The key in the store, such as `/registry/pods/default/a`.
    pub key: String,
    /// `None` if the object was created.
    pub before: Option<Value>,
    /// `None` if the object was deleted.
    pub after: Option<Value>,
}

impl Change {
    pub fn is_of(&self, prefix: &str) -> bool {
        self.key.starts_with(prefix)
    }

    /// The node to which this change binds a pod. A pod that is created with a node has passed no scheduler.
    pub fn binding(&self) -> Option<&str> {
        let [before, after] =
            [self.before.as_ref()?, self.after.as_ref()?].map(|pod| text(pod, "/spec/nodeName"));
        (before.is_empty() && !after.is_empty()).then_some(after)
    }

    pub fn is_before(&self, time: Option<Duration>) -> bool {
        time.is_none_or(|time| self.at < time)
    }
}

/// The objects under a key prefix, updated change by change.
#[derive(Default)]
pub struct Objects(pub BTreeMap<String, Value>);

impl Objects {
    /// The objects under a key prefix after `changes`.
    pub fn after<'a>(changes: impl IntoIterator<Item = &'a Change>, prefix: &str) -> Self {
        let mut objects = Self::default();
        for change in changes.into_iter().filter(|change| change.is_of(prefix)) {
            objects.apply(change);
        }
        objects
    }

    pub fn apply(&mut self, change: &Change) {
        match &change.after {
            Some(object) => self.0.insert(change.key.clone(), object.clone()),
            None => self.0.remove(&change.key),
        };
    }
}

/// Builds a history for a test, with one change a second. `null` removes an object.
pub fn history(versions: &[(&str, Value)]) -> Vec<Change> {
    let mut objects = Objects::default();
    let change = |(second, (key, object)): (u32, &(&str, Value))| {
        let change = Change {
            revision: second.into(),
            at: Duration::from_secs(second.into()),
            key: (*key).to_owned(),
            before: objects.0.get(*key).cloned(),
            after: Some(object.clone()).filter(|object| !object.is_null()),
        };
        objects.apply(&change);
        change
    };
    (0..).zip(versions).map(change).collect()
}
