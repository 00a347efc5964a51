//! Go's zero values in the JSON trees of built-in kinds.
//!
//! A struct that isn't a pointer always exists in Go, so upstream sends it even when it is empty, and `{}` is
//! the same as leaving it out. For a pointer, `{}` and absent differ.

mod missing_structs;

use jsontree::{Index, Map, Value};
use kubeschema::{Field, ObjectRef, Presence, Scalar, Schema, Shape, Type};
use kubeview::View;

pub use missing_structs::add_structs;
pub(crate) use missing_structs::add_structs_to_change;

fn is_plain_struct(field: &Field) -> bool {
    field.presence == Presence::Always && matches!(field.ty, Type::Object { .. })
}

/// Returns a type's zero value as Go writes it, or `None` if that is `null`.
/// A struct includes the scalars that are always written, because generated clients require them.
fn zero(schema: Schema<'_>) -> Option<Value> {
    match schema.shape() {
        Shape::Scalar(Scalar::String) => Some("".into()),
        Shape::Scalar(Scalar::Int32 | Scalar::Int64) => Some(0.into()),
        Shape::Scalar(Scalar::Bool) => Some(false.into()),
        Shape::Object(object) => {
            let written = object
                .fields()
                .filter(|(field, _)| field.presence == Presence::Always);
            Some(
                written
                    .filter_map(|(field, schema)| Some((field.json.to_string(), zero(schema)?)))
                    .collect(),
            )
        }
        _ => None,
    }
}

/// Returns what Go writes for an absent field, or `None` if it omits the field.
/// A struct is returned without content.
pub fn written_if_absent(field: &Field, schema: Schema<'_>) -> Option<Value> {
    if field.presence != Presence::Always {
        return field.null_if_absent.then_some(Value::Null);
    }
    Some(match schema.shape() {
        Shape::Object(_) => Value::Object(Map::new()),
        Shape::Scalar(Scalar::Quantity) => "0".into(),
        Shape::Scalar(Scalar::IntOrString) => 0.into(),
        _ => zero(schema).unwrap_or_default(),
    })
}

/// Returns `value` with every absent field that Go writes anyway, such as `name: ""` and
/// `lastProbeTime: null`. What it shares with `other`, to which it is going to be compared, stays as it is.
pub fn with_written_fields(value: &Value, other: &Value, schema: Schema<'_>) -> Value {
    filled(value, other, schema).unwrap_or_else(|| value.clone())
}

/// Returns `None` if nothing is missing.
fn filled(value: &Value, other: &Value, schema: Schema<'_>) -> Option<Value> {
    let mut copy = None;
    let mut set = |index: &dyn Index, below: Option<Value>| {
        if let Some(below) = below {
            copy.get_or_insert_with(|| value.clone())[index] = below;
        }
    };
    match (schema.shape(), value) {
        _ if value.shares(other) => {}
        (Shape::Object(object), Value::Object(map)) => {
            for (field, schema) in object.fields() {
                let name: &str = &field.json;
                if (field.presence == Presence::Always || field.null_if_absent)
                    && value[name].is_null()
                    && let Some(written) = written_if_absent(field, schema)
                {
                    set(&name, Some(with_written_fields(&written, &Value::Null, schema)));
                }
            }
            for (name, below) in map
                .iter()
                .filter(|(_, below)| below.is_object() || below.is_array())
            {
                if let Some((_, schema)) = object.field(name) {
                    set(name, filled(below, &other[name], schema));
                }
            }
        }
        (Shape::List { item, .. }, Value::Array(list)) => {
            for (index, below) in list.iter().enumerate() {
                set(&index, filled(below, &other[index], item));
            }
        }
        (Shape::Map { value: inner, .. }, Value::Object(map)) => {
            for (key, below) in map {
                set(key, filled(below, &other[key], inner));
            }
        }
        _ => {}
    }
    copy
}

/// Whether Go would decode the struct `view` and the JSON `other` to equal values (`Semantic.DeepEqual`).
pub fn same_as<'a, V: View<'a>>(view: V, other: Option<&Value>) -> bool {
    view.is_set() == other.is_some() && same_structs(view.raw(), other, schema_of_view::<V>(), &[])
}

/// Whether Go decodes a field of two structs to equal values.
pub fn same_field<'a, V: View<'a>>(a: V, b: V, field: kubeview::Field<V>) -> bool {
    same_fields(
        a.get(field),
        b.get(field),
        schema_of_view::<V>().field(field.name()),
    )
}

fn schema_of_view<'a, V: View<'a>>() -> ObjectRef<'static> {
    let schema = kubeschema::builtin().schema_named(V::TYPE_NAME);
    schema
        .and_then(Schema::object)
        .expect("views are generated from the schema")
}

/// Whether Go decodes two structs to equal values, apart from the fields `ignored`.
/// An absent struct counts as empty.
pub fn same_structs(a: Option<&Value>, b: Option<&Value>, object: ObjectRef<'_>, ignored: &[&str]) -> bool {
    if a.zip(b).is_some_and(|(a, b)| a.shares(b)) {
        return true;
    }
    let empty = Map::new();
    let [a, b] = [a, b].map(|value| value.and_then(Value::as_object).unwrap_or(&empty));
    let names = a.keys().chain(b.keys().filter(|name| !a.contains_key(name)));
    let mut names = names.filter(|name| !ignored.contains(&name.as_str()));
    names.all(|name| same_fields(a.get(name), b.get(name), object.field(name)))
}

fn same_fields(a: Option<&Value>, b: Option<&Value>, field: Option<(&Field, Schema<'_>)>) -> bool {
    let [a, b] = [a, b].map(|value| value.filter(|value| !value.is_null()));
    let Some((field, schema)) = field.filter(|_| a != b) else {
        return a == b;
    };
    match (a, b, schema.shape()) {
        (Some(a), Some(b), _) => same_values(a, b, schema),
        (_, _, Shape::Object(object)) => is_plain_struct(field) && same_structs(a, b, object, &[]),
        (_, _, Shape::List { .. } | Shape::Map { .. }) => a.or(b).is_none_or(crate::tree::is_empty),
        _ => field.presence != Presence::Optional && a.or(b) == zero(schema).as_ref(),
    }
}

fn same_values(a: &Value, b: &Value, schema: Schema<'_>) -> bool {
    match (schema.shape(), a, b) {
        (Shape::Object(object), ..) => same_structs(Some(a), Some(b), object, &[]),
        (Shape::List { item, .. }, Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_values(a, b, item))
        }
        (Shape::Map { value, .. }, Value::Object(a), Value::Object(b)) => {
            a.keys().eq(b.keys()) && a.values().zip(b.values()).all(|(a, b)| same_values(a, b, value))
        }
        _ => a == b,
    }
}
