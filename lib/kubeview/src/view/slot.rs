//! Writes of single fields, whose types the compiler checks.

use super::edit::Place;
use jsontree::{Map, Value};
use std::marker::PhantomData;

/// The type of a field that holds an integer or a string, or a quantity.
#[derive(Debug)]
pub enum IntOrString {}

/// A value that a field of the type `T` can hold.
pub trait Fits<T>: Into<Value> {}

macro_rules! fits {
    ($($field:ty: $($value:ty),*;)*) => {$($(impl Fits<$field> for $value {})*)*};
}
fits! {
    bool: bool;
    f64: f64;
    i64: u16, i32, u32, i64, u64, usize;
    String: &str, String;
    IntOrString: i32, i64, &str, String;
    Map: Map, Value;
    Value: Value, Option<Value>;
    Vec<Value>: Value;
}

impl<T, V: Fits<T>> Fits<Vec<T>> for Vec<V> {}
impl<T, V: Fits<T> + Clone> Fits<Vec<T>> for &[V] {}
impl<T, V: Fits<T>, const N: usize> Fits<Vec<T>> for [V; N] {}

/// A field that holds a scalar, a map, raw JSON or a list of them. Setting it creates its struct.
/// Only maps and raw JSON take a [`Value`], whose contents aren't checked.
///
/// ```compile_fail
/// use kubeview::{View, apps_v1::Deployment};
///
/// Deployment::edit(&mut jsontree::json!({})).spec().replicas().set("3");
/// ```
#[derive(Debug)]
#[must_use]
pub struct Slot<'a, T> {
    holder: Place<'a>,
    name: &'static str,
    ty: PhantomData<T>,
}

impl<'a, T> Slot<'a, T> {
    pub(super) fn new(holder: Place<'a>, name: &'static str) -> Self {
        let ty = PhantomData;
        Self { holder, name, ty }
    }

    pub fn set(mut self, value: impl Fits<T>) {
        *self.holder.entry(self.name) = value.into();
    }

    /// Sets the field if it is absent. This is Go's `if x == nil`.
    pub fn set_default(self, value: impl Fits<T>) {
        if self.holder.get(self.name).is_none() {
            self.set(value);
        }
    }

    /// Sets the field if it is absent, `""` or 0. This is Go's `if x == ""` or `if x == 0`.
    pub fn set_if_zero(self, value: impl Fits<T>) {
        if self
            .holder
            .get(self.name)
            .is_none_or(|old| *old == "" || *old == 0)
        {
            self.set(value);
        }
    }
}
