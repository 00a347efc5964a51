//! Says what is wrong with a cluster or a workload, and why.
//!
//! [`examine`] applies the rules to one object, and reads others through a [`Source`]. [`Findings`] collects
//! the results, and folds symptoms into their causes. [`plane`] has the rules for what isn't an object.
//!
//! Invariants:
//! - A rule concludes nothing from what the source can't read. The source reports that as a [`Gap`].
//! - A state that healthy objects pass through is a problem only once it has lasted.
//!
//! A problem is `failing` if something doesn't work, or if it holds up a pod whose workload has no ready one.
//! It is a `warning` if it may pass by itself, may be intended, or will fail later. Passing states count
//! after 10 s to 2 minutes, and a crash or a failed pull at once. Without problems, the verdict is `healthy`,
//! or `unknown` if something couldn't be read.
//!
//! The rules miss a closed UDP port, a wrong name server in `dnsConfig`, names in configuration files, and a
//! wrong name without `.svc` that resembles no Service or workload. They cover neither the past nor the
//! objects of aggregated APIs. An API server knows only the webhook calls, denials and refusals that it has
//! handled itself, for up to 6 minutes.

mod context;
mod finding;
mod folding;
pub mod kind;
pub mod plane;
mod references;
mod related;
mod report;
mod rules;
pub mod size;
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
