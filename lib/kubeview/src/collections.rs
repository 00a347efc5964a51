//! Typed, read-only access to JSON lists and maps.
//! An absent one reads as empty, like a nil slice or map in Go.

use crate::Read;
use jsontree::Value;
use std::marker::PhantomData;

/// A read-only view of a JSON list whose items are read as `T`.
#[derive(Clone, Copy, Debug)]
pub struct List<'a, T>(Option<&'a Value>, PhantomData<T>);

/// The iterator over a [`List`].
pub type Iter<'a, T> = std::iter::Map<std::slice::Iter<'a, Value>, fn(&'a Value) -> T>;

impl<'a, T: Read<'a>> List<'a, T> {
    /// Returns the underlying JSON value, or `None` if the list is absent.
    pub fn raw(self) -> Option<&'a Value> {
        self.0
    }

    /// Returns the items as JSON values.
    pub fn as_slice(self) -> &'a [Value] {
        self.0.and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    pub fn iter(self) -> Iter<'a, T> {
        self.as_slice().iter().map(read)
    }

    pub fn get(self, index: usize) -> Option<T> {
        self.as_slice().get(index).map(read)
    }

    pub fn first(self) -> Option<T> {
        self.get(0)
    }

    pub fn len(self) -> usize {
        self.as_slice().len()
    }

    pub fn is_empty(self) -> bool {
        self.as_slice().is_empty()
    }

    pub fn to_vec(self) -> Vec<T> {
        self.iter().collect()
    }
}

impl<'a> List<'a, &'a str> {
    pub fn contains(self, wanted: &str) -> bool {
        self.iter().any(|item| item == wanted)
    }
}

impl<'a, T: Read<'a>> IntoIterator for List<'a, T> {
    type Item = T;
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, T: Copy> Read<'a> for List<'a, T> {
    fn read(value: Option<&'a Value>) -> Self {
        Self(value, PhantomData)
    }
}

/// A read-only view of a JSON object as a map from strings to `T`. Its keys are sorted.
#[derive(Clone, Copy, Debug)]
pub struct Map<'a, T>(Option<&'a Value>, PhantomData<T>);

impl<'a, T: Read<'a>> Map<'a, T> {
    /// Returns the underlying JSON value, or `None` if the map is absent.
    pub fn raw(self) -> Option<&'a Value> {
        self.0
    }

    pub fn iter(self) -> impl Iterator<Item = (&'a str, T)> + use<'a, T> {
        let entries = self.0.and_then(Value::as_object).into_iter().flatten();
        entries.map(|(key, value)| (key.as_str(), read(value)))
    }

    pub fn keys(self) -> impl Iterator<Item = &'a str> + use<'a, T> {
        self.iter().map(|(key, _)| key)
    }

    pub fn get(self, key: &str) -> Option<T> {
        self.0?.get(key).map(read)
    }

    pub fn contains_key(self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub fn len(self) -> usize {
        self.0.and_then(Value::as_object).map_or(0, |map| map.len())
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }
}

impl<'a, T: Copy> Read<'a> for Map<'a, T> {
    fn read(value: Option<&'a Value>) -> Self {
        Self(value, PhantomData)
    }
}

/// Reads a list item or a map value. As in Go, `null` is read as the zero value.
fn read<'a, T: Read<'a>>(value: &'a Value) -> T {
    T::read(Some(value))
}
