//! A JSON value, and the methods that read it.

mod convert;
pub(crate) mod document;
mod guided;
mod index;
pub mod map;
pub(crate) mod scan;
mod skeleton;
mod write;

pub use document::Outline;
pub use guided::parse_guided;
pub use index::Index;
pub use map::Map;
pub use skeleton::Skeleton;
pub use write::{Size, write_unquoted};

use crate::Number;

/// Any JSON value.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    String(String),
    Array(Vec<Value>),
    Object(Map),
}

/// Defines the test and the accessor of a variant.
macro_rules! variants {
    ($($variant:ident($ty:ty): $is:ident, $get:ident;)*) => {$(
        #[inline]
        pub fn $is(&self) -> bool {
            matches!(self, Self::$variant(_))
        }

        #[inline]
        pub fn $get(&self) -> Option<&$ty> {
            match self {
                Self::$variant(inner) => Some(inner),
                _ => None,
            }
        }
    )*};
}

impl Value {
    variants! {
        Number(Number): is_number, as_number;
        String(str): is_string, as_str;
        Array(Vec<Value>): is_array, as_array;
        Object(Map): is_object, as_object;
    }

    /// Whether both are copies of one object, and neither has been edited since. They are then equal.
    /// The reverse doesn't hold.
    #[inline]
    pub fn shares(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Object(a), Self::Object(b)) if a.shares(b))
    }

    /// Whether both are unedited objects with equal texts. This parses nothing.
    pub fn has_text_of(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Object(a), Self::Object(b)) if a.text().is_some() && a.text() == b.text())
    }

    /// This is false only for an unedited object in which no name or string contains `word`, which consists
    /// of letters. It parses nothing.
    pub fn may_mention(&self, word: &str) -> bool {
        let text = self.as_object().and_then(Map::text);
        text.is_none_or(|text| text.contains(word) || text.contains(r"\u"))
    }

    /// Returns a member of an object, or an item of a list.
    #[inline]
    pub fn get(&self, index: impl Index) -> Option<&Self> {
        index.get(self)
    }

    #[inline]
    pub fn get_mut(&mut self, index: impl Index) -> Option<&mut Self> {
        index.get_mut(self)
    }

    /// Returns the value at a JSON pointer (RFC 6901).
    pub fn pointer(&self, pointer: &str) -> Option<&Self> {
        steps(pointer)?.try_fold(self, |value, step| match value {
            Self::Array(items) => items.get(position(&step)?),
            _ => value.get(step),
        })
    }

    pub fn pointer_mut(&mut self, pointer: &str) -> Option<&mut Self> {
        steps(pointer)?.try_fold(self, |value, step| match value {
            Self::Array(items) => items.get_mut(position(&step)?),
            _ => value.get_mut(step),
        })
    }

    /// Returns the value, and leaves `null` in its place.
    #[inline]
    pub fn take(&mut self) -> Self {
        std::mem::take(self)
    }

    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    #[inline]
    pub fn is_boolean(&self) -> bool {
        matches!(self, Self::Bool(_))
    }

    #[inline]
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(flag) => Some(*flag),
            _ => None,
        }
    }

    #[inline]
    pub fn is_i64(&self) -> bool {
        self.as_i64().is_some()
    }

    #[inline]
    pub fn is_u64(&self) -> bool {
        self.as_u64().is_some()
    }

    /// Whether this is a number that isn't held as an integer.
    #[inline]
    pub fn is_f64(&self) -> bool {
        self.as_number().is_some_and(Number::is_f64)
    }

    #[inline]
    pub fn as_i64(&self) -> Option<i64> {
        self.as_number()?.as_i64()
    }

    #[inline]
    pub fn as_u64(&self) -> Option<u64> {
        self.as_number()?.as_u64()
    }

    #[inline]
    pub fn as_f64(&self) -> Option<f64> {
        self.as_number()?.as_f64()
    }

    #[inline]
    pub fn as_array_mut(&mut self) -> Option<&mut Vec<Self>> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    #[inline]
    pub fn as_object_mut(&mut self) -> Option<&mut Map> {
        match self {
            Self::Object(map) => Some(map),
            _ => None,
        }
    }
}

impl Default for &Value {
    fn default() -> Self {
        &Value::Null
    }
}

fn steps(pointer: &str) -> Option<impl Iterator<Item = String>> {
    let mut steps = pointer.split('/');
    let is_absolute = steps.next() == Some("");
    is_absolute.then(|| steps.map(|step| step.replace("~1", "/").replace("~0", "~")))
}

fn position(step: &str) -> Option<usize> {
    let is_canonical = step == "0" || !step.starts_with(['0', '+']);
    step.parse().ok().filter(|_| is_canonical)
}
