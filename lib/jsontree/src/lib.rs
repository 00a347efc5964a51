//! A JSON tree whose objects are shared between copies and parsed on demand. It has the interface of
//! `serde_json::Value`, but a change costs by its size, and not by that of the document.
//!
//! - [`parse_lazily`] checks a text in one pass. An object is parsed when its members are first read.
//! - A clone of an object is a pointer. An edit copies the objects on its path, and no others.
//! - [`Value::shares`] tells in constant time that an edit has left an object alone.
//! - [`Value::write`] copies the text of such an object, and [`Value::size`] knows its size.
//!
//! Mutable access counts as an edit, even if it changes nothing. So read first where a change is rare.
//!
//! ```
//! let old = jsontree::parse_lazily(br#"{"spec":{"z":1,"a":2},"status":{"phase":"Pending"}}"#).unwrap();
//! let mut new = old.clone();
//! new["status"]["phase"] = "Running".into();
//! assert!(new["spec"].shares(&old["spec"]) && !new["status"].shares(&old["status"]));
//! let mut text = String::new();
//! new.write(&mut text);
//! assert_eq!(text, r#"{"spec":{"z":1,"a":2},"status":{"phase":"Running"}}"#);
//! ```

mod parse;
#[cfg(test)]
mod tests;
mod value;

pub use parse::{RESERVED_KEY, parse, parse_after, parse_lazily};
pub use serde_json::{Error, Number};
pub use value::{Index, Map, Outline, Size, Skeleton, Value, map, parse_guided, write_unquoted};

#[doc(hidden)]
pub use serde_json::json as serde_literal;

/// Builds a [`Value`] from a JSON literal, as `serde_json::json!` does.
/// Interpolated values are copied whole, so assign a large one afterwards.
#[macro_export]
macro_rules! json {
    ($($literal:tt)+) => {
        $crate::Value::from($crate::serde_literal!($($literal)+))
    };
}

/// Decodes a tree into a typed value.
///
/// # Errors
/// When the tree doesn't have that type.
pub fn from_value<T: serde::de::DeserializeOwned>(value: Value) -> Result<T, Error> {
    serde_json::from_value(value.into())
}
