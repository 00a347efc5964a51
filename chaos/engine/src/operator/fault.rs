//! The faults of the API.

use super::resource_of;
use crate::time::shown;
use api_faults::{Refusal, Request};
use serde::{Serialize, Serializer};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ApiKind {
    /// Each event comes late.
    LateWatch,
    /// The watch stays open and silent, and lists that accept any revision get an old one.
    StaleWatch,
    /// The watch is closed, and the next one has to wait.
    EndedWatch,
    /// The same, but the next watch gets 410.
    ExpiredWatch,
    /// Somebody else changes the object just before a conditional write, which therefore gets 409.
    Conflict,
    /// The write and the requests after it get 429.
    Throttle,
    /// The write is stored, but gets 500.
    LostResponse,
    /// The write is stored, and the operator is killed before it gets the response.
    Kill,
    /// The write isn't stored, and fails. So do its repetitions for a while.
    FailedWrite,
    /// Gets and lists fail for a while.
    FailedRead,
    /// After the step, the operator is killed, and fills its caches from a server that lags.
    Rewind,
    /// The operator sees a step only together with the next one.
    MissedStep,
    /// The operator is killed before a step, and starts after it.
    Downtime,
    /// A write waits until later steps have run, so these come in the middle of a reconciliation.
    EarlyStep,
}

/// How a request fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestError {
    #[default]
    Internal,
    Unavailable,
    Reset,
}

/// A point in the history of a trial.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Step 0 is the operator's start.
    pub step: usize,
    /// The moment is when the first object of this resource began to terminate. Otherwise it is the step's end.
    pub terminating: Option<String>,
}

/// What a fault hits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiTarget {
    /// The operator's write that would be stored as this one of the step, from 1.
    /// If that write can't have the fault, the next one gets it.
    Write(usize),
    /// The operator's watches of this resource.
    Watches(String),
    /// Its gets and lists of this resource, or only those of one object.
    Reads { resource: String, name: Option<String> },
    /// All its watches.
    AllWatches,
    /// All its caches, which return to this moment.
    Caches(Moment),
    /// Its process.
    Operator,
    /// This write, as in [`Self::Write`], which the steps up to `by` overtake.
    OvertakenWrite { number: usize, by: usize },
}

impl ApiTarget {
    pub(super) fn names_watch(&self, resource: &str) -> bool {
        match self {
            Self::Watches(own) => own == resource,
            Self::AllWatches | Self::Caches(_) => true,
            Self::Write(_) | Self::Reads { .. } | Self::Operator | Self::OvertakenWrite { .. } => false,
        }
    }

    /// The resource whose watches or reads it names.
    pub fn resource(&self) -> Option<&str> {
        match self {
            Self::Watches(resource) | Self::Reads { resource, .. } => Some(resource),
            _ => None,
        }
    }

    pub(super) fn write(&self) -> Option<usize> {
        match self {
            Self::Write(number) | Self::OvertakenWrite { number, .. } => Some(*number),
            _ => None,
        }
    }

    pub(super) fn names_read(&self, request: &Request) -> bool {
        let Self::Reads { resource, name } = self else {
            return false;
        };
        matches!(&*request.verb, "get" | "list")
            && *resource == resource_of(request)
            && name.as_ref().is_none_or(|name| *name == request.name)
    }
}

impl RequestError {
    pub(super) const NAMES: [(Self, &str); 3] = [
        (Self::Internal, "500"),
        (Self::Unavailable, "503"),
        (Self::Reset, "reset"),
    ];

    pub(super) fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the order for the server, and the remark for the report.
    pub(super) fn refusal(self) -> (Refusal, &'static str) {
        match self {
            Self::Internal => (Refusal::Internal, "it isn't handled, and gets 500"),
            Self::Unavailable => (Refusal::Unavailable, "it isn't handled, and gets 503"),
            Self::Reset => (Refusal::Reset, "it isn't handled, and its connection is closed"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiFault {
    pub kind: ApiKind,
    /// The number of the user's step, from 1.
    pub step: usize,
    pub target: ApiTarget,
    pub lasts: Duration,
    /// Only `failed-write` and `failed-read` have a use for it.
    pub error: RequestError,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown fault `{name}`; faults: {}", ApiKind::names())]
pub struct UnknownApiKind {
    name: String,
}

impl ApiKind {
    const NAMES: [(Self, &str); 14] = [
        (Self::LateWatch, "late-watch"),
        (Self::StaleWatch, "stale-watch"),
        (Self::EndedWatch, "ended-watch"),
        (Self::ExpiredWatch, "expired-watch"),
        (Self::Conflict, "conflict"),
        (Self::Throttle, "throttle"),
        (Self::LostResponse, "lost-response"),
        (Self::Kill, "kill"),
        (Self::FailedWrite, "failed-write"),
        (Self::FailedRead, "failed-read"),
        (Self::Rewind, "rewind"),
        (Self::MissedStep, "missed-step"),
        (Self::Downtime, "downtime"),
        (Self::EarlyStep, "early-step"),
    ];

    pub fn all() -> Vec<Self> {
        Self::NAMES.map(|(kind, _)| kind).into()
    }

    fn names() -> String {
        Self::NAMES.map(|(_, name)| name).join(", ")
    }

    /// Whether the fault begins before its step, and hits the open watches.
    pub(super) fn hits_watches(self) -> bool {
        self <= Self::ExpiredWatch || self == Self::MissedStep
    }

    /// Whether the fault lasts until `lasts` after the last write of a step's command.
    pub(super) fn follows_command(self) -> bool {
        self.hits_watches() || matches!(self, Self::Downtime | Self::EarlyStep)
    }

    /// Whether watches stay open, and get their events when the fault ends.
    pub(super) fn holds_events(self) -> bool {
        matches!(
            self,
            Self::LateWatch | Self::StaleWatch | Self::MissedStep | Self::Rewind
        )
    }

    pub fn kills(self) -> bool {
        matches!(self, Self::Kill | Self::Rewind | Self::Downtime)
    }

    pub(super) fn fails_requests(self) -> bool {
        matches!(self, Self::FailedWrite | Self::FailedRead)
    }

    pub(super) fn takes_time(self) -> bool {
        !matches!(self, Self::Conflict | Self::LostResponse | Self::Kill)
    }

    pub(super) fn default_duration(self) -> Duration {
        // An operator that has just started needs longer to act.
        Duration::from_secs(if self == Self::Rewind { 3 } else { 1 })
    }
}

impl fmt::Display for ApiKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAMES[*self as usize].1)
    }
}

impl FromStr for ApiKind {
    type Err = UnknownApiKind;

    fn from_str(text: &str) -> Result<Self, UnknownApiKind> {
        let found = Self::NAMES.iter().find(|(_, name)| *name == text);
        found.map(|(kind, _)| *kind).ok_or_else(|| UnknownApiKind {
            name: text.to_owned(),
        })
    }
}

impl ApiFault {
    /// The last step whose command runs during the fault.
    pub(super) fn last_step(&self) -> usize {
        match self.target {
            ApiTarget::OvertakenWrite { by, .. } => by,
            _ if self.kind == ApiKind::MissedStep => self.step + 1,
            _ => self.step,
        }
    }
}

impl fmt::Display for ApiFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, step, .. } = self;
        write!(f, "{kind}")?;
        if kind.fails_requests() {
            write!(f, " ({})", self.error.name())?;
        }
        match &self.target {
            ApiTarget::Write(number) => write!(f, " at write {number} of step {step}")?,
            ApiTarget::Watches(resource) | ApiTarget::Reads { resource, name: None } => {
                write!(f, " of {resource} in step {step}")?;
            }
            ApiTarget::Reads {
                resource,
                name: Some(name),
            } => write!(f, " of {resource} {name} in step {step}")?,
            ApiTarget::AllWatches => write!(f, " {step}")?,
            ApiTarget::Caches(moment) => write!(f, " from step {step} to {moment}")?,
            ApiTarget::Operator => write!(f, " in step {step}")?,
            ApiTarget::OvertakenWrite { number, by } => {
                write!(f, " {by} before write {number} of step {step}")?;
            }
        }
        if self.kind.takes_time() {
            write!(f, " for {}", shown(self.lasts))?;
        }
        Ok(())
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.terminating, self.step) {
            (Some(resource), step) => write!(f, "the deletion of {resource} in step {step}"),
            (None, 0) => f.write_str("the start"),
            (None, step) => write!(f, "the end of step {step}"),
        }
    }
}

impl Serialize for ApiFault {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
