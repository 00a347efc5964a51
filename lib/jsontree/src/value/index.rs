//! Indexes a value by a member's name or an item's position.

use crate::{Map, Value};
use std::ops;

/// A name or a position.
pub trait Index {
    fn get<'v>(&self, value: &'v Value) -> Option<&'v Value>;

    fn get_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value>;

    /// Adds a missing member as `null`, and first turns `null` into an object.
    ///
    /// # Panics
    /// When the value has another type, or a list lacks the item.
    fn get_or_insert<'v>(&self, value: &'v mut Value) -> &'v mut Value;
}

impl Index for usize {
    #[inline]
    fn get<'v>(&self, value: &'v Value) -> Option<&'v Value> {
        value.as_array()?.get(*self)
    }

    #[inline]
    fn get_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value> {
        value.as_array_mut()?.get_mut(*self)
    }

    fn get_or_insert<'v>(&self, value: &'v mut Value) -> &'v mut Value {
        value.get_mut(*self).expect("the value is a list with this item")
    }
}

impl Index for str {
    #[inline]
    fn get<'v>(&self, value: &'v Value) -> Option<&'v Value> {
        value.as_object()?.get(self)
    }

    #[inline]
    fn get_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value> {
        value.as_object_mut()?.get_mut(self)
    }

    fn get_or_insert<'v>(&self, value: &'v mut Value) -> &'v mut Value {
        if value.is_null() {
            *value = Map::new().into();
        }
        let map = value.as_object_mut().expect("the value is an object");
        map.entry(self).or_insert(Value::Null)
    }
}

/// Implements [`Index`] for a type that dereferences to an index.
macro_rules! by_deref {
    ($($header:tt)*) => {
        $($header)* {
            #[inline]
            fn get<'v>(&self, value: &'v Value) -> Option<&'v Value> {
                Index::get(&**self, value)
            }

            #[inline]
            fn get_mut<'v>(&self, value: &'v mut Value) -> Option<&'v mut Value> {
                Index::get_mut(&**self, value)
            }

            #[inline]
            fn get_or_insert<'v>(&self, value: &'v mut Value) -> &'v mut Value {
                Index::get_or_insert(&**self, value)
            }
        }
    };
}
by_deref!(impl Index for String);
by_deref!(impl<T: Index + ?Sized> Index for &T);

/// What is missing reads as `null`.
impl<I: Index> ops::Index<I> for Value {
    type Output = Self;

    #[inline]
    fn index(&self, index: I) -> &Self {
        index.get(self).unwrap_or_default()
    }
}

impl<I: Index> ops::IndexMut<I> for Value {
    #[inline]
    fn index_mut(&mut self, index: I) -> &mut Self {
        index.get_or_insert(self)
    }
}
