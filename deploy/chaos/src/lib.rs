//! The engine of `trireme chaos run` and of our own tests with real processes.
//!
//! A seed or a scenario gives a [`Plan`]. [`conduct`] resolves each step's [`Target`] in a [`Layout`], has [`Machines`]
//! cause the [`Effect`]s, and notes everything in a [`Journal`]. A [`Report`] judges the journal's [`Record`].
//!
//! Invariants:
//! - A plan names roles, not machines. Clusters with the same abilities get the same plan from a seed.
//! - A plan is checked against the layout before its first fault.
//! - However [`conduct`] ends, it heals the machines first.
//! - What wasn't checked doesn't pass.
//!
//! This crate starts no process and opens no socket.

mod conductor;
mod fault;
mod journal;
mod kind;
mod layout;
mod plan;
mod quorum;
mod report;
mod series;
mod target;
mod time;

pub use conductor::{Ending, Machines, conduct};
pub use fault::{Effect, End, Fault, Link};
pub use journal::{Incident, Journal, Record, SeriesId};
pub use kind::Kind;
pub use layout::{Duty, Layout, Leaders, Machine};
pub use plan::{Draw, Plan, PlanError, Start, Step, Tempo};
pub use quorum::longest_stall;
pub use report::{Durability, LostWrite, Report, Rules, Setting, Verdict};
pub use series::{Sample, Series, Source};
pub use target::Target;
pub use time::{Period, clock, parse_duration};
