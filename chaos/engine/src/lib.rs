//! The engine of `trireme chaos run` and of our own tests with real processes.
//!
//! A [`Plan`] comes from a seed or a scenario. [`conduct`] resolves each step's [`Target`] in a [`Layout`],
//! applies the [`Effect`]s through [`Machines`], and records everything in a [`Journal`]. A [`Report`]
//! evaluates the journal's [`Record`]. [`shrink()`] reduces a failed run. [`operator`] is the pure part of
//! `trireme chaos operator`.
//!
//! Invariants:
//! - A plan names targets such as "the store's leader", not specific machines.
//!   A seed gives the same plan for all clusters that support the same faults and targets.
//! - A plan is checked against the layout before its first fault.
//! - [`conduct`] always heals the machines before it returns.
//! - A run doesn't pass if any of its checks was skipped.
//!
//! This crate starts no process and opens no socket.

mod conductor;
mod fault;
mod journal;
mod kind;
mod layout;
pub mod operator;
mod patience;
mod plan;
mod pods;
mod quorum;
mod report;
mod roles;
mod roster;
mod series;
mod shrink;
mod target;
mod time;
mod timings;

pub use conductor::{Ending, Machines, conduct};
pub use fault::{Effect, EffectError, End, Fault, Link};
pub use journal::{Finding, Incident, Journal, Judgement, Problem, Record, SeriesId};
pub use kind::{Kind, UnknownKind};
pub use layout::{Duty, Layout, Leaders, Machine};
pub use plan::{
    Draw, EntryError, Obstacle, Overlap, Plan, PlanError, Start, Step, StepError, Tempo, parse_shift,
};
pub use pods::{Choice, ParsePodsError, Pod, PodEffect, Pods};
pub use quorum::longest_stall;
pub use report::{Durability, LostWrite, Report, Rules, Setting, Verdict};
pub use roles::Backends;
pub use roster::{Labels, Life, Phase, PodIdentity, PodState, Roster};
pub use series::{Sample, Series, Source};
pub use shrink::shrink;
pub use target::{ParseTargetError, ResolveError, Target};
pub use time::{DurationError, Period, clock, parse_duration};
pub use timings::Timings;
