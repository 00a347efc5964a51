//! The type that `k8s-openapi` expects at a position in a JSON body.

use kubeschema::{GroupVersionKind, ObjectRef, Scalar, Schema, Shape};

/// A value without a schema. `serde_json` allows 127 levels of nesting, which leaves 27 for the enclosing
/// object and list.
pub(super) const OPAQUE: Slot = Slot::Opaque { levels: 100 };

/// The schema of a whole object. `None` if its kind isn't built in.
pub(super) type Root = Option<Schema<'static>>;

#[derive(Clone, Copy)]
pub(super) enum Slot {
    Scalar(Scalar),
    Array(Schema<'static>),
    Map(Schema<'static>),
    Object(ObjectRef<'static>),
    ApiVersion(&'static GroupVersionKind),
    Kind(&'static GroupVersionKind),
    /// Any JSON with at most this many levels.
    Opaque {
        levels: u8,
    },
    /// The data of a ControllerRevision. It may be any JSON, but controllers read a pod template from it.
    Revision,
    /// An object of which only the metadata has a known schema.
    Foreign,
    /// The response to a list request.
    List(Root),
    Items(Root),
    /// One event in a watch response.
    Event(Root),
}

impl Slot {
    pub(super) fn root(schema: Root) -> Self {
        schema.map_or(Self::Foreign, Self::from_schema)
    }

    fn from_schema(schema: Schema<'static>) -> Self {
        match schema.shape() {
            Shape::Scalar(scalar) => Self::Scalar(scalar),
            Shape::List { item, .. } => Self::Array(item),
            Shape::Map { value, .. } => Self::Map(value),
            // This is the only recursive type. No component reads it, so it is treated as opaque JSON.
            // That bounds the depth of every traversal.
            Shape::Object(object) if object.def.name == "apiextensions.v1.JSONSchemaProps" => OPAQUE,
            Shape::Object(object) => Self::Object(object),
            Shape::Any(_) => OPAQUE,
        }
    }

    fn named(name: &str) -> Self {
        kubeschema::builtin()
            .schema_named(name)
            .map_or(OPAQUE, Self::from_schema)
    }

    /// Whether the expected value may be a JSON object.
    pub(super) fn has_members(self) -> bool {
        match self {
            Self::Map(_)
            | Self::Object(_)
            | Self::Revision
            | Self::Foreign
            | Self::List(_)
            | Self::Event(_) => true,
            Self::Opaque { levels } => levels > 0,
            Self::Scalar(_) | Self::Array(_) | Self::ApiVersion(_) | Self::Kind(_) | Self::Items(_) => false,
        }
    }

    pub(super) fn member(self, key: &str) -> Self {
        match (self, key) {
            (Self::Object(object), _) => match (object.def.kinds.as_slice(), key) {
                ([kind], "apiVersion") => Self::ApiVersion(kind),
                ([kind], "kind") => Self::Kind(kind),
                ([kind], "data") if kind.kind == "ControllerRevision" => Self::Revision,
                _ => object
                    .field(key)
                    .map_or(OPAQUE, |(_, schema)| Self::from_schema(schema)),
            },
            (Self::Map(value), _) => Self::from_schema(value),
            (Self::Opaque { levels }, _) => Self::Opaque {
                levels: levels.saturating_sub(1),
            },
            (Self::Revision, "spec") => Self::named("apps.v1.DaemonSetSpec"),
            (Self::Foreign, "metadata") => Self::named("meta.v1.ObjectMeta"),
            (Self::List(root), "items") => Self::Items(root),
            (Self::Event(root), "object") => Self::root(root),
            _ => OPAQUE,
        }
    }

    /// Returns the expected type of an array's items, or `None` if the value can't be an array.
    pub(super) fn item(self) -> Option<Self> {
        match self {
            Self::Array(item) => Some(Self::from_schema(item)),
            Self::Items(root) => Some(Self::root(root)),
            Self::Opaque { levels } => levels.checked_sub(1).map(|levels| Self::Opaque { levels }),
            _ => None,
        }
    }

    /// Returns the name of the time field without which this type fails to deserialize, if any.
    /// Other required fields have default values.
    pub(super) fn required_time(self) -> Option<&'static str> {
        let Self::Object(object) = self else {
            return None;
        };
        match &*object.def.name {
            "meta.v1.Condition" => Some("lastTransitionTime"),
            "events.v1.EventSeries" => Some("lastObservedTime"),
            _ => None,
        }
    }

    /// Whether `k8s-openapi` treats `null` in the field `key` as an absent field.
    pub(super) fn is_optional(self, key: &str) -> bool {
        !matches!(self, Self::Map(_))
            && self.required_time() != Some(key)
            && !matches!(self.member(key), Self::ApiVersion(_) | Self::Kind(_))
    }
}
