//! CEL types and their unification.
//!
//! Follows `checker/types.go` of `cel-go`: a type parameter is bound to the first type that it is unified
//! with, and `dyn` is compatible with every type.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;

/// The maximum number of type nodes that one unification or substitution may visit.
/// Each `{x: x}` doubles the size of a type.
const MAX_PARTS: u32 = 1024;
/// The base limit on how many list, map and optional types the checker may visit.
/// Each KiB of source raises the limit by this number.
const CONTAINERS: usize = 20_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Type {
    /// A type that is only known at run time.
    #[default]
    Dyn,
    /// The type of an expression for which an error was already reported.
    Error,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Duration,
    Timestamp,
    /// The type of types.
    Type,
    List(Arc<Type>),
    Map(Arc<(Type, Type)>),
    Optional(Arc<Type>),
    /// An object type with declared fields, identified by its type name.
    Object(Arc<str>),
    /// One of Kubernetes' own types, which have functions and no fields.
    Opaque(&'static str),
    /// A type parameter that the checker has to infer.
    Param(u32),
}

/// The opaque types of Kubernetes' CEL libraries.
impl Type {
    pub const URL: Self = Self::Opaque("kubernetes.URL");
    pub const IP: Self = Self::Opaque("net.IP");
    pub const CIDR: Self = Self::Opaque("net.CIDR");
    pub const QUANTITY: Self = Self::Opaque("kubernetes.Quantity");
    pub const SEMVER: Self = Self::Opaque("kubernetes.Semver");
    pub const FORMAT: Self = Self::Opaque("kubernetes.NamedFormat");
    pub const AUTHORIZER: Self = Self::Opaque("kubernetes.authorization.Authorizer");
    pub const PATH_CHECK: Self = Self::Opaque("kubernetes.authorization.PathCheck");
    pub const GROUP_CHECK: Self = Self::Opaque("kubernetes.authorization.GroupCheck");
    pub const RESOURCE_CHECK: Self = Self::Opaque("kubernetes.authorization.ResourceCheck");
    pub const DECISION: Self = Self::Opaque("kubernetes.authorization.Decision");
}

impl Type {
    pub fn list(of: Type) -> Self {
        Self::List(Arc::new(of))
    }

    pub fn map(key: Type, value: Type) -> Self {
        Self::Map(Arc::new((key, value)))
    }

    pub fn optional(of: Type) -> Self {
        Self::Optional(Arc::new(of))
    }

    pub fn object(name: &str) -> Self {
        Self::Object(Arc::from(name))
    }

    pub(crate) fn is_dyn_or_error(&self) -> bool {
        matches!(self, Self::Dyn | Self::Error)
    }

    /// Whether all values of this type have the same size. Cost estimates use this.
    pub(crate) fn is_scalar(&self) -> bool {
        match self {
            Self::Bool | Self::Double | Self::Duration | Self::Int | Self::Timestamp | Self::Uint => true,
            Self::Optional(of) => of.is_scalar(),
            _ => false,
        }
    }

    fn is_nullable(&self) -> bool {
        matches!(
            self,
            Self::Null
                | Self::Optional(_)
                | Self::Object(_)
                | Self::Opaque(_)
                | Self::Duration
                | Self::Timestamp
        )
    }

    fn contains(&self, param: u32, found: &Substitutions) -> bool {
        match self {
            _ if !found.visit(self) => true,
            Self::Param(id) if *id == param => true,
            Self::Param(id) => found.get(*id).is_some_and(|ty| ty.contains(param, found)),
            Self::List(of) | Self::Optional(of) => of.contains(param, found),
            Self::Map(of) => of.0.contains(param, found) || of.1.contains(param, found),
            _ => false,
        }
    }

    /// Renumbers the type parameters by an offset, so that each use of a signature gets fresh ones.
    pub(crate) fn shifted(&self, by: u32) -> Self {
        match self {
            Self::Param(id) => Self::Param(id + by),
            Self::List(of) => Self::list(of.shifted(by)),
            Self::Optional(of) => Self::optional(of.shifted(by)),
            Self::Map(of) => Self::map(of.0.shifted(by), of.1.shifted(by)),
            other => other.clone(),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dyn => "dyn",
            Self::Error => "!error!",
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::Type => "type",
            Self::List(of) => return write!(f, "list({of})"),
            Self::Map(of) => return write!(f, "map({}, {})", of.0, of.1),
            Self::Optional(of) => return write!(f, "optional_type({of})"),
            Self::Object(name) => name,
            Self::Opaque(name) => name,
            Self::Param(id) => return write!(f, "_var{id}"),
        })
    }
}

/// The inferred type parameters.
#[derive(Debug)]
pub(crate) struct Substitutions {
    types: Vec<Option<Type>>,
    /// An undo log of previous bindings, for rolling back a failed unification.
    replaced: Vec<(u32, Option<Type>)>,
    /// The number of type nodes that the current unification or substitution has visited.
    parts: Cell<u32>,
    containers_left: Cell<usize>,
}

impl Substitutions {
    /// Creates empty substitutions, with a work limit for an expression of `length` bytes.
    pub(crate) fn new(length: usize) -> Self {
        Self {
            types: Vec::new(),
            replaced: Vec::new(),
            parts: Cell::new(0),
            containers_left: Cell::new(CONTAINERS + CONTAINERS * length / 1024),
        }
    }

    /// Whether type inference has exceeded a size limit. If so, all types inferred afterwards are invalid.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.containers_left.get() == 0
    }

    /// Counts a visit to one type node. Returns false once a limit is exceeded.
    fn visit(&self, ty: &Type) -> bool {
        self.parts.update(|parts| parts + 1);
        if self.parts.get() > MAX_PARTS {
            self.containers_left.set(0);
        } else if matches!(ty, Type::List(_) | Type::Map(_) | Type::Optional(_)) {
            self.containers_left.update(|left| left.saturating_sub(1));
        }
        !self.is_exhausted()
    }

    fn get(&self, id: u32) -> Option<&Type> {
        self.types.get(id as usize)?.as_ref()
    }

    fn set(&mut self, id: u32, ty: Type) {
        let index = id as usize;
        if self.types.len() <= index {
            self.types.resize(index + 1, None);
        }
        self.replaced.push((id, self.types[index].replace(ty)));
    }

    /// Replaces type parameters with their inferred types.
    /// An unbound parameter becomes `dyn` if `last` is true, and is kept otherwise.
    pub(crate) fn resolve(&self, ty: &Type, last: bool) -> Type {
        self.parts.set(0);
        self.substitute(ty, last)
    }

    fn substitute(&self, ty: &Type, last: bool) -> Type {
        match ty {
            _ if !self.visit(ty) => Type::Error,
            Type::Param(id) => match self.get(*id) {
                Some(found) => self.substitute(found, last),
                None if last => Type::Dyn,
                None => ty.clone(),
            },
            Type::List(of) => Type::list(self.substitute(of, last)),
            Type::Optional(of) => Type::optional(self.substitute(of, last)),
            Type::Map(of) => Type::map(self.substitute(&of.0, last), self.substitute(&of.1, last)),
            other => other.clone(),
        }
    }

    /// Unifies all pairs of types. If any pair fails, all bindings made by this call are rolled back.
    pub(crate) fn fit_all<'t>(&mut self, pairs: impl Iterator<Item = (&'t Type, &'t Type)>) -> bool {
        let before = self.replaced.len();
        for (a, b) in pairs {
            self.parts.set(0);
            if !self.fits(a, b) {
                for (id, ty) in self.replaced.drain(before..).rev() {
                    self.types[id as usize] = ty;
                }
                return false;
            }
        }
        true
    }

    pub(crate) fn fit(&mut self, a: &Type, b: &Type) -> bool {
        self.fit_all(std::iter::once((a, b)))
    }

    fn fits(&mut self, a: &Type, b: &Type) -> bool {
        if !self.visit(a) {
            return false;
        }
        if let Type::Param(id) = b {
            match self.fits_param(a, *id) {
                Fit::Yes => return true,
                Fit::Taken => return false,
                Fit::No => {}
            }
        }
        if let Type::Param(id) = a {
            return matches!(self.fits_param(b, *id), Fit::Yes);
        }
        if a.is_dyn_or_error() || b.is_dyn_or_error() {
            return true;
        }
        match (a, b) {
            (Type::Null, other) | (other, Type::Null) => other.is_nullable(),
            (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => self.fits(a, b),
            (Type::Map(a), Type::Map(b)) => self.fits(&a.0, &b.0) && self.fits(&a.1, &b.1),
            (a, b) => a == b,
        }
    }

    fn fits_param(&mut self, ty: &Type, id: u32) -> Fit {
        if *ty == Type::Param(id) {
            return Fit::Yes;
        }
        if let Some(known) = self.get(id).cloned() {
            if *ty == known {
                return Fit::Yes;
            }
            if !self.fits(ty, &known) {
                return Fit::Taken;
            }
            let general = most_general(ty, &known).clone();
            if !general.contains(id, self) {
                self.set(id, general);
            }
            return Fit::Yes;
        }
        if ty.contains(id, self) {
            return Fit::No;
        }
        self.set(id, ty.clone());
        Fit::Yes
    }
}

enum Fit {
    Yes,
    No,
    /// The parameter is already bound to an incompatible type.
    Taken,
}

/// Returns the more general of two compatible types.
pub(crate) fn most_general<'t>(a: &'t Type, b: &'t Type) -> &'t Type {
    if is_less_specific(a, b) { a } else { b }
}

fn is_less_specific(a: &Type, b: &Type) -> bool {
    match (a, b) {
        (Type::Dyn | Type::Error | Type::Param(_), _) => true,
        (_, Type::Dyn | Type::Error | Type::Param(_)) => false,
        (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => is_less_specific(a, b),
        (Type::Map(a), Type::Map(b)) => is_less_specific(&a.0, &b.0) && is_less_specific(&a.1, &b.1),
        (a, b) => a == b,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_stands_for_one_type() {
        let mut found = Substitutions::new(0);
        let a = Type::Param(0);
        let list = Type::list(Type::Param(0));
        assert!(found.fit_all([(&Type::list(Type::Int), &list), (&Type::Int, &a)].into_iter()));
        assert!(!found.fit(&Type::String, &a));
        assert_eq!(found.resolve(&list, true), Type::list(Type::Int));
        // The occurs check: a list type can't be its own item type.
        assert!(!found.fit(&Type::list(Type::Param(1)), &Type::Param(1)));
    }

    #[test]
    fn null_fits_what_can_be_absent() {
        let mut found = Substitutions::new(0);
        assert!(found.fit(&Type::Null, &Type::Timestamp));
        assert!(!found.fit(&Type::Null, &Type::String));
        assert!(found.fit(&Type::Null, &Type::Dyn));
    }
}
