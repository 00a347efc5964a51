//! Converts other types to values, and compares values with them.

use crate::{Map, Number, Value};
use std::borrow::Cow;

macro_rules! from {
    ($($ty:ty: $convert:expr;)*) => {$(
        impl From<$ty> for Value {
            #[inline]
            fn from(value: $ty) -> Self {
                $convert(value)
            }
        }
    )*};
}

from! {
    bool: Self::Bool;
    Number: Self::Number;
    String: Self::String;
    Map: Self::Object;
    &str: |text: &str| Self::String(text.to_owned());
    Cow<'_, str>: |text: Cow<'_, str>| Self::String(text.into_owned());
    f64: |number| Number::from_f64(number).map_or(Self::Null, Self::Number);
}

macro_rules! equal {
    ($($ty:ty: |$value:ident, $other:ident| $is_equal:expr;)*) => {$(
        impl PartialEq<$ty> for Value {
            #[inline]
            fn eq(&self, $other: &$ty) -> bool {
                let $value = self;
                $is_equal
            }
        }

        impl PartialEq<Value> for $ty {
            #[inline]
            fn eq(&self, value: &Value) -> bool {
                *value == *self
            }
        }
    )*};
}

equal! {
    str: |value, other| value.as_str() == Some(other);
    &str: |value, other| *value == **other;
    String: |value, other| *value == **other;
    bool: |value, other| value.as_bool() == Some(*other);
    f64: |value, other| value.as_f64() == Some(*other);
}

macro_rules! integers {
    ($($ty:ty)*) => {$(
        from! { $ty: |number: $ty| Self::Number(number.into()); }
        equal! { $ty: |value, other| value.as_number() == Some(&Number::from(*other)); }
    )*};
}
integers!(u8 u16 u32 u64 usize i32 i64);

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Self>> From<Vec<T>> for Value {
    fn from(items: Vec<T>) -> Self {
        items.into_iter().collect()
    }
}

impl<T: Into<Self>, const N: usize> From<[T; N]> for Value {
    fn from(items: [T; N]) -> Self {
        items.into_iter().collect()
    }
}

impl<T: Clone + Into<Self>> From<&[T]> for Value {
    fn from(items: &[T]) -> Self {
        items.iter().cloned().collect()
    }
}

impl<T: Into<Self>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::Array(items.into_iter().map(Into::into).collect())
    }
}

impl<K: Into<String>, V: Into<Self>> FromIterator<(K, V)> for Value {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(members: I) -> Self {
        let members = members.into_iter();
        Self::Object(members.map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// Converts between the two trees, whose variants have the same names.
macro_rules! between {
    ($from:ty => $to:ty) => {
        impl From<$from> for $to {
            fn from(value: $from) -> Self {
                type Source = $from;
                match value {
                    Source::Null => Self::Null,
                    Source::Bool(flag) => Self::Bool(flag),
                    Source::Number(number) => Self::Number(number),
                    Source::String(text) => Self::String(text),
                    Source::Array(items) => items.into_iter().collect(),
                    Source::Object(members) => members.into_iter().collect(),
                }
            }
        }
    };
}
between!(serde_json::Value => Value);
between!(Value => serde_json::Value);
