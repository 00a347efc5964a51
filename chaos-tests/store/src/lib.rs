//! Simulations of the store: one, three or five real members with a simulated network, clock, disk and
//! randomness, clients whose requests are all recorded, and oracles that check the record.
//!
//! One seed determines everything. A world must run in its own process, because tokio's task ids are global
//! and determine the order of drops in a crash.
//!
//! The modules in order: [`Options`] (what a seed decides) → `world` (builds and runs) → `workload` and
//! `faults` (what happens) → `observer` (liveness) → `oracles` (safety) → [`Report`].

pub mod bootstrap;
pub mod client;
mod ending;
mod environment;
mod failover;
mod fault_kind;
mod faults;
pub mod history;
mod incident;
pub mod injected_bug;
mod links;
mod logs;
mod members;
mod model;
mod monotonic_clocks;
mod network_model;
mod numbers;
pub mod observer;
mod options;
mod oracles;
mod outcome;
mod patience;
pub mod program;
mod progress;
mod recording;
pub mod revision_history;
pub mod runner;
mod seeds;
mod simulation;
pub mod stage;
mod story;
mod trouble;
mod watchdog;
pub mod workload;
mod world;

pub use ending::Ending;
pub use environment::Environment;
pub use failover::{Failovers, LeaderHit, is_acknowledged_write, median_and_most};
pub use fault_kind::FaultKind;
pub use faults::{Faults, Targets};
pub use incident::Incident;
pub use links::{Break, Links};
pub use logs::log_to_stderr;
pub use members::{Exit, Exits, NAMES as MEMBER_NAMES, Replacements, Terminator};
pub use network_model::NetworkModel;
pub use numbers::{one_of, parse_numbers};
pub use options::{Options, Workload};
pub use oracles::check_history;
pub use outcome::{Class, Violation, verdict};
pub use patience::patience;
pub use program::{Common, Program, Smaller, Summary, World};
pub use progress::Progress;
pub use recording::{Recheck, Recording};
pub use seeds::Seeds;
pub use simulation::{simulation, step};
pub use story::Story;
pub use trouble::{Trouble, draw};
pub use world::{Report, run};
