//! Priority and fairness: which requests share places, which wait, and whose turn it is.
//!
//! Plain functions over data; the server holds the waiting requests and knows them by numbers. Follows
//! `apiserver/pkg/util/flowcontrol` (Kubernetes 1.36), simplified:
//! - every request takes one place, however much it lists;
//! - a level borrows from others at the moment of need, where upstream adjusts limits every ten seconds. A lender gets its
//!   own share back at once, so the sum can exceed the total while borrowed places are in use.

mod queue_set;
mod schema;

pub use queue_set::{Admission, FlowLevels};
pub use schema::{Flow, FlowRequest, FlowSchemas};
