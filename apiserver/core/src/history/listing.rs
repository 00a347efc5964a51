//! The response of `GET /history`, and which writes count as changes.
//! Readers ignore fields that they don't know.

use super::{Author, Change, ChangeType, Moment, describe};
use apiserver_objects_core::tree::equal_except;
use jsontree::Value;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The route. `docs/history.md` lists its parameters.
pub const PATH: &str = "/history";
/// The groups and resources whose writes come from the cluster itself, unless they name a user.
const MADE_BY_CLUSTER: [(&str, &str); 3] = [
    ("", "pods"),
    ("", "endpoints"),
    ("networking.k8s.io", "ipaddresses"),
];
const COMPONENT_MANAGERS: [&str; 4] = [
    "kube-controller-manager",
    "kube-scheduler",
    "kube-apiserver",
    "kubelet",
];

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Listing {
    /// Nothing is known about earlier writes.
    pub oldest: Moment,
    /// Newest first.
    pub changes: Vec<Entry>,
    /// If there may be earlier changes, the value of the parameter `before` that gives them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<i64>,
    /// The resources that the reader may not list in the whole scope, whether they have changed or not.
    pub forbidden: Vec<String>,
}

/// The object that a write changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Subject {
    pub group: String,
    pub resource: String,
    /// Empty if neither a value nor a definition tells it.
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind.is_empty() {
            &self.resource
        } else {
            &self.kind
        };
        write!(f, "{}/{}", kind.to_lowercase(), self.name)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    #[serde(flatten)]
    pub subject: Subject,
    #[serde(flatten)]
    pub change: Change,
    /// Whether it follows from another change: a controller made it, or it completes a deletion.
    pub derived: bool,
    /// Whether the object's values are missing or encrypted, as those of a Secret are. Then there are no fields.
    pub without_values: bool,
}

/// An object before or after a write.
#[derive(Debug)]
pub enum State {
    Absent,
    /// It existed, but its value wasn't kept.
    Unknown,
    Known(Value),
}

impl State {
    fn known(&self) -> Option<&Value> {
        match self {
            Self::Known(value) => Some(value),
            Self::Absent | Self::Unknown => None,
        }
    }

    fn is_terminating(&self) -> bool {
        self.known()
            .is_some_and(|object| object["metadata"]["deletionTimestamp"].is_string())
    }

    fn has_controller(&self) -> bool {
        let owners = self
            .known()
            .and_then(|object| object["metadata"]["ownerReferences"].as_array());
        owners
            .into_iter()
            .flatten()
            .any(|owner| owner["controller"] == true)
    }
}

impl Entry {
    /// Describes a write, unless it changed only the status and bookkeeping. An object counts as deleted when
    /// its deletion is requested, because that is somebody's decision and its removal isn't.
    pub fn from_change(
        mut subject: Subject,
        at: Moment,
        author: Option<Author>,
        before: &State,
        after: &State,
    ) -> Option<Self> {
        let without_values = [before, after]
            .iter()
            .any(|state| matches!(state, State::Unknown));
        let mut change = if without_values {
            describe(at, None, None)
        } else {
            describe(at, before.known(), after.known())
        };
        change.r#type = match (before, after) {
            (State::Absent, _) => ChangeType::Created,
            (_, State::Absent) => ChangeType::Deleted,
            _ if before.known().is_some() && !before.is_terminating() && after.is_terminating() => {
                ChangeType::Deleted
            }
            _ => ChangeType::Updated,
        };
        let is_empty = change.only_status || change.fields.is_empty();
        if change.r#type == ChangeType::Updated && is_empty && !without_values {
            return None;
        }
        if change.r#type == ChangeType::Deleted {
            change = describe(at, None, None);
        }
        change
            .fields
            .retain(|field| field.path.split(['.', '[']).next() != Some("status"));
        let change = change.by(author);
        if let Some(kind) = after
            .known()
            .or(before.known())
            .and_then(|object| object["kind"].as_str())
        {
            kind.clone_into(&mut subject.kind);
        }
        let is_program = change.user.is_empty() || change.user.starts_with("system:serviceaccount:");
        // A write to a status has no author, but may change annotations, as that of a
        // Deployment's revision does.
        let is_by_component = match change.user.as_str() {
            "" => change
                .managers
                .iter()
                .any(|manager| COMPONENT_MANAGERS.contains(&manager.as_str())),
            user => Author::is_component(user) && change.impersonator.is_empty(),
        };
        let derived = is_by_component
            || before.is_terminating()
            || is_program && (before.has_controller() || after.has_controller())
            || change.user.is_empty() && MADE_BY_CLUSTER.contains(&(&*subject.group, &*subject.resource));
        Some(Self {
            subject,
            change,
            derived,
            without_values,
        })
    }
}

/// Whether two stored values differ only in their status and managed fields. It parses little, because it
/// runs for most writes. In doubt it says no, and the values are compared when somebody asks.
pub fn is_only_status(before: &[u8], after: &[u8]) -> bool {
    // Skip deletions and kinds without a status, such as EndpointSlices. A status is usually the last member.
    if !after.ends_with(b"}}") && !str::from_utf8(after).is_ok_and(|text| text.contains(r#""status":"#)) {
        return false;
    }
    if spec_text(before) != spec_text(after) {
        return false;
    }
    let old = jsontree::parse_lazily(before).unwrap_or_default();
    let new = jsontree::parse_after(after, &old).unwrap_or_default();
    old["metadata"].is_object()
        && equal_except(old.get("metadata"), new.get("metadata"), &["managedFields"])
        && equal_except(Some(&old), Some(&new), &["metadata", "status"])
}

/// Finds the spec of a usual stored object, or its beginning, without parsing.
fn spec_text(stored: &[u8]) -> Option<&[u8]> {
    let rest = &stored[memchr::memmem::find(stored, br#"},"spec":{"#)?..];
    let end = memchr::memmem::find(rest, br#","status":"#).unwrap_or(rest.len() - "}".len());
    Some(&rest[..end])
}

#[cfg(test)]
mod tests {
    use super::{Author, ChangeType, Entry, Moment, State, Subject, is_only_status};
    use jsontree::{Value, json};

    fn object(metadata: Value, replicas: i64, ready: i64) -> Value {
        let mut object = json!({"kind": "Boat", "spec": {"replicas": replicas}, "status": {"ready": ready}});
        object["metadata"] = metadata;
        object
    }

    fn told(user: &str, before: &State, after: &State) -> Option<(ChangeType, bool)> {
        let author = (!user.is_empty()).then(|| Author::new(user, "kubectl"));
        let entry = Entry::from_change(Subject::default(), Moment::default(), author, before, after)?;
        Some((entry.change.r#type, entry.derived))
    }

    #[test]
    fn a_status_is_no_change() {
        let before = object(json!({"name": "a"}), 1, 0);
        for (after, expected) in [
            (object(json!({"name": "a", "managedFields": [{}]}), 1, 1), true),
            (object(json!({"name": "a", "labels": {"b": "c"}}), 1, 1), false),
            (object(json!({"name": "a"}), 2, 1), false),
        ] {
            let [old, new] = [&before, &after].map(Value::to_string);
            assert_eq!(
                is_only_status(old.as_bytes(), new.as_bytes()),
                expected,
                "{after}"
            );
            let entry = told("", &State::Known(before.clone()), &State::Known(after));
            assert_eq!(entry.is_none(), expected);
        }
        assert!(!is_only_status(b"", b""));
        let first_status = br#"{"metadata":{},"spec":{"a":1},"status":{"n":1}}"#;
        assert!(is_only_status(br#"{"metadata":{},"spec":{"a":1}}"#, first_status));
        let [old, new] = [1, 2].map(|n| json!({"metadata": {}, "status": {"n": n}, "type": "a"}).to_string());
        assert!(is_only_status(old.as_bytes(), new.as_bytes()));
    }

    #[test]
    fn a_deletion_is_by_whoever_requested_it() {
        let living = State::Known(object(json!({}), 1, 1));
        let marked = State::Known(object(json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}), 1, 1));
        assert_eq!(
            told("alice", &living, &marked),
            Some((ChangeType::Deleted, false))
        );
        assert_eq!(
            told("operator", &marked, &State::Absent),
            Some((ChangeType::Deleted, true))
        );
        assert_eq!(
            told("alice", &State::Unknown, &State::Absent),
            Some((ChangeType::Deleted, false))
        );
        assert_eq!(
            told("alice", &State::Unknown, &State::Unknown),
            Some((ChangeType::Updated, false))
        );
    }

    #[test]
    fn what_controllers_write_is_derived() {
        let owned = State::Known(object(json!({"ownerReferences": [{"controller": true}]}), 1, 1));
        let free = State::Known(object(json!({}), 1, 1));
        let managed = json!({"managedFields": [{"manager": "kube-controller-manager"}]});
        let managed = State::Known(object(managed, 1, 1));
        for (user, object, derived) in [
            ("", &managed, true),
            ("alice", &owned, false),
            ("system:serviceaccount:ci:deployer", &free, false),
            ("", &free, false),
            ("system:serviceaccount:db:operator", &owned, true),
            ("", &owned, true),
            ("system:kube-controller-manager", &free, true),
        ] {
            assert_eq!(
                told(user, &State::Absent, object),
                Some((ChangeType::Created, derived)),
                "{user}"
            );
        }
    }
}
