//! Validates the keywords of each node of a schema (`ValidateCustomResourceDefinitionOpenAPISchema`).

use std::collections::BTreeSet;

use apiserver_objects_core::custom::defaults::OWN_FIELDS;
use apiserver_objects_core::custom::{normal_schema, subschema};
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::apiextensions_v1::JSONSchemaProps as Schema;
use kubeview::{Field, View};

use super::schema::Depth;
use super::structural::needs_type;
use super::{check, nested, rules};

/// The keywords of JSON Schema that a CRD can't have.
pub(super) const UNSUPPORTED: [Field<Schema<'static>>; 6] = [
    Schema::ID,
    Schema::ADDITIONAL_ITEMS,
    Schema::PATTERN_PROPERTIES,
    Schema::DEFINITIONS,
    Schema::DEPENDENCIES,
    Schema::REF,
];

/// What the schemas around a node mean for it.
#[derive(Clone, Copy, Default)]
pub(super) struct Context<'a> {
    pub is_root: bool,
    /// Whether the node is in the `apiVersion`, `kind` or `metadata` of a resource.
    in_metadata: bool,
    /// Why the node can't have a default.
    no_defaults: Option<&'a str>,
    /// Whether the node is below `allOf`, `anyOf`, `oneOf` or `not`.
    is_nested: bool,
    /// The outermost list around the node whose items can't be matched with old ones.
    pub uncorrelated: Option<&'a FieldPath>,
    /// How often the node can occur in an object, if the schema limits that.
    pub times: Option<u64>,
}

pub(super) struct Walk {
    pub errors: ErrorList,
    /// `None` if the schema is too broken to compile its rules.
    pub rules: Option<rules::Compiled>,
    pub depth: Depth,
}

impl Walk {
    pub(super) fn root(&mut self, schema: Schema<'_>, path: &FieldPath) {
        self.node(
            schema,
            Context {
                is_root: true,
                times: Some(1),
                ..Context::default()
            },
            path,
        );
    }

    fn node(&mut self, schema: Schema<'_>, context: Context<'_>, path: &FieldPath) {
        let before = self.errors.len();
        self.standard(schema, context, path);
        self.children(schema, context, path);
        self.extensions(schema, path);
        self.errors.extend(rules::fields(schema, path));
        if let Some(rules) = &mut self.rules
            && !context.is_nested
            && (self.errors.len() == before || self.depth == Depth::AllErrors)
        {
            rules.add(schema, context, path);
        }
    }

    fn forbid(&mut self, path: &FieldPath, field: Field<Schema<'_>>, why: &str) {
        self.errors.push(FieldError::forbidden(&path.child(field), why));
    }

    fn standard(&mut self, schema: Schema<'_>, context: Context<'_>, path: &FieldPath) {
        let kinds = ["array", "boolean", "integer", "number", "object", "string"];
        if !schema.type_().is_empty() {
            self.errors
                .extend(check::supported(schema.type_(), &path.child("type"), &kinds));
        }
        if let Some(reason) = context.no_defaults.filter(|_| schema.has(Schema::DEFAULT)) {
            self.forbid(path, Schema::DEFAULT, &format!("must not be set {reason}"));
        }
        for field in UNSUPPORTED.into_iter().filter(|field| schema.has(*field)) {
            self.forbid(path, field, &format!("{field} is not supported"));
        }
        if schema.type_() == "null" {
            self.forbid(
                path,
                Schema::TYPE,
                "type cannot be set to null, use nullable as an alternative",
            );
        }
        if schema
            .items()
            .and_then(Value::as_array)
            .is_some_and(|items| !items.is_empty())
        {
            self.forbid(
                path,
                Schema::ITEMS,
                "items must be a schema object and not an array",
            );
        }
        if context.in_metadata && schema.x_kubernetes_embedded_resource() {
            self.forbid(
                path,
                Schema::X_KUBERNETES_EMBEDDED_RESOURCE,
                "must not be used inside of resource meta",
            );
        }
        if schema.unique_items() {
            let why = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
            self.forbid(path, Schema::UNIQUE_ITEMS, why);
        }
        let additional = schema.additional_properties();
        if !schema.properties().is_empty() && additional.is_some_and(|value| *value != true) {
            self.forbid(
                path,
                Schema::ADDITIONAL_PROPERTIES,
                "additionalProperties and properties are mutual exclusive",
            );
        }
        if let Some(value) = additional.filter(|value| !value.is_boolean() && !value.is_object()) {
            let path = path.child("additionalProperties");
            self.errors.push(FieldError::type_invalid(
                &path,
                value.clone(),
                "boolean or JSON schema expected",
            ));
        }
        for field in [Schema::ITEMS, Schema::ADDITIONAL_PROPERTIES] {
            if let Some(error) = subschema(schema, field).and_then(|part| normal_schema(part.raw()?).err()) {
                self.errors.push(FieldError::invalid_without_value(
                    &path.child(field),
                    error.to_string(),
                ));
            }
        }
    }

    fn children(&mut self, schema: Schema<'_>, context: Context<'_>, path: &FieldPath) {
        let most = match schema.type_() {
            "array" => schema.max_items(),
            "object" if schema.has(Schema::ADDITIONAL_PROPERTIES) => schema.max_properties(),
            _ => Some(1),
        };
        let below = Context {
            is_root: false,
            times: context
                .times
                .zip(most)
                .map(|(times, most)| times.saturating_mul(most.max(0).unsigned_abs())),
            ..context
        };
        if let Some(values) = subschema(schema, Schema::ADDITIONAL_PROPERTIES) {
            let mut below = below;
            if context.in_metadata {
                below.no_defaults = Some("inside additionalProperties applying to object metadata");
            }
            self.node(values, below, &path.child("additionalProperties"));
        }
        for (name, property) in schema.properties().iter() {
            let is_own =
                OWN_FIELDS.contains(&name) && (context.is_root || schema.x_kubernetes_embedded_resource());
            let reason = (is_own && context.is_root).then(|| format!("in top-level {name}"));
            let below = Context {
                in_metadata: below.in_metadata || is_own,
                no_defaults: reason.as_deref().or(below.no_defaults),
                ..below
            };
            self.node(property, below, &path.child("properties").key(name));
        }
        for (part, path) in nested::alternatives(schema, false, path) {
            self.node(
                part,
                Context {
                    is_nested: true,
                    ..below
                },
                &path,
            );
        }
        if let Some(items) = subschema(schema, Schema::ITEMS) {
            let has_keys = schema.x_kubernetes_list_type() == Some("map");
            let uncorrelated = below.uncorrelated.or((!has_keys).then_some(path));
            self.node(
                items,
                Context {
                    uncorrelated,
                    ..below
                },
                &path.child("items"),
            );
        }
    }

    fn extensions(&mut self, schema: Schema<'_>, path: &FieldPath) {
        let errors = &mut self.errors;
        if schema.x_kubernetes_preserve_unknown_fields() == Some(false) {
            let path = path.child(Schema::X_KUBERNETES_PRESERVE_UNKNOWN_FIELDS);
            errors.push(FieldError::invalid(&path, false, "must be true or undefined"));
        }
        let topologies: [(_, _, &[&str]); 2] = [
            (Schema::X_KUBERNETES_MAP_TYPE, "object", &["atomic", "granular"]),
            (Schema::X_KUBERNETES_LIST_TYPE, "array", &["atomic", "set", "map"]),
        ];
        for (field, kind, values) in topologies.into_iter().filter(|(field, ..)| schema.has(*field)) {
            errors.extend(needs_type(schema, kind, &format!("{field} is specified"), path));
            errors.extend(check::optional_one_of(schema, field, path, values));
        }
        let list_type = schema.x_kubernetes_list_type();
        if list_type != Some("map") && !schema.x_kubernetes_list_map_keys().is_empty() {
            let path = path.child(Schema::X_KUBERNETES_LIST_TYPE);
            let why = "must be map if x-kubernetes-list-map-keys is non-empty";
            errors.push(match list_type {
                Some(other) => FieldError::invalid(&path, other, why),
                None => FieldError::required(&path, why),
            });
        }
        let items = subschema(schema, Schema::ITEMS).unwrap_or_default();
        match list_type {
            Some("set") if schema.type_() == "array" => errors.extend(set_items(items, path)),
            Some("map") => map_list(schema, items, path, errors),
            _ => {}
        }
        if let Some(list_type @ ("set" | "map")) = list_type.filter(|_| items.nullable()) {
            let why = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
            errors.push(FieldError::forbidden(&path.child("items.nullable"), why));
        }
    }
}

/// Checks that the items of the set at `path` are atomic.
fn set_items(items: Schema<'_>, path: &FieldPath) -> Option<FieldError> {
    let field = match items.type_() {
        "array"
            if items
                .x_kubernetes_list_type()
                .is_some_and(|kind| kind != "atomic") =>
        {
            Schema::X_KUBERNETES_LIST_TYPE
        }
        "object" if items.x_kubernetes_map_type() != Some("atomic") => Schema::X_KUBERNETES_MAP_TYPE,
        _ => return None,
    };
    let why = "must be atomic as item of a list with x-kubernetes-list-type=set";
    Some(FieldError::invalid(
        &path.child("items").child(field),
        items.get(field).cloned(),
        why,
    ))
}

/// Checks the keys of a list of type `map`.
fn map_list(schema: Schema<'_>, items: Schema<'_>, path: &FieldPath, errors: &mut ErrorList) {
    const IF_MAP: &str = "if x-kubernetes-list-type is map";
    const IF_IN_MAP: &str = "if parent array's x-kubernetes-list-type is map";
    const IS_KEY: &str = "this property is in x-kubernetes-list-map-keys, so it";
    let keys = schema.x_kubernetes_list_map_keys();
    let keys_path = path.child(Schema::X_KUBERNETES_LIST_MAP_KEYS);
    let path = path.child("items");
    if keys.is_empty() {
        errors.push(FieldError::required(
            &keys_path,
            format!("must not be empty {IF_MAP}"),
        ));
    }
    match schema.items() {
        None => errors.push(FieldError::required(
            &path,
            format!("must have a schema {IF_MAP}"),
        )),
        Some(_) if items.type_() == "object" => {}
        Some(Value::Object(_)) => errors.push(FieldError::invalid(
            &path.child("type"),
            items.type_(),
            format!("must be object {IF_IN_MAP}"),
        )),
        Some(other) => errors.push(FieldError::invalid(
            &path,
            other.clone(),
            format!("must only have a single schema {IF_MAP}"),
        )),
    }
    let unique: BTreeSet<_> = keys.into_iter().collect();
    if items.type_() == "object" {
        let mut fail = |why| errors.push(FieldError::invalid(&keys_path, keys.as_slice(), why));
        if unique.iter().any(|key| !items.properties().contains_key(key)) {
            fail("entries must all be names of item properties");
        }
        if unique.len() < keys.len() {
            fail("must not contain duplicate entries");
        }
    }
    let required: BTreeSet<_> = items.required().into_iter().collect();
    for (name, key) in items
        .properties()
        .iter()
        .filter(|(name, _)| unique.contains(name))
    {
        let path = path.child("properties").key(name);
        if items.type_() == "object" && matches!(key.type_(), "array" | "object") {
            errors.push(FieldError::invalid(
                &path.child("type"),
                key.type_(),
                format!("must be a scalar type {IF_IN_MAP}"),
            ));
        }
        if !required.contains(name) && !key.has(Schema::DEFAULT) {
            errors.push(FieldError::required(
                &path.child("default"),
                format!("{IS_KEY} must have a default or be a required property"),
            ));
        }
        if key.nullable() {
            errors.push(FieldError::forbidden(
                &path.child("nullable"),
                format!("{IS_KEY} cannot be nullable"),
            ));
        }
    }
}
