//! The Common Expression Language (CEL) as in Kubernetes 1.36, for CRD validation rules, admission policies
//! and match conditions.
//!
//! ```
//! use kubecel::{Env, Run, Type, Value};
//! let env = Env::new().variable("object", Type::Dyn);
//! let program = env.compile("object.spec.replicas <= 5").unwrap();
//! let object = jsontree::json!({"spec": {"replicas": 3}});
//! let mut run = Run::new();
//! run.set("object", Value::json(&object));
//! std::assert_matches!(run.evaluate(&program), Ok(Value::Bool(true)));
//! ```
//!
//! [`Env`] declares variables and compiles: `lexer` → `parser` (which expands macros) → `checker` (types,
//! overloads). [`Run`] holds the values of variables, evaluates programs and enforces cost limits. `library`
//! has the functions. [`Decl`] declares the types and sizes of values, for example from a CRD's schema, and
//! [`Env::estimate`] uses them to bound an expression's cost. [`Device`] is the input of DRA device
//! selectors. [`Pattern`] is a regular expression in Go's dialect, which CRD schemas use too.
//!
//! The workspace's `Cargo.toml` explains why no existing CEL crate is used.
//! This crate reads no clock and does no I/O; the time zone database is compiled in.

mod ast;
mod checker;
mod compile;
mod cost;
mod decl;
mod device;
mod env;
mod error;
mod lexer;
mod library;
mod parser;
mod pattern;
mod program;
mod schema;
mod time;
mod types;
mod value;

#[cfg(test)]
mod tests;

pub use cost::{CostEstimate, PER_CALL_LIMIT};
pub use decl::{Decl, DeclKind, ListKind, MAX_REQUEST_BYTES, escape};
pub use device::{Attribute, Device, DeviceError, SELECTOR_BUDGET, device_env, is_version};
pub use env::Env;
pub use error::{CompileError, EvalError};
pub use pattern::{OutOfSteps, Pattern, PatternError, Steps};
pub use program::{Program, Run};
pub use time::{Time, is_date, is_date_time, parse_duration};
pub use types::Type;
pub use value::{Amount, Authorizer, Check, Decision, Format, Key, List, MapValue, Object, Text, Url, Value};
