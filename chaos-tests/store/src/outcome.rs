//! The result of a world, for people and for programs.

use std::fmt;

/// The class of a broken promise, which determines the runner's exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Something happened that must never happen.
    Safety,
    /// Something that must happen didn't happen in time.
    Liveness,
    /// A component panicked, or stopped by itself without a reason.
    Crash,
}

impl Class {
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Safety => 1,
            Self::Liveness => 2,
            Self::Crash => 3,
        }
    }

    pub fn from_exit_code(code: i32) -> Option<Self> {
        [Self::Safety, Self::Liveness, Self::Crash]
            .into_iter()
            .find(|class| i32::from(class.exit_code()) == code)
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Safety => "safety",
            Self::Liveness => "liveness",
            Self::Crash => "crash",
        })
    }
}

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub class: Class,
    /// The promise in words.
    pub promise: String,
    /// What happened instead.
    pub what: String,
}

impl Violation {
    pub fn safety(promise: &str, what: impl Into<String>) -> Self {
        Self::new(Class::Safety, promise, what)
    }

    pub fn liveness(promise: &str, what: impl Into<String>) -> Self {
        Self::new(Class::Liveness, promise, what)
    }

    pub fn crash(promise: &str, what: impl Into<String>) -> Self {
        Self::new(Class::Crash, promise, what)
    }

    fn new(class: Class, promise: &str, what: impl Into<String>) -> Self {
        Self {
            class,
            promise: promise.to_owned(),
            what: what.into(),
        }
    }
}

/// The word with which the last line of every report begins.
pub fn verdict(violation: Option<&Violation>) -> &'static str {
    if violation.is_none() { "KEPT" } else { "BROKEN" }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} violation: broken promise \"{}\": {}",
            self.class, self.promise, self.what
        )
    }
}

impl std::error::Error for Violation {}
