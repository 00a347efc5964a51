//! Equality and order of values.

use super::{Key, List, MapValue, Value};
use crate::decl::{DeclKind, ListKind};
use std::cmp::Ordering;

impl Key<'_> {
    /// Returns a map key's rank for sorting: booleans come first, then numbers by value, then strings.
    fn rank(&self) -> (u8, i128) {
        match *self {
            Self::Bool(value) => (0, value.into()),
            Self::Int(value) => (1, value.into()),
            Self::Uint(value) => (1, value.into()),
            Self::String(_) => (2, 0),
        }
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Key<'_> {}

impl PartialOrd for Key<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::String(a), Self::String(b)) => (**a).cmp(&**b),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl<'a> Value<'a> {
    /// Tests equality. Numbers of different types are compared by value; other values of
    /// different types are unequal.
    pub(crate) fn equals(&self, other: &Value<'a>) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::String(a), Self::String(b)) => **a == **b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            (Self::Duration(a), Self::Duration(b)) => a == b,
            (Self::Timestamp(a), Self::Timestamp(b)) => a.since_epoch() == b.since_epoch(),
            (Self::List(a), Self::List(b)) => same_list(a, b),
            (Self::Map(a), Self::Map(b)) => same_map(a, b),
            (Self::Object(a), Self::Object(b)) => {
                a.type_name == b.type_name
                    && a.fields.len() == b.fields.len()
                    && a.fields
                        .iter()
                        .all(|(name, value)| b.fields.get(name).is_some_and(|other| value.equals(other)))
            }
            (Self::Type(a), Self::Type(b)) => a == b,
            (Self::Optional(None), Self::Optional(None)) => true,
            (Self::Optional(Some(a)), Self::Optional(Some(b))) => a.equals(b),
            (Self::Url(a), Self::Url(b)) => a == b,
            (Self::Ip(a), Self::Ip(b)) => a == b,
            (Self::Cidr(a, length), Self::Cidr(b, other)) => a == b && length == other,
            (Self::Quantity(a), Self::Quantity(b)) => a.quantity == b.quantity,
            // Build metadata is ignored, as in `blang/semver`.
            (Self::Semver(a), Self::Semver(b)) => a.cmp_precedence(b).is_eq(),
            (Self::Format(a), Self::Format(b)) => a.name == b.name,
            (a, b) => a.is_number() && b.is_number() && a.compare(b) == Some(Ordering::Equal),
        }
    }

    fn is_number(&self) -> bool {
        matches!(self, Self::Int(_) | Self::Uint(_) | Self::Double(_))
    }

    /// Compares two values. Returns `None` if they can't be ordered.
    pub(crate) fn compare(&self, other: &Value<'_>) -> Option<Ordering> {
        match (self, other) {
            (Self::Int(a), Value::Int(b)) => Some(a.cmp(b)),
            (Self::Uint(a), Value::Uint(b)) => Some(a.cmp(b)),
            (Self::Double(a), Value::Double(b)) => a.partial_cmp(b),
            (Self::Int(a), Value::Uint(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Self::Uint(a), Value::Int(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Self::Double(a), Value::Int(b)) => with_integer(*a, (*b).into()),
            (Self::Double(a), Value::Uint(b)) => with_integer(*a, (*b).into()),
            (Self::Int(a), Value::Double(b)) => with_integer(*b, (*a).into()).map(Ordering::reverse),
            (Self::Uint(a), Value::Double(b)) => with_integer(*b, (*a).into()).map(Ordering::reverse),
            (Self::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
            (Self::String(a), Value::String(b)) => Some((**a).cmp(&**b)),
            (Self::Bytes(a), Value::Bytes(b)) => Some(a.cmp(b)),
            (Self::Duration(a), Value::Duration(b)) => Some(a.cmp(b)),
            (Self::Timestamp(a), Value::Timestamp(b)) => Some(a.since_epoch().cmp(&b.since_epoch())),
            _ => None,
        }
    }
}

/// Compares a double with an integer exactly, even if a double can't represent the integer.
fn with_integer(double: f64, integer: i128) -> Option<Ordering> {
    if double.is_nan() {
        return None;
    }
    // The cast saturates only far outside the range of 64-bit integers, so the comparison stays correct.
    let whole = double.trunc() as i128;
    Some(
        whole
            .cmp(&integer)
            .then_with(|| double.fract().partial_cmp(&0.0).unwrap_or(Ordering::Equal)),
    )
}

fn same_map<'a>(a: &MapValue<'a>, b: &MapValue<'a>) -> bool {
    a.len() == b.len()
        && a.keys().iter().all(|key| match (a.get(key), b.get(key)) {
            (Some(Ok(a)), Some(Ok(b))) => a.equals(&b),
            _ => false,
        })
}

fn same_list<'a>(a: &List<'a>, b: &List<'a>) -> bool {
    if a.len() != b.len() {
        return false;
    }
    let (Ok(left), Ok(right)) = (a.items(), b.items()) else {
        return false;
    };
    match a.kind() {
        None | Some(ListKind::Atomic) => left.iter().zip(right.iter()).all(|(a, b)| a.equals(b)),
        // Lists of type `set` and `map` are compared regardless of order.
        Some(ListKind::Set | ListKind::Map(_)) => {
            left.iter().all(|a| right.iter().any(|b| a.equals(b)))
                && right.iter().all(|b| left.iter().any(|a| a.equals(b)))
        }
    }
}

impl<'a> List<'a> {
    pub(crate) fn kind(&self) -> Option<&'a ListKind> {
        match self {
            Self::Json(_, Some(decl)) => match &decl.kind {
                DeclKind::List(_, kind) => Some(kind),
                _ => None,
            },
            _ => None,
        }
    }
}
