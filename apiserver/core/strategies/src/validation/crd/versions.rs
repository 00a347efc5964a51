//! Validates the versions of a CRD.

use std::collections::BTreeSet;

use apiserver_objects_core::custom::field_path;
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::apiextensions_v1::{
    CustomResourceColumnDefinition as Column, CustomResourceDefinition as Crd,
    CustomResourceDefinitionSpec as Spec, CustomResourceDefinitionVersion as Version,
    CustomResourceSubresourceScale as Scale,
};
use kubeview::{Field, View};

use super::schema::{self, Options};
use super::{check, dns1035_label};

const MAX_SELECTABLE_FIELDS: usize = 8;
const MAX_WARNING_BYTES: usize = 256;

/// Validates `spec.versions`. `path` is that of the spec.
pub(super) fn validate(spec: Spec<'_>, options: Options<'_>, path: &FieldPath) -> ErrorList {
    let versions = spec.versions();
    let list_path = path.child("versions");
    // Upstream moves a field that all versions have alike to the spec, and reports its errors once.
    let [same_schema, same_subresources, same_columns, same_fields] = [
        Version::SCHEMA,
        Version::SUBRESOURCES,
        Version::ADDITIONAL_PRINTER_COLUMNS,
        Version::SELECTABLE_FIELDS,
    ]
    .map(|field: Field<Version<'_>>| {
        versions
            .as_slice()
            .windows(2)
            .all(|pair| Version::new(&pair[0]).get(field) == Version::new(&pair[1]).get(field))
    });
    let has_status = |version: Version<'_>| version.subresources().status().is_set();
    let mut errors = ErrorList::new();
    for (i, (version, own)) in check::items(versions, &list_path).enumerate() {
        let holder = |shared| {
            if shared {
                (i == 0).then_some(path)
            } else {
                Some(&own)
            }
        };
        errors.extend(dns1035_label(version.name(), &own.child("name")));
        errors.extend(deprecation(version, &own.child("deprecationWarning")));
        let root = version.schema().open_apiv3_schema();
        if !root.is_set() {
            errors.push(FieldError::required(&own.child("schema.openAPIV3Schema"), ""));
        } else if let Some(path) = holder(same_schema) {
            let (field, status) = if same_schema {
                ("validation", versions.iter().any(has_status))
            } else {
                ("schema", has_status(version))
            };
            errors.extend(schema::validate(
                root,
                status,
                options,
                &path.child(field).child("openAPIV3Schema"),
            ));
        }
        if let Some((paths, path)) = version
            .subresources()
            .scale()
            .present()
            .zip(holder(same_subresources))
        {
            errors.extend(scale(paths, &path.child("subresources.scale")));
        }
        if let Some(path) = holder(same_columns) {
            errors.extend(check::each(
                version.additional_printer_columns(),
                &path.child("additionalPrinterColumns"),
                column,
            ));
        }
        if let Some(path) = holder(same_fields && same_schema) {
            errors.extend(selectable_fields(version, &path.child("selectableFields")));
        }
    }
    let mut fail = |why: &str| errors.push(FieldError::invalid(&list_path, names(spec), why));
    if versions.iter().map(Version::name).collect::<BTreeSet<_>>().len() != versions.len() {
        fail("must contain unique version names");
    }
    if versions.iter().filter(|version| version.storage()).count() != 1 {
        fail("must have exactly one version marked as storage version");
    }
    if let Some(first) = versions.first().filter(|first| !first.name().is_empty()) {
        errors.extend(dns1035_label(first.name(), &path.child("version")));
    }
    errors
}

/// Stands for the versions in an error, which would otherwise repeat all their schemas.
fn names(spec: Spec<'_>) -> Value {
    spec.versions().iter().map(Version::name).collect()
}

/// Checks that `status.storedVersions` has the storage version, and only versions that exist.
pub(super) fn stored(crd: Crd<'_>) -> ErrorList {
    let versions = crd.spec().versions();
    let stored = crd.status().stored_versions();
    let path = FieldPath::new("status.storedVersions");
    if stored.is_empty() {
        return vec![FieldError::invalid(
            &path,
            Value::Null,
            "must have at least one stored version",
        )];
    }
    let unlisted = versions
        .iter()
        .find(|version| version.storage() && !stored.contains(version.name()));
    let mut errors: Vec<_> = unlisted
        .map(|version| {
            let why = format!("must have the storage version {}", version.name());
            FieldError::invalid(&path, stored.as_slice(), why)
        })
        .into_iter()
        .collect();
    let known: BTreeSet<_> = versions.iter().map(Version::name).collect();
    for (name, path) in check::items(stored, &path).filter(|(name, _)| !known.contains(name)) {
        let why = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until \
             a storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
        );
        errors.push(FieldError::invalid(&path, name, why));
    }
    errors
}

fn deprecation(version: Version<'_>, path: &FieldPath) -> Option<FieldError> {
    let text = version.deprecation_warning()?;
    let why = if !version.deprecated() {
        "can only be set for deprecated versions".to_owned()
    } else if text.len() > MAX_WARNING_BYTES {
        format!("must be <= {MAX_WARNING_BYTES} characters long")
    } else if text.is_empty() {
        "must not be an empty string".to_owned()
    } else {
        let at = text.find(|c: char| c.is_control() || (c.is_whitespace() && c != ' '))?;
        format!("must only contain printable UTF-8 characters; non-printable character found at index {at}")
    };
    Some(FieldError::invalid(path, text, why))
}

fn json_path(text: &str, path: &FieldPath) -> Option<FieldError> {
    match text {
        "" => Some(FieldError::required(path, "")),
        _ if text.starts_with('.') => None,
        _ => Some(FieldError::invalid(
            path,
            text,
            "must be a simple json path starting with .",
        )),
    }
}

fn scale(scale: Scale<'_>, path: &FieldPath) -> ErrorList {
    let fields: [(_, &[&str], _); 3] = [
        (Scale::SPEC_REPLICAS_PATH, &[".spec."], ".spec"),
        (Scale::STATUS_REPLICAS_PATH, &[".status."], ".status"),
        (
            Scale::LABEL_SELECTOR_PATH,
            &[".spec.", ".status."],
            "either .spec or .status",
        ),
    ];
    let errors = fields.into_iter().filter_map(|(field, prefixes, parents)| {
        let text: &str = scale.get_as(field);
        let path = path.child(field);
        if prefixes.iter().any(|prefix| text.starts_with(prefix))
            || (text.is_empty() && field == Scale::LABEL_SELECTOR_PATH)
        {
            return None;
        }
        json_path(text, &path).or_else(|| {
            Some(FieldError::invalid(
                &path,
                text,
                format!("should be a json path under {parents}"),
            ))
        })
    });
    errors.collect()
}

fn column(column: Column<'_>, path: &FieldPath) -> ErrorList {
    const TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
    const FORMATS: [&str; 8] = [
        "byte",
        "date",
        "date-time",
        "double",
        "float",
        "int32",
        "int64",
        "password",
    ];
    let mut errors: Vec<_> = check::required(column, Column::NAME, path).into_iter().collect();
    for (field, allowed) in [(Column::TYPE, &TYPES[..]), (Column::FORMAT, &FORMATS[..])] {
        let why = || format!("must be one of {}", allowed.join(","));
        match column.get_as(field) {
            "" if field == Column::TYPE => errors.push(FieldError::required(&path.child(field), why())),
            text if text.is_empty() || allowed.contains(&text) => {}
            text => errors.push(FieldError::invalid(&path.child(field), text, why())),
        }
    }
    errors.extend(json_path(column.json_path(), &path.child("JSONPath")));
    errors
}

fn selectable_fields(version: Version<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    let root = version.schema().open_apiv3_schema();
    if !root.is_set() && !version.selectable_fields().is_empty() {
        return vec![FieldError::invalid(
            path,
            "",
            "may only be set when validations.schema is included",
        )];
    }
    for (field, path) in check::items(version.selectable_fields(), path) {
        let text = field.json_path();
        let path = path.child("jsonPath");
        let invalid = |why: &str| FieldError::invalid(&path, text, why);
        match field_path::resolve(text, root, false) {
            _ if text.is_empty() => errors.push(FieldError::required(&path, "")),
            Err(error) => errors.push(invalid(&format!("is an invalid path: {error}"))),
            Ok((_, schema)) => {
                if text.split('.').nth(1) == Some("metadata") {
                    errors.push(invalid("must not point to fields in metadata"));
                }
                if !matches!(schema.type_(), "string" | "boolean" | "integer") {
                    errors.push(invalid(
                        "must point to a field of type string, boolean or integer. Enum string fields and strings with \
                         formats are allowed.",
                    ));
                }
                errors.extend(check::unique(&mut seen, text, &path));
            }
        }
    }
    errors.extend(check::at_most(seen.len(), MAX_SELECTABLE_FIELDS, path));
    errors
}
