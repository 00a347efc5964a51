//! Events for nodes that were added or removed. Source: `monitorNodeHealth` (1.36).

use controllers_runtime::action::{Action, Event, reference};
use controllers_runtime::object::MetaView;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, ObjectReference};
use std::collections::BTreeMap;

/// An older node gets no `RegisteredNode` event. Upstream's new leader records one for every node.
const MAX_NEW_NODE_AGE: SignedDuration = SignedDuration::from_mins(10);

/// The nodes that this process has seen as the leader.
#[derive(Default)]
pub struct Registrations(BTreeMap<String, ObjectReference>);

impl Registrations {
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Notes whether the node with this name exists, and returns an event if that has changed.
    pub fn observe(&mut self, name: &str, node: Option<&Node>, now: Timestamp) -> Option<Action> {
        let (regarding, reason, event) = match node {
            Some(node) => {
                let is_new = self.0.insert(name.to_owned(), reference(node)).is_none();
                if !is_new || now.duration_since(node.metadata.created_at()) > MAX_NEW_NODE_AGE {
                    return None;
                }
                (
                    reference(node),
                    "RegisteredNode",
                    format!("Registered Node {name} in"),
                )
            }
            None => (
                self.0.remove(name)?,
                "RemovingNode",
                format!("Removing Node {name} from"),
            ),
        };
        Some(Action::Record(Event {
            regarding,
            warning: false,
            reason: reason.into(),
            message: format!("Node {name} event: {event} Controller"),
        }))
    }
}
