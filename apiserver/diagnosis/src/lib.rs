//! Says what is wrong with a cluster or a workload, and why.
//!
//! [`examine`] applies the rules to one object, and reads others through a [`Source`]. [`Findings`] collects
//! the results, and folds symptoms into their causes. [`plane`] has the rules for what isn't an object.
//!
//! Invariants:
//! - A rule concludes nothing from what the source can't read. The source reports that as a [`Gap`].
//! - A state that healthy objects pass through is a problem only once it has lasted.

mod context;
mod finding;
mod folding;
pub mod kind;
pub mod plane;
mod references;
mod related;
mod report;
mod rules;
mod source;
#[cfg(test)]
mod tests;
mod words;

pub use context::Context;
pub use finding::Finding;
pub use folding::Findings;
pub use related::related;
pub use report::{Gap, Log, PATH, Problem, Reference, Report, Scope, Severity, Verdict};
pub use rules::{ESSENTIAL_PARTS, POD_NETWORK, examine, is_settled};
pub use source::{Attempt, Failures, Lookup, Source, is_notable};
