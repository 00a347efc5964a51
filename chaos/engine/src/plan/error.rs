//! Why a plan, or one of its faults, is refused.

use crate::fault::EffectError;
use crate::kind::{Kind, UnknownKind};
use crate::pods::Pods;
use crate::target::{ParseTargetError, ResolveError};
use crate::time::{DurationError, shown};
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Syntax(#[from] yaml::Error),
    #[error("fault {number}: {reason}")]
    Step { number: usize, reason: EntryError },
    #[error("`{kind}` isn't possible here: {reason}")]
    Impossible { kind: Kind, reason: Obstacle },
    #[error("invalid value for rest: {0}")]
    Rest(DurationError),
    #[error("`rounds` must be at least 1")]
    NoRound,
    #[error("the scenario has no faults")]
    Empty,
    #[error("the run would take longer than 24 hours")]
    TooLong,
    #[error("the run is too short for a fault; the run needs at least {}", shown(*.0))]
    TooShort(Duration),
}

/// A mistake in one entry of a scenario.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error(transparent)]
    Kind(#[from] UnknownKind),
    #[error(transparent)]
    Target(#[from] ParseTargetError),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Step(StepError),
    #[error("`{key}` belongs to the fault `{owner}`, not to `{kind}`")]
    ForeignKey {
        key: &'static str,
        owner: Kind,
        kind: Kind,
    },
    #[error("the first fault can't have `overlap`, because no fault comes before it")]
    FirstOverlaps,
    #[error("`rest` and `overlap` exclude each other")]
    RestAndOverlap,
    #[error("`for` must be at least 100ms")]
    TooShort,
    #[error("`shift` must be between 1s and 24h, with `-` for a clock that is behind")]
    Shift,
    #[error("`delay` must be between 1ms and 10s")]
    Delay,
    #[error("`percent` must be a whole number between 1 and 99; `cut` drops everything")]
    Percent,
    #[error("`iops` must be between 2 and 1000000")]
    Iops,
    #[error("`{0}` hits the control plane, and takes no `target`")]
    OwnTargets(Kind),
    #[error("each group needs a target")]
    EmptyGroup,
    #[error("give either `target` or `groups`")]
    TargetOrGroups,
    #[error("`target` is missing")]
    NoTarget,
    #[error("`run` needs a `command`, and takes no `target`")]
    Command,
}

/// Why a step can't run in a cluster.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error(transparent)]
    Target(#[from] ResolveError),
    #[error(transparent)]
    Effect(#[from] EffectError),
    #[error("no running pod matches {0}")]
    NoPod(Pods),
    #[error("`groups` takes either pods or machines, and no `node-of:`")]
    PodsInGroups,
    #[error("`{kind}` isn't possible here: {reason}")]
    Unsupported { kind: Kind, reason: String },
}

/// Why a seeded plan can't contain a kind of fault.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// The layout lists the kind as impossible, with this reason.
    #[error("{reason}")]
    Unsupported { reason: String },
    #[error(transparent)]
    Step(StepError),
    #[error("it has its own targets")]
    OwnTargets,
    #[error("it needs a store of three or more members")]
    TooFewMembers,
    #[error("it needs two machines")]
    TooFewMachines,
    #[error("it needs a --target with pods")]
    NoPodTarget,
    #[error("it needs a scenario with a command")]
    NoCommand,
}
