//! The compiled form of a CRD's structural schema, used for defaulting and validation.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use jsontree::Value;
use kubecel::{Pattern as Regex, PatternError};
use kubeschema::{Schema, Shape};
use kubeview::apiextensions_v1::JSONSchemaProps as Props;
use kubeview::{Field, List, View};

use super::metadata_defaults;
use super::rules::Rules;
use crate::field_error::FieldPath;
use crate::field_validation::{TypeError, normalize};

/// The schema of one value.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// The allowed JSON types. Empty allows any type.
    pub types: &'static [&'static str],
    pub format: String,
    pub nullable: bool,
    /// An embedded object with its own `apiVersion`, `kind` and `metadata`.
    pub embedded: bool,
    pub default: Option<Value>,
    /// The schemas of the declared properties, sorted by name.
    pub properties: Vec<(String, Node)>,
    /// The schema of fields that aren't in `properties` (`additionalProperties`).
    pub additional: Option<Box<Node>>,
    /// The value of `additionalProperties`, if it is a boolean.
    pub allows_other_fields: Option<bool>,
    pub preserves_unknown: bool,
    pub items: Option<Box<Node>>,
    pub list: ListType,
    pub checks: Option<Box<Checks>>,
    pub rules: Option<Box<Rules>>,
    pub below: SubtreeFlags,
}

/// Records which features occur in a node or its descendants, so that traversals can skip subtrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SubtreeFlags {
    pub defaults: bool,
    /// Whether there is a list of type `set` or `map`.
    pub keyed_lists: bool,
    pub embedded: bool,
    pub rules: bool,
    /// Whether a rule refers to `oldSelf`.
    pub transitions: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum ListType {
    #[default]
    Atomic,
    Set,
    /// A list whose items are identified by these key fields.
    Map(Vec<String>),
}

/// The OpenAPI validation keywords of a schema node.
#[derive(Debug, Default)]
pub(super) struct Checks {
    pub one_of_values: Vec<Value>,
    pub maximum: Option<f64>,
    pub exclusive_maximum: bool,
    pub minimum: Option<f64>,
    pub exclusive_minimum: bool,
    pub multiple_of: Option<f64>,
    pub max_length: Option<usize>,
    pub min_length: Option<usize>,
    pub pattern: Option<Arc<Pattern>>,
    pub max_items: Option<usize>,
    pub min_items: Option<usize>,
    pub unique_items: bool,
    pub max_properties: Option<usize>,
    pub min_properties: Option<usize>,
    pub required: Vec<String>,
    pub all_of: Vec<Node>,
    pub any_of: Vec<Node>,
    pub one_of: Vec<Node>,
    pub not: Option<Box<Node>>,
}

/// A regular expression that is compiled on first use, and shared by all its occurrences in a schema.
#[derive(Debug)]
pub(super) struct Pattern {
    pub text: String,
    regex: OnceLock<Result<Regex, PatternError>>,
}

impl Pattern {
    pub(super) fn regex(&self) -> &Result<Regex, PatternError> {
        self.regex.get_or_init(|| Regex::stored(&self.text))
    }
}

impl Node {
    /// Compiles an `openAPIV3Schema`.
    pub(super) fn compile(schema: &Value) -> Self {
        Compiler::default().node_of(Props::new(schema), true)
    }

    /// Compiles a part of a schema. If it `is_resource`, it is validated like an embedded resource.
    pub(super) fn compile_part(schema: Props<'_>, is_resource: bool) -> Self {
        let mut node = Compiler::default().node_of(schema, is_resource);
        node.embedded = is_resource;
        node.below.embedded |= is_resource;
        node
    }

    pub(super) fn property(&self, name: &str) -> Option<&Node> {
        let at = self
            .properties
            .binary_search_by(|(known, _)| known.as_str().cmp(name))
            .ok()?;
        Some(&self.properties[at].1)
    }

    /// Returns the fields or items of `value` that have a schema, each with that schema and its path.
    pub(super) fn children<'a>(
        &'a self,
        value: &'a Value,
        path: &'a FieldPath,
    ) -> impl Iterator<Item = (&'a Node, &'a Value, FieldPath)> {
        let fields = value.as_object().into_iter().flatten();
        let fields = fields.filter_map(|(key, value)| match self.property(key) {
            Some(property) => Some((property, value, path.child(key))),
            None => Some((self.additional.as_deref()?, value, path.key(key))),
        });
        let items = value.as_array().into_iter().flatten().enumerate();
        fields.chain(items.filter_map(|(i, item)| Some((self.items.as_deref()?, item, path.index(i)))))
    }

    /// The schema of a field of an object.
    pub(super) fn field(&self, name: &str) -> Option<&Node> {
        self.property(name).or(self.additional.as_deref())
    }
}

#[derive(Default)]
struct Compiler {
    patterns: BTreeMap<String, Arc<Pattern>>,
}

impl Compiler {
    fn node(&mut self, schema: Props<'_>) -> Node {
        self.node_of(schema, false)
    }

    /// Rules at the root can also access `apiVersion`, `kind` and the object's name.
    fn node_of(&mut self, schema: Props<'_>, is_root: bool) -> Node {
        let properties = schema.properties().iter();
        let properties = properties.map(|(name, property)| (name.to_owned(), self.node(property)));
        let properties = properties.collect();
        let mut below_schema = |field| Some(Box::new(self.node(subschema(schema, field)?)));
        let additional = below_schema(Props::ADDITIONAL_PROPERTIES);
        let items = below_schema(Props::ITEMS);
        let list = match schema.x_kubernetes_list_type() {
            Some("set") => ListType::Set,
            Some("map") => ListType::Map(texts(schema.x_kubernetes_list_map_keys())),
            _ => ListType::Atomic,
        };
        let mut node = Node {
            types: if schema.x_kubernetes_int_or_string() {
                &["integer", "string"]
            } else {
                types(schema.type_())
            },
            format: schema.format().to_owned(),
            nullable: schema.nullable(),
            embedded: schema.x_kubernetes_embedded_resource(),
            default: schema.get(Props::DEFAULT).cloned(),
            properties,
            additional,
            allows_other_fields: schema.additional_properties().and_then(Value::as_bool),
            preserves_unknown: schema.x_kubernetes_preserve_unknown_fields() == Some(true),
            items,
            list,
            checks: self.checks(schema),
            rules: Rules::compile(schema, is_root).map(Box::new),
            below: SubtreeFlags::default(),
        };
        let children = node
            .properties
            .iter()
            .map(|(_, child)| child)
            .chain(node.additional.as_deref())
            .chain(node.items.as_deref());
        let mut below = SubtreeFlags {
            defaults: node.default.is_some(),
            keyed_lists: node.list != ListType::Atomic,
            embedded: node.embedded,
            rules: node.rules.is_some(),
            transitions: node.rules.as_deref().is_some_and(Rules::has_transition),
        };
        for child in children {
            below.defaults |= child.below.defaults;
            below.keyed_lists |= child.below.keyed_lists;
            below.embedded |= child.below.embedded;
            below.rules |= child.below.rules;
            below.transitions |= child.below.transitions;
        }
        node.below = below;
        metadata_defaults::prune(&mut node);
        node
    }

    fn checks(&mut self, schema: Props<'_>) -> Option<Box<Checks>> {
        const KEYWORDS: [Field<Props>; 19] = [
            Props::ENUM,
            Props::MAXIMUM,
            Props::EXCLUSIVE_MAXIMUM,
            Props::MINIMUM,
            Props::EXCLUSIVE_MINIMUM,
            Props::MULTIPLE_OF,
            Props::MAX_LENGTH,
            Props::MIN_LENGTH,
            Props::PATTERN,
            Props::MAX_ITEMS,
            Props::MIN_ITEMS,
            Props::UNIQUE_ITEMS,
            Props::MAX_PROPERTIES,
            Props::MIN_PROPERTIES,
            Props::REQUIRED,
            Props::ALL_OF,
            Props::ANY_OF,
            Props::ONE_OF,
            Props::NOT,
        ];
        if !KEYWORDS.into_iter().any(|keyword| schema.has(keyword)) {
            return None;
        }
        // A stored CRD may have unchecked types below `items`.
        // Treat a non-numeric limit as absent, not as zero.
        let number = |field| schema.get(field)?.as_f64();
        let size = |field| usize::try_from(schema.get(field)?.as_u64()?).ok();
        let pattern = schema.pattern();
        let pattern = (!pattern.is_empty()).then(|| {
            let known = self.patterns.entry(pattern.to_owned()).or_insert_with(|| {
                Arc::new(Pattern {
                    text: pattern.to_owned(),
                    regex: OnceLock::new(),
                })
            });
            Arc::clone(known)
        });
        Some(Box::new(Checks {
            one_of_values: schema.enum_().as_slice().to_vec(),
            maximum: number(Props::MAXIMUM),
            exclusive_maximum: schema.exclusive_maximum(),
            minimum: number(Props::MINIMUM),
            exclusive_minimum: schema.exclusive_minimum(),
            multiple_of: number(Props::MULTIPLE_OF),
            max_length: size(Props::MAX_LENGTH),
            min_length: size(Props::MIN_LENGTH),
            pattern,
            max_items: size(Props::MAX_ITEMS),
            min_items: size(Props::MIN_ITEMS),
            unique_items: schema.unique_items(),
            max_properties: size(Props::MAX_PROPERTIES),
            min_properties: size(Props::MIN_PROPERTIES),
            required: texts(schema.required()),
            all_of: schema.all_of().iter().map(|part| self.node(part)).collect(),
            any_of: schema.any_of().iter().map(|part| self.node(part)).collect(),
            one_of: schema.one_of().iter().map(|part| self.node(part)).collect(),
            not: schema.not().present().map(|part| Box::new(self.node(part))),
        }))
    }
}

/// Returns the schema in `items` or `additionalProperties`, which may also hold a list or a boolean.
pub fn subschema<'a>(schema: Props<'a>, field: Field<Props<'a>>) -> Option<Props<'a>> {
    schema
        .get(field)
        .filter(|value| value.is_object())
        .map(Props::new)
}

/// Returns a schema in the normal form of [`crate::field_validation`], or its first value of a wrong type.
pub fn normal_schema(schema: &Value) -> Result<Value, TypeError> {
    let mut normal = schema.clone();
    let crd = kubeschema::builtin().schema_for("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let versions = crd.and_then(|crd| crd.field("spec")?.field("versions"));
    if let Some(Shape::List { item, .. }) = versions.map(Schema::shape)
        && let Some(props) = item
            .field("schema")
            .and_then(|schema| schema.field("openAPIV3Schema"))
    {
        normalize(&mut normal, props)?;
    }
    Ok(normal)
}

fn types(text: &str) -> &'static [&'static str] {
    match text {
        "object" => &["object"],
        "array" => &["array"],
        "string" => &["string"],
        "integer" => &["integer"],
        "number" => &["number"],
        "boolean" => &["boolean"],
        _ => &[],
    }
}

fn texts(list: List<'_, &str>) -> Vec<String> {
    list.as_slice()
        .iter()
        .filter_map(|value| value.as_str().map(str::to_owned))
        .collect()
}
