//! The schema model: types, fields, and [`Schema`], the handle that walks them.
//!
//! A [`Table`] owns type definitions; types refer to each other by [`TypeId`], so recursive types such as
//! `JSONSchemaProps` need no special handling. A [`Schema`] is a `Copy` pair of table and type.
//!
//! Invariants: `TypeDef::fields` is sorted by JSON name and holds the JSON view (inlined messages are
//! flattened); `TypeDef::wire` is sorted by number and holds the protobuf view.

mod parse;

pub use parse::builtin;

use jsontree::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

/// A name that is borrowed from the embedded table, or owned by a custom resource's table.
pub type Name = Cow<'static, str>;

/// Index of a type in its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeId(pub(crate) u32);

/// A kind with its group and version; the core group is `""`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupVersionKind {
    pub group: String,
    pub version: String,
    pub kind: String,
}

impl GroupVersionKind {
    pub fn new(group: impl Into<String>, version: impl Into<String>, kind: impl Into<String>) -> Self {
        Self {
            group: group.into(),
            version: version.into(),
            kind: kind.into(),
        }
    }

    /// Creates a value from an `apiVersion` (`v1`, `apps/v1`) and a `kind`.
    pub fn from_api_version(api_version: &str, kind: &str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Self::new(group, version, kind)
    }

    /// Returns the `apiVersion`, such as `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.clone()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }
}

impl fmt::Display for GroupVersionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, Kind={}", self.api_version(), self.kind)
    }
}

/// A scalar type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    String,
    Int32,
    Int64,
    Bool,
    Double,
    /// Bytes, which are base64 in JSON.
    Bytes,
    /// A decimal number with a suffix. It is a string in JSON, but a number is accepted too.
    Quantity,
    IntOrString,
    /// An RFC 3339 time in whole seconds.
    Time,
    /// An RFC 3339 time in microseconds.
    MicroTime,
    /// A Go duration, such as `1h2m3s`.
    Duration,
}

/// The type of a free-form value, which has no schema for its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnyKind {
    /// A `runtime.RawExtension`: an object of any kind.
    RawExtension,
    /// A set of managed fields.
    FieldsV1,
    /// Any JSON value.
    Json,
    /// A JSON schema, or a list of them.
    SchemaOrArray,
    /// A JSON schema, or a boolean.
    SchemaOrBool,
    /// A JSON schema, or a list of strings.
    SchemaOrStrings,
}

/// How server-side apply merges a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListKind {
    Atomic,
    Set,
    Map,
}

/// The type of a field, an item or a value.
#[derive(Clone, Debug)]
pub enum Type {
    Scalar(Scalar),
    Any(AnyKind),
    /// A list. If `wrapped` is set, its wire form is a message with the list in field 1
    /// (`ExtraValue`, `Verbs`).
    List {
        item: Box<Type>,
        kind: ListKind,
        keys: Vec<Name>,
        wrapped: bool,
    },
    Map {
        value: Box<Type>,
        atomic: bool,
    },
    /// An object type of the same table.
    Object {
        id: TypeId,
        /// Overrides [`TypeDef::atomic`] for this field.
        atomic: Option<bool>,
    },
    /// An object type of the built-in table, referenced from a custom resource's table.
    Builtin {
        id: TypeId,
    },
}

/// Determines when a field is written to JSON, by the rules of upstream's Go encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The field is omitted when it is zero.
    NonZero,
    /// An absent field differs from a zero one, as with a pointer in Go.
    Optional,
    /// The field is written even when it is zero. If it holds an object, that is a non-pointer struct in Go
    /// and is never absent. If it holds a list, a map or a time, an absent one is written as `null`.
    Always,
}

/// Strategic-merge-patch directives of a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Strategy {
    pub merge: bool,
    pub replace: bool,
    pub retain_keys: bool,
}

/// One field of an object, as it appears in JSON.
#[derive(Clone, Debug)]
pub struct Field {
    pub json: Name,
    pub ty: Type,
    pub presence: Presence,
    /// Whether Go writes this optional field as `null` when it is absent.
    pub null_if_absent: bool,
    pub strategy: Strategy,
    pub merge_key: Option<Name>,
    /// The default of a key field in a list of type `map`.
    /// An item that omits the field is keyed by this value.
    pub default: Option<Value>,
    /// The field's number in the type's own message, or 0 if it isn't in that message.
    pub(crate) number: u32,
}

impl Field {
    pub(crate) fn new(json: impl Into<Name>, ty: Type, presence: Presence) -> Self {
        Self {
            json: json.into(),
            ty,
            presence,
            null_if_absent: false,
            strategy: Strategy::default(),
            merge_key: None,
            default: None,
            number: 0,
        }
    }
}

/// One field of a message, as it appears in protobuf.
#[derive(Clone, Debug)]
pub struct Wire {
    pub number: u32,
    pub target: WireTarget,
}

#[derive(Clone, Debug)]
pub enum WireTarget {
    /// An index into `TypeDef::fields`.
    Field(usize),
    /// A nested message whose fields appear directly in the parent's JSON object.
    Inline(TypeId),
}

/// An object type.
#[derive(Clone, Debug, Default)]
pub struct TypeDef {
    /// The name, such as `core.v1.Container`. For custom resources, it is the kind or the field's name.
    pub name: Name,
    pub kinds: Vec<GroupVersionKind>,
    pub fields: Vec<Field>,
    pub wire: Vec<Wire>,
    /// Whether server-side apply treats the object as one value.
    pub atomic: bool,
    /// Whether unknown fields are kept (`x-kubernetes-preserve-unknown-fields`).
    pub preserve_unknown: bool,
    /// Whether the object has its own `apiVersion`, `kind` and `metadata`, as kinds and embedded
    /// resources do.
    pub resource: bool,
    /// The discriminated unions, as in the `x-kubernetes-unions` extension.
    pub unions: Vec<Value>,
    /// Whether `wire` has an embedded message.
    pub(crate) has_inline: bool,
    /// For each [`bucket`], an index of `fields` before which no name is in that bucket.
    pub(crate) starts: [u8; 32],
}

#[inline]
fn bucket(name: &[u8]) -> usize {
    let first = name.first().copied().map_or(0, usize::from);
    name.len().wrapping_mul(9).wrapping_add(first) % 32
}

impl TypeDef {
    /// Speeds up [`Self::field`]. The fields mustn't change afterwards.
    pub(crate) fn index_fields(&mut self) {
        for (at, field) in self.fields.iter().enumerate().rev() {
            self.starts[bucket(field.json.as_bytes())] = u8::try_from(at).unwrap_or(u8::MAX);
        }
    }

    /// Copies what the encoder needs from `wire`.
    pub(crate) fn index_wire(&mut self) {
        self.fields.iter_mut().for_each(|field| field.number = 0);
        for wire in &self.wire {
            match wire.target {
                WireTarget::Field(at) => self.fields[at].number = wire.number,
                WireTarget::Inline(_) => self.has_inline = true,
            }
        }
    }

    pub fn field(&self, json: &str) -> Option<&Field> {
        self.field_of_bytes(json.as_bytes())
    }

    #[inline]
    pub(crate) fn field_of_bytes(&self, json: &[u8]) -> Option<&Field> {
        // Comparing for equality mostly ends at the lengths, so a short list is faster to walk
        // than to bisect.
        if self.fields.len() <= 48 {
            let rest = self.fields.get(usize::from(self.starts[bucket(json)])..)?;
            return rest.iter().find(|field| field.json.as_bytes() == json);
        }
        let at = self
            .fields
            .binary_search_by(|f| f.json.as_bytes().cmp(json))
            .ok()?;
        self.fields.get(at)
    }
}

/// A set of type definitions, indexed by kind and by name.
#[derive(Debug, Default)]
pub struct Table {
    pub(crate) types: Vec<TypeDef>,
    pub(crate) kinds: BTreeMap<GroupVersionKind, TypeId>,
    pub(crate) names: BTreeMap<Name, TypeId>,
    /// A `Type::Object` for each definition, so that a `Schema` can borrow it.
    pub(crate) objects: Vec<Type>,
}

impl Table {
    pub fn schema_for(&self, group: &str, version: &str, kind: &str) -> Option<Schema<'_>> {
        let id = self.kinds.get(&GroupVersionKind::new(group, version, kind))?;
        Some(self.schema(*id))
    }

    /// Looks up a schema by its definition name, such as `core.v1.Container`.
    pub fn schema_named(&self, name: &str) -> Option<Schema<'_>> {
        Some(self.schema(*self.names.get(name)?))
    }

    pub fn schema(&self, id: TypeId) -> Schema<'_> {
        Schema {
            table: self,
            ty: &self.objects[id.0 as usize],
        }
    }

    #[inline]
    pub fn def(&self, id: TypeId) -> &TypeDef {
        &self.types[id.0 as usize]
    }

    pub fn types(&self) -> impl Iterator<Item = (TypeId, &TypeDef)> {
        self.types
            .iter()
            .enumerate()
            .map(|(i, def)| (TypeId(i as u32), def))
    }

    #[inline]
    fn object(&self, id: TypeId, atomic: Option<bool>) -> ObjectRef<'_> {
        let def = self.def(id);
        ObjectRef {
            table: self,
            def,
            atomic: atomic.unwrap_or(def.atomic),
        }
    }

    pub(crate) fn push(&mut self, def: TypeDef) -> TypeId {
        let id = TypeId(self.types.len() as u32);
        self.names.insert(def.name.clone(), id);
        for kind in &def.kinds {
            self.kinds.insert(kind.clone(), id);
        }
        self.types.push(def);
        self.objects.push(Type::Object { id, atomic: None });
        id
    }
}

/// A handle on a type in its table, with which code walks a schema.
#[derive(Clone, Copy)]
pub struct Schema<'t> {
    pub(crate) table: &'t Table,
    pub(crate) ty: &'t Type,
}

/// The structure of a [`Schema`], with the schemas of its children.
#[derive(Clone, Copy)]
pub enum Shape<'t> {
    Scalar(Scalar),
    Any(AnyKind),
    List {
        item: Schema<'t>,
        kind: ListKind,
        keys: &'t [Name],
    },
    Map {
        value: Schema<'t>,
        atomic: bool,
    },
    Object(ObjectRef<'t>),
}

/// An object type with its table.
#[derive(Clone, Copy)]
pub struct ObjectRef<'t> {
    pub table: &'t Table,
    pub def: &'t TypeDef,
    /// Whether server-side apply treats the object as one value.
    pub atomic: bool,
}

impl<'t> ObjectRef<'t> {
    #[inline]
    pub fn field(&self, json: &str) -> Option<(&'t Field, Schema<'t>)> {
        let table = self.table;
        let field = self.def.field(json)?;
        Some((field, Schema { table, ty: &field.ty }))
    }

    pub fn fields(&self) -> impl Iterator<Item = (&'t Field, Schema<'t>)> + use<'t> {
        let table = self.table;
        self.def
            .fields
            .iter()
            .map(move |field| (field, Schema { table, ty: &field.ty }))
    }
}

impl<'t> Schema<'t> {
    #[inline]
    pub fn shape(self) -> Shape<'t> {
        let table = self.table;
        match self.ty {
            Type::Scalar(scalar) => Shape::Scalar(*scalar),
            Type::Any(kind) => Shape::Any(*kind),
            Type::List { item, kind, keys, .. } => Shape::List {
                item: Schema { table, ty: item },
                kind: *kind,
                keys,
            },
            Type::Map { value, atomic } => Shape::Map {
                value: Schema { table, ty: value },
                atomic: *atomic,
            },
            Type::Object { id, atomic } => Shape::Object(table.object(*id, *atomic)),
            Type::Builtin { id } => Shape::Object(builtin().object(*id, None)),
        }
    }

    pub fn ty(self) -> &'t Type {
        self.ty
    }

    pub fn table(self) -> &'t Table {
        self.table
    }

    #[inline]
    pub fn object(self) -> Option<ObjectRef<'t>> {
        match self.shape() {
            Shape::Object(object) => Some(object),
            _ => None,
        }
    }

    /// The schema of a field of an object, or of a value of a map.
    pub fn field(self, json: &str) -> Option<Schema<'t>> {
        match self.shape() {
            Shape::Object(object) => object.field(json).map(|(_, schema)| schema),
            Shape::Map { value, .. } => Some(value),
            _ => None,
        }
    }

    /// The schema of a list's items.
    #[inline]
    pub fn item(self) -> Option<Schema<'t>> {
        match self.shape() {
            Shape::List { item, .. } => Some(item),
            _ => None,
        }
    }

    /// The type's name in Go, as upstream's decoding errors spell it: `int32`, `[]v1.Container`.
    pub fn go_type(self) -> String {
        match self.shape() {
            Shape::Scalar(scalar) => match scalar {
                Scalar::String => "string",
                Scalar::Int32 => "int32",
                Scalar::Int64 => "int64",
                Scalar::Bool => "bool",
                Scalar::Double => "float64",
                Scalar::Bytes => "[]uint8",
                Scalar::Quantity => "resource.Quantity",
                Scalar::IntOrString => "intstr.IntOrString",
                Scalar::Time => "v1.Time",
                Scalar::MicroTime => "v1.MicroTime",
                Scalar::Duration => "v1.Duration",
            }
            .to_owned(),
            Shape::Any(_) => "runtime.RawExtension".to_owned(),
            Shape::List { item, .. } => format!("[]{}", item.go_type()),
            Shape::Map { value, .. } => format!("map[string]{}", value.go_type()),
            Shape::Object(object) => match object.def.name.split_once('.') {
                Some((_, rest)) => rest.to_owned(),
                None => object.def.name.to_string(),
            },
        }
    }
}

impl std::fmt::Debug for Schema<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.go_type())
    }
}
