//! API Priority and Fairness: assigns requests to priority levels, limits their concurrency, and
//! queues the rest.
//!
//! These are pure data structures; the server holds the waiting requests and identifies them by ticket
//! numbers. Follows `apiserver/pkg/util/flowcontrol` (Kubernetes 1.36), simplified:
//! - every request takes one seat, even a large list;
//! - a level borrows seats on demand, whereas upstream adjusts limits every ten seconds. A lending level can
//!   always use its own seats, so the server can exceed its total while borrowed seats are in use.

mod queue_set;
mod schema;

pub use queue_set::{Admission, PriorityLevels};
pub use schema::{Flow, FlowRequest, FlowSchemas};
