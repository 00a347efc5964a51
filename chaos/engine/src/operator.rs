//! The pure part of `trireme chaos operator`, which tests an operator under faults of the API.
//!
//! A *trial* runs the user's steps once, in a new namespace. Two trials without faults give the
//! [`Expectation`] after each step, and show where faults are possible. In further trials, the
//! [`Director`] decides what happens to each of the operator's requests, and the [`State`] after
//! each step must be the expected one.

mod director;
mod fault;
mod plan;
mod report;
mod state;

pub use director::{Director, Entry, Key, Reaction, Trace};
pub use fault::{
    ApiFault, ApiFaultError, ApiKind, ApiTarget, ScenarioError, UnknownApiKind, read_scenario, write_scenario,
};
pub use plan::Trials;
pub use report::{Failure, OperatorReport};
pub use state::{CONFLICT_ANNOTATION, Difference, Expectation, State};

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
    let is_chatter =
        ["events", "events.events.k8s.io", "leases.coordination.k8s.io"].contains(&&*resource_of(request));
    !is_review && !is_chatter && request.subresource != "token"
}
