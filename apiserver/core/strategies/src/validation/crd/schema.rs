//! Validates the schema of a CRD in stages: its structure, its defaults, its keywords and its CEL rules.

use std::collections::BTreeSet;

use apiserver_objects_core::custom::{defaults, is_known_format, subschema};
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::apiextensions_v1::{
    CustomResourceDefinition as Crd, CustomResourceDefinitionVersion as Version, JSONSchemaProps as Schema,
};
use kubeview::{Field, View};

use super::{keywords, nested, rules, structural};

#[derive(Clone, Copy, Default)]
pub(super) struct Options<'a> {
    pub depth: Depth,
    /// The stored versions. Their schemas aren't validated again.
    pub known: &'a [Value],
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Depth {
    /// As in upstream, a stage with errors ends those that build on it.
    #[default]
    FirstErrors,
    AllErrors,
}

/// The keywords that the root may have if there is a status subresource, which validates only a
/// part of the object.
const WITH_STATUS: [&str; 22] = [
    "description",
    "type",
    "format",
    "title",
    "maximum",
    "exclusiveMaximum",
    "minimum",
    "exclusiveMinimum",
    "maxLength",
    "minLength",
    "pattern",
    "maxItems",
    "minItems",
    "uniqueItems",
    "multipleOf",
    "required",
    "items",
    "properties",
    "externalDocs",
    "example",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-validations",
];

pub(super) fn validate(
    root: Schema<'_>,
    has_status: bool,
    options: Options<'_>,
    path: &FieldPath,
) -> ErrorList {
    let mut errors: Vec<_> = has_status
        .then(|| with_status(root, path))
        .flatten()
        .into_iter()
        .collect();
    let mut known = options
        .known
        .iter()
        .map(|version| Version::new(version).schema().open_apiv3_schema());
    if known.any(|known| known.raw() == root.raw()) {
        return errors;
    }
    if root.nullable() {
        errors.push(FieldError::forbidden(
            &path.child("nullable"),
            "nullable cannot be true at the root",
        ));
    }
    let mut unsupported = None;
    visit(root, &mut |schema| {
        unsupported = unsupported.or_else(|| unsupported_keyword(schema))
    });
    let thorough = options.depth == Depth::AllErrors;
    let mut is_sound = unsupported.is_none();
    for stage in [structural::validate, defaults::check] {
        if is_sound || thorough {
            let found = stage(root, path);
            is_sound &= found.is_empty();
            errors.extend(found);
        }
    }
    let mut walk = keywords::Walk {
        errors: ErrorList::new(),
        rules: (is_sound || thorough).then(rules::Compiled::default),
        depth: options.depth,
    };
    walk.root(root, path);
    errors.extend(walk.errors);
    errors.extend(walk.rules.into_iter().flat_map(|rules| rules.finish(path)));
    if let Some(keyword) = unsupported.filter(|_| errors.is_empty() || thorough) {
        let why = format!(
            "OpenAPIV3Schema '{}' is not supported",
            keyword.as_ref().trim_start_matches('$')
        );
        errors.push(FieldError::invalid(path, "", why));
    }
    errors
}

fn with_status(root: Schema<'_>, path: &FieldPath) -> Option<FieldError> {
    if !matches!(root.type_(), "" | "object") {
        let why = "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        return Some(FieldError::invalid(&path.child("type"), root.type_(), why));
    }
    let keyword = root
        .raw()?
        .as_object()?
        .keys()
        .find(|keyword| !WITH_STATUS.contains(&keyword.as_str()))?;
    let why = format!(
        "only [{}] fields are allowed at the root of the schema if the status subresource is enabled",
        WITH_STATUS.join(" ")
    );
    Some(FieldError::invalid(path, keyword.as_str(), why))
}

/// Returns a keyword with which upstream can't convert the schema to a structural one.
fn unsupported_keyword(schema: Schema<'_>) -> Option<Field<Schema<'_>>> {
    if !schema.items().and_then(Value::as_array).is_none_or(Vec::is_empty) {
        return Some(Schema::ITEMS);
    }
    if schema.x_kubernetes_preserve_unknown_fields() == Some(false) {
        return Some(Schema::X_KUBERNETES_PRESERVE_UNKNOWN_FIELDS);
    }
    let mut keywords = keywords::UNSUPPORTED.into_iter().chain([Schema::SCHEMA]);
    keywords.find(|keyword| {
        schema.get(*keyword).is_some_and(|value| match value {
            Value::Object(parts) => !parts.is_empty() || *keyword == Schema::ADDITIONAL_ITEMS,
            other => other != "",
        })
    })
}

/// Calls `each` with a schema and all schemas in it.
fn visit<'a>(schema: Schema<'a>, each: &mut impl FnMut(Schema<'a>)) {
    each(schema);
    let single = [Schema::ITEMS, Schema::ADDITIONAL_PROPERTIES].map(|field| subschema(schema, field));
    let properties = schema.properties().iter().map(|(_, property)| property);
    let alternatives = nested::alternatives(schema, false, &FieldPath::default());
    for part in single
        .into_iter()
        .flatten()
        .chain(properties)
        .chain(alternatives.into_iter().map(|(part, _)| part))
    {
        visit(part, each);
    }
}

/// Returns the formats in a CRD that have no effect.
pub(in super::super) fn unknown_formats(crd: &Value) -> BTreeSet<&str> {
    let mut found = BTreeSet::new();
    for version in Crd::new(crd).spec().versions() {
        visit(version.schema().open_apiv3_schema(), &mut |schema| {
            if !schema.format().is_empty() && !is_known_format(schema.type_(), schema.format()) {
                found.insert(schema.format());
            }
        });
    }
    found
}
