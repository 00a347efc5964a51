//! A flag of etcd: its name, the syntax of its value, and its effect in this store.

use crate::url::UrlError;
use crate::value::{self, GateError, Value, ValueError};

/// A flag as in `etcd --help`.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    /// The default, in the syntax of `kind`, as in etcd.
    pub default: &'static str,
    pub support: Support,
    /// A sentence for `--help`. If it is empty, the flag isn't listed.
    pub help: &'static str,
}

/// The syntax of a flag's value (Go's `flag` package, etcd `pkg/flags`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Text,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 64-bit integer.
    Uint,
    Uint32,
    Duration,
    /// URLs, separated by commas.
    Urls,
    /// URLs or `*`.
    Origins,
    /// Words, separated by commas, in the given order.
    List,
    /// Words, separated by commas; each counts once.
    Set,
    Choice(&'static [&'static str]),
    /// Feature gates: `Name=true,Other=false`.
    Gates,
    /// An obsolete flag that accepts any value.
    Ignored,
}

/// Whether and how this store supports a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The flag works as in etcd.
    Supported,
    /// The flag is accepted but has no effect, for this reason.
    NoEffect(&'static str),
    /// Any value except the default is rejected, for this reason.
    Unsupported(&'static str),
    /// An alias of another flag.
    Renamed(&'static str),
    /// A flag that has become a feature gate.
    Gate(&'static str),
}

/// Why the value of a flag is invalid. The messages are etcd's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FlagError {
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error("strconv.ParseUint: parsing {:?}: {}", .0, .1.long())]
    Uint32(String, ValueError),
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("invalid value")]
    Choice,
    #[error(transparent)]
    Gate(#[from] GateError),
    #[error("unrecognized feature gate: {0}")]
    UnknownGate(String),
}

impl Flag {
    /// Whether the flag can be used without a value.
    pub fn stands_alone(&self) -> bool {
        matches!(self.kind, Kind::Bool | Kind::Ignored)
    }

    pub fn default_value(&self) -> Value {
        self.kind
            .parse(self.default)
            .expect("a test checks that every default is valid")
    }

    /// The environment variable of the flag.
    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

impl Kind {
    /// Parses a value.
    pub fn parse(self, text: &str) -> Result<Value, FlagError> {
        Ok(match self {
            Self::Bool => Value::Bool(value::boolean(text)?),
            Self::Text | Self::Ignored => Value::Text(text.to_owned()),
            Self::Int => Value::Int(value::integer(text)?),
            Self::Uint => Value::Uint(value::unsigned(text, u64::MAX)?),
            Self::Uint32 => {
                let number = value::unsigned(text, u64::from(u32::MAX));
                Value::Uint(number.map_err(|error| FlagError::Uint32(text.to_owned(), error))?)
            }
            Self::Duration => Value::Duration(value::duration(text)?),
            Self::Urls => Value::Urls(value::urls(text)?),
            Self::Origins if text == "*" || text.is_empty() => Value::List(vec![text.to_owned()]),
            Self::Origins => Value::List(value::urls(text)?.iter().map(ToString::to_string).collect()),
            Self::List => Value::List(value::words(text)),
            Self::Set => {
                let mut words = value::words(text);
                words.sort();
                words.dedup();
                Value::List(words)
            }
            Self::Choice(choices) if choices.contains(&text) => Value::Text(text.to_owned()),
            Self::Choice(_) => return Err(FlagError::Choice),
            Self::Gates => Value::Gates(value::gates(text)?),
        })
    }
}
