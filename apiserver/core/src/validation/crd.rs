//! Validates CRDs and APIServices
//! (`apiextensions-apiserver/pkg/apis/apiextensions/validation`, `kube-aggregator/pkg/apis/apiregistration/validation`).

mod nested;
mod schema;

use std::collections::BTreeSet;

use kubeview::apiextensions_v1::{
    CustomResourceColumnDefinition as Column, CustomResourceConversion, CustomResourceDefinition as Crd,
    CustomResourceDefinitionNames as Names, CustomResourceDefinitionSpec as Spec,
    CustomResourceDefinitionVersion as Version, CustomResourceSubresourceScale as Scale,
};
use kubeview::apiregistration_v1::{APIService, APIServiceSpec, ServiceReference};
use kubeview::{List, View};
use serde_json::Value;

use super::{check, extension};
use crate::custom::conditions::{APPROVAL, is_protected};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::names;

/// Validates a new CRD.
pub(super) fn create(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let (metadata, spec) = (Crd::new(object).metadata(), Crd::new(object).spec());
    let group = spec.group();
    if metadata.name() != format!("{}.{group}", spec.names().plural()) {
        let path = FieldPath::new("metadata.name");
        let why = "must be spec.names.plural+\".\"+spec.group";
        errors.push(FieldError::invalid(&path, metadata.name(), why));
    }
    let approval = metadata.annotations().get(APPROVAL).unwrap_or("");
    if is_protected(group) && approval.is_empty() {
        let path = FieldPath::new("metadata.annotations").key(APPROVAL);
        let why = format!(
            "protected groups must have approval annotation \"{APPROVAL}\", see \
             https://github.com/kubernetes/enhancements/pull/1111"
        );
        errors.push(FieldError::required(&path, why));
    }
    errors.extend(validate(object));
    errors
}

/// Joins all reasons into one error, as upstream does for CRDs.
fn joined(path: &FieldPath, value: &str, reasons: &[String], before: &str) -> Option<FieldError> {
    (!reasons.is_empty()).then(|| FieldError::invalid(path, value, format!("{before}{}", reasons.join(","))))
}

fn dns1035_label(name: &str, path: &FieldPath) -> Option<FieldError> {
    joined(path, name, &names::dns1035_label(name, false), "")
}

pub(super) fn validate(object: &Value) -> ErrorList {
    let (spec, path) = (Crd::new(object).spec(), FieldPath::new("spec"));
    let mut errors = ErrorList::new();
    let group = spec.group();
    let group_path = path.child("group");
    let reasons = names::dns1123_subdomain(group, false);
    if group.is_empty() {
        errors.push(FieldError::required(&group_path, ""));
    } else if reasons.is_empty() && !group.contains('.') {
        let why = "should be a domain with at least one dot";
        errors.push(FieldError::invalid(&group_path, group, why));
    } else {
        errors.extend(joined(&group_path, group, &reasons, ""));
    }
    errors.extend(check::one_of(
        spec,
        Spec::SCOPE,
        &path,
        &["Cluster", "Namespaced"],
    ));
    if spec.preserve_unknown_fields() {
        let path = path.child("preserveUnknownFields");
        let why = "must be false in order to use defaults in the schema";
        errors.push(FieldError::invalid(&path, true, why));
    }
    errors.extend(versions(spec.versions(), &path.child("versions")));
    errors.extend(resource_names(spec.names(), &path.child("names")));
    if spec.conversion().is_set() {
        errors.extend(conversion(spec.conversion(), &path.child("conversion")));
    }
    errors
}

fn versions(versions: List<'_, Version<'_>>, path: &FieldPath) -> ErrorList {
    let mut errors = check::each(versions, path, |version, path| {
        dns1035_label(version.name(), &path.child("name"))
    });
    let mut fail = |why: &str| errors.push(FieldError::invalid(path, versions.as_slice(), why));
    if BTreeSet::from_iter(versions.iter().map(Version::name)).len() != versions.len() {
        fail("must contain unique version names");
    }
    if versions.iter().filter(|version| version.storage()).count() != 1 {
        fail("must have exactly one version marked as storage version");
    }
    // If all versions have the same schema, upstream reports its errors once, under `spec.validation`.
    let schemas = Vec::from_iter(
        versions
            .iter()
            .map(|version| version.schema().open_apiv3_schema().raw()),
    );
    let shared = schemas.windows(2).all(|pair| pair[0] == pair[1]);
    for (i, version) in versions.iter().enumerate() {
        let path = path.index(i);
        let at = path.child("schema.openAPIV3Schema");
        match schemas[i] {
            None => errors.push(FieldError::required(&at, "schemas are required")),
            Some(schema) if !shared => errors.extend(schema::structural(schema, &at)),
            Some(schema) if i == 0 => {
                let path = FieldPath::new("spec.validation.openAPIV3Schema");
                errors.extend(schema::structural(schema, &path));
            }
            Some(_) => {}
        }
        if let Some(paths) = version.subresources().scale().present() {
            errors.extend(scale(paths, &path.child("subresources.scale")));
        }
        let path = path.child("additionalPrinterColumns");
        errors.extend(check::each(
            version.additional_printer_columns(),
            &path,
            printer_column,
        ));
    }
    errors
}

fn scale(scale: Scale<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let outside = |path: &FieldPath, text: &str, parent: &str| {
        FieldError::invalid(path, text, format!("should be a json path under {parent}"))
    };
    for (field, prefix) in [
        (Scale::SPEC_REPLICAS_PATH, ".spec."),
        (Scale::STATUS_REPLICAS_PATH, ".status."),
    ] {
        match scale.get_as(field) {
            "" => errors.push(FieldError::required(&path.child(field), "")),
            text if text.starts_with(prefix) => {}
            text => errors.push(outside(&path.child(field), text, prefix.trim_end_matches('.'))),
        }
    }
    let text = scale.label_selector_path().unwrap_or("");
    if !text.is_empty() && !text.starts_with(".spec.") && !text.starts_with(".status.") {
        errors.push(outside(
            &path.child("labelSelectorPath"),
            text,
            "either .status or .spec",
        ));
    }
    errors
}

fn printer_column(column: Column<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = Vec::from_iter(check::required(column, Column::NAME, path));
    let why = "must be one of boolean,date,integer,number,string";
    match column.type_() {
        "boolean" | "date" | "integer" | "number" | "string" => {}
        "" => errors.push(FieldError::required(&path.child("type"), why)),
        kind => errors.push(FieldError::invalid(&path.child("type"), kind, why)),
    }
    errors.extend(check::required(column, Column::JSON_PATH, path));
    errors
}

fn resource_names(own: Names<'_>, path: &FieldPath) -> ErrorList {
    let fields = [Names::PLURAL, Names::SINGULAR, Names::KIND, Names::LIST_KIND];
    let mut errors = check::all_required(own, &fields, path);
    for field in fields {
        errors.extend(match own.get_as(field) {
            "" => None,
            kind if field == Names::KIND || field == Names::LIST_KIND => {
                let reasons = names::dns1035_label(&kind.to_lowercase(), false);
                let before = "may have mixed case, but should otherwise match: ";
                joined(&path.child(field), kind, &reasons, before)
            }
            name => dns1035_label(name, &path.child(field)),
        });
    }
    errors.extend(check::each(
        own.short_names(),
        &path.child("shortNames"),
        dns1035_label,
    ));
    errors.extend(check::each(
        own.categories(),
        &path.child("categories"),
        dns1035_label,
    ));
    if !own.kind().is_empty() && own.kind() == own.list_kind() {
        let why = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(&path.child("listKind"), own.kind(), why));
    }
    errors
}

fn conversion(conversion: CustomResourceConversion<'_>, path: &FieldPath) -> ErrorList {
    let field = CustomResourceConversion::STRATEGY;
    let mut errors = Vec::from_iter(check::one_of(conversion, field, path, &["None", "Webhook"]));
    let path = path.child("webhook");
    match (conversion.strategy(), conversion.webhook().present()) {
        ("None", Some(_)) => {
            let why = "should not be set when strategy is not set to Webhook";
            errors.push(FieldError::forbidden(&path, why));
        }
        ("Webhook", None) => {
            let why = "required when strategy is set to Webhook";
            errors.push(FieldError::required(&path.child("clientConfig"), why));
        }
        ("Webhook", Some(webhook)) => {
            let client = webhook.client_config().cast();
            errors.extend(extension::client_config(client, &path.child("clientConfig")));
            if webhook.conversion_review_versions().is_empty() {
                errors.push(FieldError::required(&path.child("conversionReviewVersions"), ""));
            }
        }
        _ => {}
    }
    errors
}

/// Validates an update of a CRD: names that are in use can't change, and stored versions can't be removed.
pub(super) fn update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Crd::new(new), Crd::new(old));
    let (path, names_path) = (FieldPath::new("spec"), FieldPath::new("spec.names"));
    let (names, old_names) = (new.spec().names(), old.spec().names());
    let mut errors = check::immutable(new.spec(), old.spec(), &[Spec::GROUP], &path);
    errors.extend(check::immutable(names, old_names, &[Names::PLURAL], &names_path));
    let mut conditions = old.status().conditions().iter();
    if conditions.any(|c| c.type_() == "Established" && c.status() == "True") {
        errors.extend(check::immutable(new.spec(), old.spec(), &[Spec::SCOPE], &path));
        errors.extend(check::immutable(names, old_names, &[Names::KIND], &names_path));
    }
    let path = FieldPath::new("status.storedVersions");
    for (stored, path) in check::items(new.status().stored_versions(), &path) {
        if new
            .spec()
            .versions()
            .iter()
            .all(|version| version.name() != stored)
        {
            errors.push(FieldError::invalid(&path, stored, "must appear in spec.versions"));
        }
    }
    errors
}

/// Validates an APIService, whose name must be `version.group`.
pub(super) fn api_service(object: &Value) -> ErrorList {
    let name = APIService::new(object).metadata().name();
    let (spec, path) = (APIService::new(object).spec(), FieldPath::new("spec"));
    let (group, version) = (spec.group(), spec.version());
    let mut errors = ErrorList::new();
    let wanted = format!("{version}.{group}");
    if name != wanted {
        let why = format!("must be `spec.version+\".\"+spec.group`: \"{wanted}\"");
        errors.push(FieldError::invalid(&FieldPath::new("metadata.name"), name, why));
    }
    if !group.is_empty() {
        let reasons = names::dns1123_subdomain(group, false);
        errors.extend(joined(&path.child("group"), group, &reasons, ""));
    } else if version != "v1" {
        let why = "only v1 may have an empty group and it better be legacy kube";
        errors.push(FieldError::required(&path.child("group"), why));
    }
    errors.extend(dns1035_label(version, &path.child("version")));
    for (field, max) in [
        (APIServiceSpec::GROUP_PRIORITY_MINIMUM, 20_000),
        (APIServiceSpec::VERSION_PRIORITY, 1000),
    ] {
        let number: i64 = spec.get_as(field);
        if !(1..=max).contains(&number) {
            let why = format!("must be positive and less than {max}");
            errors.push(FieldError::invalid(&path.child(field), number, why));
        }
    }
    let (bundle, insecure) = (spec.ca_bundle(), path.child("insecureSkipTLSVerify"));
    if let Some(service) = spec.service().present() {
        let fields = [ServiceReference::NAMESPACE, ServiceReference::NAME];
        errors.extend(check::all_required(service, &fields, &path.child("service")));
        if spec.insecure_skip_tls_verify() && !bundle.is_empty() {
            errors.push(FieldError::invalid(
                &insecure,
                true,
                "may not be true if caBundle is present",
            ));
        }
        return errors;
    }
    if !bundle.is_empty() {
        let why = "local APIServices may not have a caBundle";
        errors.push(FieldError::invalid(&path.child("caBundle"), bundle, why));
    }
    if spec.insecure_skip_tls_verify() {
        let why = "local APIServices may not have insecureSkipTLSVerify";
        errors.push(FieldError::invalid(&insecure, true, why));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn texts(errors: ErrorList) -> Vec<String> {
        errors.into_iter().map(|error| error.to_string()).collect()
    }

    fn crontabs() -> Value {
        let mut object = json!({"metadata": {"name": "crontabs.example.com"}, "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "crontabs", "kind": "CronTab"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "subresources": {"scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}},
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                    "spec": {"type": "object", "properties": {"list": {"type": "array", "items": {"type": "string"}},
                        "any": {"x-kubernetes-preserve-unknown-fields": true},
                        "map": {"type": "object", "additionalProperties": {"type": "integer"}},
                        "port": {"x-kubernetes-int-or-string": true}}}}}}}]}});
        crate::defaults::apply("apiextensions.k8s.io", "customresourcedefinitions", &mut object);
        object
    }

    #[test]
    fn problems_of_definitions_read_as_upstream() {
        assert_eq!(texts(create(&crontabs())), Vec::<String>::new());
        let schema = "/spec/versions/0/schema/openAPIV3Schema";
        let cases = [
            (
                "/metadata/name".to_owned(),
                json!("x"),
                "metadata.name: Invalid value: \"x\": must be spec.names.plural+\".\"+spec.group",
            ),
            (
                "/spec/scope".to_owned(),
                json!("Everywhere"),
                "spec.scope: Unsupported value: \"Everywhere\": supported values: \"Cluster\", \"Namespaced\"",
            ),
            (
                "/spec/versions/0/storage".to_owned(),
                json!(false),
                "spec.versions: Invalid value: [{",
            ),
            (
                "/spec/names/kind".to_owned(),
                json!("Cron_Tab"),
                "spec.names.kind: Invalid value: \"Cron_Tab\": may have mixed case, but should otherwise match: a DNS-1035 label",
            ),
            (
                format!("{schema}/type"),
                json!(""),
                "spec.validation.openAPIV3Schema.type: Required value: must not be empty at the root",
            ),
            (
                format!("{schema}/properties/spec/properties/list/items"),
                json!(null),
                "spec.validation.openAPIV3Schema.properties[spec].properties[list].items: Required value: must be specified",
            ),
            (
                format!("{schema}/properties/spec/properties/list/items/type"),
                json!(""),
                "spec.validation.openAPIV3Schema.properties[spec].properties[list].items.type: Required value: must not be empty for specified array items",
            ),
            (
                "/spec/versions/0/subresources/scale/specReplicasPath".to_owned(),
                json!(".replicas"),
                "spec.versions[0].subresources.scale.specReplicasPath: Invalid value: \".replicas\": should be a json path under .spec",
            ),
        ];
        for (pointer, value, expected) in cases {
            let mut object = crontabs();
            *object.pointer_mut(&pointer).unwrap() = value;
            let errors = texts(create(&object));
            assert_eq!(errors.len(), 1, "{pointer}: {errors:?}");
            assert!(errors[0].starts_with(expected), "{pointer}: {}", errors[0]);
        }
    }

    #[test]
    fn an_established_definition_keeps_what_its_objects_are_stored_by() {
        let mut old = crontabs();
        old["status"] = json!({"storedVersions": ["v1"],
            "conditions": [{"type": "Established", "status": "True"}]});
        let mut new = old.clone();
        new["spec"]["scope"] = json!("Cluster");
        new["spec"]["versions"][0]["name"] = json!("v2");
        assert_eq!(
            texts(update(&new, &old)),
            [
                "spec.scope: Invalid value: \"Cluster\": field is immutable",
                "status.storedVersions[0]: Invalid value: \"v1\": must appear in spec.versions",
            ]
        );
    }
}
