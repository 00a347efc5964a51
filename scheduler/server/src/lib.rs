//! The scheduler: informers in, bindings out, one leader among several candidates.
//!
//! Invariants:
//! - One task owns the view of the cluster and decides. Writes run beside it and report back to it.
//! - Every write is fenced by the lease: a scheduler that has lost it writes nothing more.
//! - A new leader lists everything again before its first decision, so that it knows every binding of the previous
//!   leader, and the end of every pod that it counted.
//! - A panic sets one object aside. The view is then built again, as for a new leader.

mod binding;
mod device_claims;
mod groups;
mod leading;
mod metrics;
mod pod_status;
mod preempting;
mod pulse;
mod scheduler;
mod watches;

pub use scheduler::{Scheduler, SchedulerConfig};
