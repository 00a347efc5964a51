//! The compiled form of a CRD's structural schema, used for defaulting and validation.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use regex::Regex;
use serde_json::Value;

use super::rules::Rules;
use crate::tree;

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
    regex: OnceLock<Option<Regex>>,
}

impl Pattern {
    /// Returns the compiled expression, or `None` if the pattern is invalid.
    pub(super) fn regex(&self) -> Option<&Regex> {
        self.regex.get_or_init(|| Regex::new(&self.text).ok()).as_ref()
    }
}

impl Node {
    /// Compiles an `openAPIV3Schema`.
    pub(super) fn compile(schema: &Value) -> Self {
        let mut node = Compiler::default().node(schema);
        // Rules at the root can also access `apiVersion`, `kind` and the object's name.
        node.rules = Rules::compile(schema, true).map(Box::new);
        node
    }

    pub(super) fn property(&self, name: &str) -> Option<&Node> {
        let at = self
            .properties
            .binary_search_by(|(known, _)| known.as_str().cmp(name))
            .ok()?;
        Some(&self.properties[at].1)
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
    fn node(&mut self, schema: &Value) -> Node {
        let flag = |name: &str| tree::flag(schema, &[name]);
        let properties: Vec<(String, Node)> = tree::map(schema, &["properties"])
            .into_iter()
            .flatten()
            .map(|(name, property)| (name.clone(), self.node(property)))
            .collect();
        let mut properties = properties;
        properties.sort_by(|(a, _), (b, _)| a.cmp(b));
        let mut below_schema = |field: &str| {
            tree::at(schema, &[field])
                .filter(|value| value.is_object())
                .map(|value| Box::new(self.node(value)))
        };
        let (additional, items) = (below_schema("additionalProperties"), below_schema("items"));
        let list = match tree::text(schema, &["x-kubernetes-list-type"]) {
            "set" => ListType::Set,
            "map" => ListType::Map(texts(schema, "x-kubernetes-list-map-keys")),
            _ => ListType::Atomic,
        };
        let mut node = Node {
            types: if flag("x-kubernetes-int-or-string") {
                &["integer", "string"]
            } else {
                types(tree::text(schema, &["type"]))
            },
            format: tree::text(schema, &["format"]).to_owned(),
            nullable: flag("nullable"),
            embedded: flag("x-kubernetes-embedded-resource"),
            default: schema.get("default").filter(|value| !value.is_null()).cloned(),
            properties,
            additional,
            items,
            list,
            checks: self.checks(schema),
            rules: Rules::compile(schema, false).map(Box::new),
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
        };
        for child in children {
            below.defaults |= child.below.defaults;
            below.keyed_lists |= child.below.keyed_lists;
            below.embedded |= child.below.embedded;
            below.rules |= child.below.rules;
        }
        node.below = below;
        node
    }

    fn checks(&mut self, schema: &Value) -> Option<Box<Checks>> {
        const KEYWORDS: [&str; 19] = [
            "enum",
            "maximum",
            "exclusiveMaximum",
            "minimum",
            "exclusiveMinimum",
            "multipleOf",
            "maxLength",
            "minLength",
            "pattern",
            "maxItems",
            "minItems",
            "uniqueItems",
            "maxProperties",
            "minProperties",
            "required",
            "allOf",
            "anyOf",
            "oneOf",
            "not",
        ];
        if !KEYWORDS.iter().any(|keyword| schema.get(*keyword).is_some()) {
            return None;
        }
        let number = |name: &str| schema.get(name).and_then(Value::as_f64);
        let size = |name: &str| {
            let number = schema.get(name).and_then(Value::as_u64)?;
            usize::try_from(number).ok()
        };
        let pattern = tree::text(schema, &["pattern"]);
        let pattern = (!pattern.is_empty()).then(|| {
            let known = self.patterns.entry(pattern.to_owned()).or_insert_with(|| {
                Arc::new(Pattern {
                    text: pattern.to_owned(),
                    regex: OnceLock::new(),
                })
            });
            Arc::clone(known)
        });
        let mut alternatives = |name: &str| -> Vec<Node> {
            tree::list(schema, &[name])
                .iter()
                .map(|alternative| self.node(alternative))
                .collect()
        };
        let (all_of, any_of, one_of) = (
            alternatives("allOf"),
            alternatives("anyOf"),
            alternatives("oneOf"),
        );
        Some(Box::new(Checks {
            one_of_values: tree::list(schema, &["enum"]).to_vec(),
            maximum: number("maximum"),
            exclusive_maximum: tree::flag(schema, &["exclusiveMaximum"]),
            minimum: number("minimum"),
            exclusive_minimum: tree::flag(schema, &["exclusiveMinimum"]),
            multiple_of: number("multipleOf"),
            max_length: size("maxLength"),
            min_length: size("minLength"),
            pattern,
            max_items: size("maxItems"),
            min_items: size("minItems"),
            unique_items: tree::flag(schema, &["uniqueItems"]),
            max_properties: size("maxProperties"),
            min_properties: size("minProperties"),
            required: texts(schema, "required"),
            all_of,
            any_of,
            one_of,
            not: tree::at(schema, &["not"]).map(|value| Box::new(self.node(value))),
        }))
    }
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

fn texts(schema: &Value, field: &str) -> Vec<String> {
    tree::list(schema, &[field])
        .iter()
        .filter_map(|value| value.as_str().map(str::to_owned))
        .collect()
}
