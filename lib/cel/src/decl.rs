//! Declarations, which extend a value's type with the fields of objects and with maximum sizes.
//!
//! The sizes limit the estimated cost of a rule. Follows `staging/src/k8s.io/apiserver/pkg/cel/types.go` of
//! Kubernetes 1.36.

use crate::types::Type;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The declared type and size bounds of a value.
#[derive(Debug, Clone, PartialEq)]
pub struct Decl {
    pub kind: DeclKind,
    /// The maximum number of characters, list items or map entries.
    pub max_elements: u64,
    /// The minimum size of the value as JSON, in bytes.
    pub min_size: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub enum DeclKind {
    Simple(Type),
    List(Arc<Decl>, ListKind),
    Map(Arc<Decl>),
    Object {
        name: Arc<str>,
        /// The fields by their escaped names, such as `x__dash__y`.
        fields: BTreeMap<String, Arc<Decl>>,
    },
}

/// The `x-kubernetes-list-type`, which determines how lists are compared and concatenated.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ListKind {
    #[default]
    Atomic,
    Set,
    /// A list whose items are identified by these key fields.
    Map(Vec<String>),
}

/// The maximum size of a request body. It is the size limit for values whose schema sets none.
pub const MAX_REQUEST_BYTES: u64 = 3 * 1024 * 1024;

impl Decl {
    pub fn simple(ty: Type) -> Self {
        let (max_elements, min_size) = match ty {
            Type::Bool | Type::Null => (0, 4),
            Type::String | Type::Bytes => (MAX_REQUEST_BYTES - 2, 2),
            Type::Duration => (0, 3),
            Type::Timestamp => (0, 12),
            _ => (0, 1),
        };
        Self {
            kind: DeclKind::Simple(ty),
            max_elements,
            min_size,
        }
    }

    pub fn list(of: Decl, max_elements: u64) -> Self {
        Self {
            kind: DeclKind::List(Arc::new(of), ListKind::Atomic),
            max_elements,
            min_size: 2,
        }
    }

    pub fn map(of: Decl, max_elements: u64) -> Self {
        Self {
            kind: DeclKind::Map(Arc::new(of)),
            max_elements,
            min_size: 2,
        }
    }

    /// Declares an object. `fields` uses the JSON names.
    /// Expressions can't access a field whose name can't be escaped.
    pub fn object(name: &str, fields: impl IntoIterator<Item = (String, Decl)>) -> Self {
        let fields = fields
            .into_iter()
            .filter_map(|(name, decl)| Some((escape(&name)?, Arc::new(decl))))
            .collect();
        Self {
            kind: DeclKind::Object {
                name: Arc::from(name),
                fields,
            },
            max_elements: 0,
            min_size: 2,
        }
    }

    pub fn ty(&self) -> Type {
        match &self.kind {
            DeclKind::Simple(ty) => ty.clone(),
            DeclKind::List(of, _) => Type::list(of.ty()),
            DeclKind::Map(of) => Type::map(Type::String, of.ty()),
            DeclKind::Object { name, .. } => Type::Object(Arc::clone(name)),
        }
    }

    /// Looks up a field by its escaped name. Reserved words are also accepted unescaped.
    pub(crate) fn field(&self, name: &str) -> Option<&Arc<Decl>> {
        match &self.kind {
            DeclKind::Object { fields, .. } => fields.get(name).or_else(|| {
                RESERVED
                    .contains(&name)
                    .then(|| fields.get(&format!("__{name}__")))?
            }),
            DeclKind::Map(of) => Some(of),
            _ => None,
        }
    }

    /// Adds all object types in this declaration to `found`, by name.
    pub(crate) fn objects(self: &Arc<Self>, found: &mut BTreeMap<Arc<str>, Arc<Decl>>) {
        match &self.kind {
            DeclKind::Simple(_) => {}
            DeclKind::List(of, _) | DeclKind::Map(of) => of.objects(found),
            DeclKind::Object { name, fields } => {
                // Keep the outermost declaration of a recursive type, because its nested
                // declarations have no fields.
                if !found.contains_key(name) {
                    found.insert(Arc::clone(name), Arc::clone(self));
                    fields.values().for_each(|field| field.objects(found));
                }
            }
        }
    }
}

impl From<Type> for Decl {
    fn from(ty: Type) -> Self {
        Self::simple(ty)
    }
}

/// The reserved words of CEL.
pub(crate) const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// The escape sequences. `__` must be replaced first, because all replacements contain it.
const ESCAPES: [(&str, &str); 4] = [
    ("__", "__underscores__"),
    (".", "__dot__"),
    ("-", "__dash__"),
    ("/", "__slash__"),
];

/// Escapes a field name so that it is a CEL identifier. Returns `None` if that isn't possible.
///
/// Follows `staging/src/k8s.io/apiserver/pkg/cel/escaping.go` of Kubernetes 1.36.
pub fn escape(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__"));
    }
    let mut escaped = name.to_owned();
    for (plain, code) in ESCAPES {
        escaped = escaped.replace(plain, code);
    }
    let is_identifier = escaped.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_identifier.then_some(escaped)
}

/// Converts an escaped identifier back to the JSON field name.
pub(crate) fn unescape(name: &str) -> std::borrow::Cow<'_, str> {
    if !name.contains("__") {
        return name.into();
    }
    let word = name.strip_prefix("__").and_then(|name| name.strip_suffix("__"));
    if let Some(word) = word.filter(|word| RESERVED.contains(word)) {
        return word.into();
    }
    let mut plain = String::with_capacity(name.len());
    let mut rest = name;
    'next: while let Some(c) = rest.chars().next() {
        for (original, code) in ESCAPES {
            if let Some(after) = rest.strip_prefix(code) {
                plain.push_str(original);
                rest = after;
                continue 'next;
            }
        }
        plain.push(c);
        rest = &rest[c.len_utf8()..];
    }
    plain.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_and_back() {
        for (plain, escaped) in [
            ("spec", "spec"),
            ("x-y.z/a", "x__dash__y__dot__z__slash__a"),
            ("a__b", "a__underscores__b"),
            ("namespace", "__namespace__"),
            ("a_b", "a_b"),
        ] {
            assert_eq!(escape(plain).as_deref(), Some(escaped));
            assert_eq!(unescape(escaped), plain);
        }
        for without in ["", "1a", "a b", "é"] {
            assert_eq!(escape(without), None);
        }
    }
}
