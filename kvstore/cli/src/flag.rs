//! A flag of etcd: its name, the syntax of its value, and its effect in this store.

use crate::value::{self, Value};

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
    ///
    /// # Errors
    /// When the value is invalid, with etcd's error message.
    pub fn parse(self, text: &str) -> Result<Value, String> {
        match self {
            Self::Bool => value::boolean(text).map(Value::Bool),
            Self::Text | Self::Ignored => Ok(Value::Text(text.to_owned())),
            Self::Int => value::integer(text).map(Value::Int),
            Self::Uint => value::unsigned(text, u64::MAX)
                .map(Value::Uint)
                .map_err(|fault| fault.short().to_owned()),
            Self::Uint32 => value::unsigned(text, u64::from(u32::MAX))
                .map(Value::Uint)
                .map_err(|fault| format!("strconv.ParseUint: parsing {text:?}: {}", fault.long())),
            Self::Duration => value::duration(text).map(Value::Duration),
            Self::Urls => value::urls(text).map(Value::Urls),
            Self::Origins if text == "*" || text.is_empty() => Ok(Value::List(vec![text.to_owned()])),
            Self::Origins => {
                let urls = value::urls(text)?;
                Ok(Value::List(urls.iter().map(ToString::to_string).collect()))
            }
            Self::List => Ok(Value::List(value::words(text))),
            Self::Set => {
                let mut words = value::words(text);
                words.sort();
                words.dedup();
                Ok(Value::List(words))
            }
            Self::Choice(choices) => match choices.iter().find(|choice| **choice == text) {
                Some(choice) => Ok(Value::Text((*choice).to_owned())),
                None => Err("invalid value".to_owned()),
            },
            Self::Gates => value::gates(text).map(Value::Gates),
        }
    }
}
