//! The pure part of `trireme chaos operator`, which tests an operator under faults of the API.
//!
//! A *trial* runs the user's steps once, in a new namespace. Two trials without faults give the
//! [`Expectation`] after each step, and show where faults are possible. In further trials, the
//! [`Director`] decides what happens to each of the operator's requests, and the [`State`] after
//! each step must be the expected one. That state comes from the [`History`] of all objects, whoever has
//! written them.

mod director;
mod expectation;
mod fault;
mod fields;
mod history;
mod plan;
mod report;
mod scenario;
mod state;
mod trace;

pub use director::{Director, Key, Reaction};
pub use expectation::{Difference, Expectation, Leniency};
pub use fault::{ApiFault, ApiKind, ApiTarget, Moment, RequestError, UnknownApiKind};
pub use history::{History, ObjectId};
pub use plan::Trials;
pub use report::{Cause, Failure, OperatorReport};
pub use scenario::{ApiFaultError, ScenarioError, read_scenario, write_scenario};
pub use state::State;
pub use trace::{Entry, Trace};

use api_faults::Request;

/// Returns the request's resource as kubectl names it: `pods`, `deployments.apps`.
pub fn resource_of(request: &Request) -> String {
    match request.group.as_str() {
        "" => request.resource.clone(),
        group => format!("{}.{group}", request.resource),
    }
}

/// Whether the request is about the state of the cluster.
/// Heartbeats, Events and reviews come at no fixed point, so they get no faults and aren't compared.
pub fn is_about_state(request: &Request) -> bool {
    let is_review = ["authentication.k8s.io", "authorization.k8s.io"].contains(&&*request.group);
    !is_review && !is_chatter(&resource_of(request)) && request.subresource != "token"
}

/// Whether the objects of a resource are Events or Leases.
pub fn is_chatter(resource: &str) -> bool {
    ["events", "events.events.k8s.io", "leases.coordination.k8s.io"].contains(&resource)
}
