//! The traits that all views share. A view gives typed, read-only access to a JSON value.

mod edit;
mod slot;

pub use edit::{Edit, Items};
pub use slot::{Fits, IntOrString, Slot};

use jsontree::Value;
use std::fmt;
use std::marker::PhantomData;

/// A type that can be read from a JSON value.
pub trait Read<'a>: Copy {
    /// Reads `value`, which is `None` for an absent field.
    fn read(value: Option<&'a Value>) -> Self;
}

/// Typed, read-only access to the JSON of a Kubernetes API struct.
pub trait View<'a>: Read<'a> {
    /// The same view with another lifetime.
    type With<'b>: View<'b>;

    /// The struct's name in the schema, such as `core.v1.Pod`.
    const TYPE_NAME: &'static str;

    /// Returns the underlying JSON value, or `None` if the struct is absent.
    fn raw(self) -> Option<&'a Value>;

    fn new(value: &'a Value) -> Self {
        Self::read(Some(value))
    }

    /// Returns an editor of `value`.
    fn edit(value: &mut Value) -> Edit<'_, Self::With<'static>> {
        Edit::new(value)
    }

    /// Whether the struct is present, even if it is empty. In Go, its pointer isn't nil.
    fn is_set(self) -> bool {
        self.raw().is_some()
    }

    /// Returns `self` if the struct is present in the JSON, otherwise `None`.
    fn present(self) -> Option<Self> {
        self.is_set().then_some(self)
    }

    /// Returns the JSON value of a field.
    fn get(self, field: Field<Self>) -> Option<&'a Value> {
        child(self.raw(), field.name())
    }

    /// Whether a field is present, even if it is empty.
    fn has(self, field: Field<Self>) -> bool {
        self.get(field).is_some()
    }

    /// Reads a field that is chosen at run time. The caller must choose the type `T` that fits the field.
    fn get_as<T: Read<'a>>(self, field: Field<Self>) -> T {
        T::read(self.get(field))
    }

    /// Reinterprets the same JSON as the struct `V`, which this struct must embed or share its fields with.
    fn cast<V: View<'a>>(self) -> V {
        V::read(self.raw())
    }
}

/// The name of a field of the view `V`.
#[derive(Clone, Copy, Debug)]
pub struct Field<V>(&'static str, PhantomData<V>);

impl<V> Field<V> {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self(name, PhantomData)
    }

    /// Returns the name in JSON.
    pub const fn name(&self) -> &'static str {
        self.0
    }
}

impl<V> PartialEq for Field<V> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<V> AsRef<str> for Field<V> {
    fn as_ref(&self) -> &str {
        self.0
    }
}

impl<V> fmt::Display for Field<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

pub(crate) fn child<'a>(parent: Option<&'a Value>, name: &str) -> Option<&'a Value> {
    parent?.as_object()?.get(name).filter(|value| !value.is_null())
}

impl<'a, T: Read<'a>> Read<'a> for Option<T> {
    fn read(value: Option<&'a Value>) -> Self {
        value.map(|value| T::read(Some(value)))
    }
}

impl<'a> Read<'a> for &'a Value {
    fn read(value: Option<&'a Value>) -> Self {
        value.unwrap_or(&Value::Null)
    }
}

macro_rules! scalars {
    ($($ty:ty: $convert:ident),*) => {$(
        impl<'a> Read<'a> for $ty {
            fn read(value: Option<&'a Value>) -> Self {
                value.and_then(Value::$convert).unwrap_or_default()
            }
        }
    )*};
}
scalars!(&'a str: as_str, i64: as_i64, f64: as_f64, bool: as_bool);

/// Implements the traits for a generated view.
macro_rules! view {
    ($name:ident, $type_name:literal) => {
        impl<'a> Read<'a> for $name<'a> {
            #[inline]
            fn read(value: Option<&'a Value>) -> Self {
                Self(value)
            }
        }

        impl<'a> View<'a> for $name<'a> {
            type With<'b> = $name<'b>;

            const TYPE_NAME: &'static str = $type_name;

            #[inline]
            fn raw(self) -> Option<&'a Value> {
                self.0
            }
        }
    };
}
pub(crate) use view;
