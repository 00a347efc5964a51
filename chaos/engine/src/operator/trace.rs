//! The requests of a trial.

use super::{Moment, ObjectId, resource_of};
use api_faults::{Created, Request};
use std::collections::BTreeSet;
use std::time::Duration;

/// A request of the operator or of a step.
#[derive(Debug, Clone, Default)]
pub struct Entry {
    pub at: Duration,
    /// The step in which it came. Step 0 is the operator's start.
    pub step: usize,
    pub is_of_operator: bool,
    pub request: Request,
    /// The status with which the server has handled it. A fault may have sent another one.
    pub status: Option<u16>,
    pub created: Option<Created>,
    /// What a fault did to it.
    pub remark: Option<&'static str>,
}

impl Entry {
    pub fn is_stored_write(&self) -> bool {
        self.request.is_write() && self.status.is_some_and(|status| status < 300)
    }

    /// The object that this request has written, if it has written one.
    pub fn written(&self) -> Option<ObjectId> {
        let request = &self.request;
        let created = self.created.as_ref().filter(|_| request.subresource.is_empty());
        let name = created.map_or(&request.name, |created| &created.name);
        let resource = resource_of(request);
        // A request for a namespace names that as its namespace too.
        let namespace = if resource == "namespaces" {
            ""
        } else {
            &request.namespace
        };
        (self.is_stored_write() && !name.is_empty()).then(|| ObjectId {
            resource,
            namespace: namespace.to_owned(),
            name: name.clone(),
        })
    }
}

/// What has happened in a trial.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    pub steps: usize,
    pub entries: Vec<Entry>,
    /// The resources that the operator watches.
    pub watched: BTreeSet<String>,
    /// The indexes of the faults that had an effect.
    pub effective: BTreeSet<usize>,
    /// Whether the operator has ever filled a cache from a list that accepts any revision.
    pub accepts_old_lists: bool,
    /// The moments at which objects began to terminate.
    pub terminations: BTreeSet<Moment>,
}

impl Trace {
    /// The objects that the steps have written, or the operator during them.
    pub fn written(&self) -> BTreeSet<ObjectId> {
        let in_steps = self.entries.iter().filter(|entry| entry.step > 0);
        in_steps.filter_map(Entry::written).collect()
    }

    /// Whether the command of the current step has written an object twice. An operator may miss the first
    /// of these versions.
    pub fn has_passing_versions(&self) -> bool {
        let mut seen = BTreeSet::new();
        let is_from_command = |entry: &&Entry| entry.step == self.steps && !entry.is_of_operator;
        let mut written = self
            .entries
            .iter()
            .filter(is_from_command)
            .filter_map(Entry::written);
        written.any(|object| !seen.insert(object))
    }
}
