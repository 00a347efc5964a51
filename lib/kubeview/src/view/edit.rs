//! Modifies the JSON of a Kubernetes object through typed fields.

use super::{Field, Fits, Read, Slot, View, child};
use jsontree::{Map, Value};
use std::marker::PhantomData;
use std::slice::IterMut;

/// Mutable access to the JSON of the API struct `V`. It has a method for each field.
///
/// Getting an editor for an absent struct doesn't change the JSON. Setting a field creates the struct and its
/// parents, so use [`Edit::present`] where an absent struct must stay absent.
#[derive(Debug)]
pub struct Edit<'a, V> {
    place: Place<'a>,
    view: PhantomData<V>,
}

impl<'a, V: View<'static>> Edit<'a, V> {
    pub(crate) fn new(base: &'a mut Value) -> Self {
        Self::at(Place {
            base,
            path: Path::Here,
        })
    }

    /// Returns a read-only view of the struct that is being edited.
    pub fn view(&self) -> V::With<'_> {
        Read::read(self.place.value())
    }

    /// Returns the editor if the struct is present.
    pub fn present(self) -> Option<Self> {
        let is_set = self.view().is_set();
        is_set.then_some(self)
    }

    /// Returns a second editor of the same struct, to pass to a function.
    pub fn reborrow(&mut self) -> Edit<'_, V> {
        Edit::at(self.place.reborrow())
    }

    /// Reinterprets the same JSON as the struct `U`, which this struct must embed or share its fields with.
    pub fn cast<U: View<'static>>(self) -> Edit<'a, U> {
        Edit::at(self.place)
    }

    /// Creates the struct if it is absent, and returns its fields.
    pub fn ensure(&mut self) -> &mut Map {
        self.place.ensure()
    }

    /// Replaces the whole struct. The contents of `value` aren't checked.
    pub fn set(self, value: Value) {
        let Place { base, path } = self.place;
        let target = path.fold(base, |parent, name| entry(object(parent), name));
        *target = value;
    }

    /// Gives a field the name that it has in `U`, which is another version of this struct.
    pub fn rename<U>(&mut self, from: Field<V>, to: Field<U>) {
        if let Some(value) = self.remove(from) {
            *self.place.entry(to.name()) = value;
        }
    }

    /// Removes a field and returns its value.
    pub fn remove(&mut self, field: Field<V>) -> Option<Value> {
        self.place.existing()?.as_object_mut()?.remove(field.name())
    }

    /// Gives a field the value that it has in `source`, or removes it if it is absent there.
    pub fn copy_from(&mut self, source: V::With<'_>, field: Field<V>) {
        match child(source.raw(), field.name()) {
            Some(value) if self.place.get(field.name()) == Some(value) => {}
            Some(value) => *self.place.entry(field.name()) = value.clone(),
            None => drop(self.remove(field)),
        }
    }

    /// Returns the JSON value of a field, if the field is present.
    pub fn raw_mut(&mut self, field: Field<V>) -> Option<&mut Value> {
        child_mut(self.place.existing(), field.name())
    }

    /// Returns the entries of a map, which is created if it is absent.
    pub fn map_mut(&mut self, field: Field<V>) -> &mut Map {
        object(self.place.entry(field.name()))
    }

    /// Returns the items of a list, which is created if it is absent.
    pub fn list_mut(&mut self, field: Field<V>) -> &mut Vec<Value> {
        let list = self.place.entry(field.name());
        if !list.is_array() {
            *list = Value::Array(Vec::new());
        }
        list.as_array_mut().expect("the value is a list by now")
    }

    pub(crate) fn child<U: View<'static>>(&mut self, name: &'static str) -> Edit<'_, U> {
        Edit::at(self.place.child(name))
    }

    pub(crate) fn slot<T>(&mut self, name: &'static str) -> Slot<'_, T> {
        Slot::new(self.place.reborrow(), name)
    }

    pub(crate) fn children<U: View<'static>>(&mut self, name: &'static str) -> Items<'_, U> {
        Items {
            holder: Some(self.place.reborrow()),
            name,
            rest: IterMut::default(),
            view: PhantomData,
        }
    }

    fn at(place: Place<'a>) -> Self {
        let view = PhantomData;
        Self { place, view }
    }
}

/// A field that holds a list of structs. It yields an editor for each item.
#[derive(Debug)]
#[must_use]
pub struct Items<'a, V> {
    /// The struct that has the field, until the iteration begins.
    holder: Option<Place<'a>>,
    name: &'static str,
    rest: IterMut<'a, Value>,
    view: PhantomData<V>,
}

impl<V> Items<'_, V> {
    /// Replaces the whole list. The contents of `items` aren't checked.
    ///
    /// # Panics
    /// When the iteration has begun, because editors of the old items may still exist.
    pub fn set(self, items: impl Fits<Vec<Value>>) {
        let mut holder = self.holder.expect("the iteration hasn't begun");
        *holder.entry(self.name) = items.into();
    }
}

impl<'a, V: View<'static>> Iterator for Items<'a, V> {
    type Item = Edit<'a, V>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(Place { base, path }) = self.holder.take() {
            let holder = path.fold(Some(base), child_mut);
            self.rest = child_mut(holder, self.name)?.as_array_mut()?.iter_mut();
        }
        self.rest.next().map(Edit::new)
    }
}

/// Where a struct is, or will be once a field of it is set.
#[derive(Debug)]
pub(super) struct Place<'a> {
    /// The JSON of the struct, or of its nearest existing ancestor if the struct was absent at first.
    base: &'a mut Value,
    /// The fields that lead from `base` to the struct.
    path: Path<'a>,
}

/// The names of nested fields. An editor borrows its parent's path, so it allocates nothing.
#[derive(Clone, Copy, Debug)]
enum Path<'a> {
    Here,
    Below(&'a Path<'a>, &'static str),
}

impl Path<'_> {
    #[inline(always)]
    fn fold<T>(self, base: T, step: impl Fn(T, &'static str) -> T + Copy) -> T {
        match self {
            Self::Here => base,
            Self::Below(parent, name) => parent.fold_to(name, base, step),
        }
    }

    /// The recursion is here, so that the empty path costs no call.
    #[inline(never)]
    fn fold_to<T>(self, name: &'static str, base: T, step: impl Fn(T, &'static str) -> T + Copy) -> T {
        step(self.fold(base, step), name)
    }
}

impl Place<'_> {
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        child(self.value(), name)
    }

    pub(super) fn entry(&mut self, name: &str) -> &mut Value {
        entry(self.ensure(), name)
    }

    fn value(&self) -> Option<&Value> {
        self.path.fold(Some(&*self.base), child)
    }

    #[inline]
    fn reborrow(&mut self) -> Place<'_> {
        Place {
            base: self.base,
            path: self.path,
        }
    }

    fn child(&mut self, name: &'static str) -> Place<'_> {
        if self.get(name).is_some() {
            let base = child_mut(self.existing(), name).expect("the field was just read");
            return Place {
                base,
                path: Path::Here,
            };
        }
        Place {
            base: self.base,
            path: Path::Below(&self.path, name),
        }
    }

    fn ensure(&mut self) -> &mut Map {
        self.path
            .fold(object(self.base), |parent, name| object(entry(parent, name)))
    }

    fn existing(&mut self) -> Option<&mut Value> {
        self.path.fold(Some(&mut *self.base), child_mut)
    }
}

fn child_mut<'a>(parent: Option<&'a mut Value>, name: &str) -> Option<&'a mut Value> {
    parent?.get_mut(name).filter(|value| !value.is_null())
}

fn entry<'a>(parent: &'a mut Map, name: &str) -> &'a mut Value {
    parent.entry(name).or_insert(Value::Null)
}

fn object(value: &mut Value) -> &mut Map {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("the value is an object by now")
}
