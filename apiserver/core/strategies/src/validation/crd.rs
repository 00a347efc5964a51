//! Validates CRDs (`apiextensions-apiserver/pkg/apis/apiextensions/validation`).
//!
//! Upstream validates its internal type. So some paths in errors aren't those of the API, such as
//! `spec.validation`.

pub(super) mod api_service;
mod conversion;
mod keywords;
mod nested;
mod rules;
mod schema;
mod structural;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::BTreeSet;

use apiserver_objects_core::custom::conditions::{APPROVAL, Approval, is_protected};
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use jsontree::Value;
use kubeview::apiextensions_v1::{
    CustomResourceDefinition as Crd, CustomResourceDefinitionNames as Names,
    CustomResourceDefinitionSpec as Spec,
};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Field, Object, View};

pub(super) use self::schema::unknown_formats;
use self::schema::{Depth, Options};
use super::{check, extension};

/// Validates a new CRD.
pub(super) fn create(object: &Value) -> ErrorList {
    let spec = Crd::new(object).spec();
    let wanted = format!("{}.{}", spec.names().plural(), spec.group());
    let mut errors = fixed_name(object, &wanted, "must be spec.names.plural+\".\"+spec.group");
    errors.extend(validate(object, Options::default()));
    errors.extend(approval(object));
    errors
}

/// Checks the name of a kind whose spec determines it.
fn fixed_name(object: &Value, wanted: &str, why: &str) -> ErrorList {
    let metadata = Object::new(object).metadata();
    let wrong = [ObjectMeta::GENERATE_NAME, ObjectMeta::NAME]
        .into_iter()
        .filter_map(|field| {
            let name: &str = metadata.get_as(field);
            (!name.is_empty() && name != wanted)
                .then(|| FieldError::invalid(&FieldPath::new("metadata").child(field), name, why))
        });
    wrong.collect()
}

fn approval(object: &Value) -> Option<FieldError> {
    let crd = Crd::new(object);
    let (state, why) = Approval::for_crd(object);
    let path = FieldPath::new("metadata.annotations").key(APPROVAL);
    match state {
        _ if !is_protected(crd.spec().group()) => None,
        Approval::Missing => Some(FieldError::required(&path, why)),
        Approval::Invalid => Some(FieldError::invalid(
            &path,
            crd.metadata().annotations().get(APPROVAL),
            why,
        )),
        Approval::Bypassed | Approval::Approved => None,
    }
}

/// Joins all reasons into one error, as upstream does for CRDs.
fn joined(path: &FieldPath, value: &str, reasons: &[String], before: &str) -> Option<FieldError> {
    (!reasons.is_empty()).then(|| FieldError::invalid(path, value, format!("{before}{}", reasons.join(","))))
}

fn dns1035_label(name: &str, path: &FieldPath) -> Option<FieldError> {
    joined(path, name, &names::dns1035_label(name, false), "")
}

pub(super) fn kind_name(kind: &str, path: &FieldPath) -> Option<FieldError> {
    let reasons = names::dns1035_label(&kind.to_lowercase(), false);
    joined(
        path,
        kind,
        &reasons,
        "may have mixed case, but should otherwise match: ",
    )
}

fn validate(object: &Value, options: Options<'_>) -> ErrorList {
    let spec = Crd::new(object).spec();
    let path = FieldPath::new("spec");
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
        let why = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.push(FieldError::invalid(&path, true, why));
    }
    errors.extend(versions::validate(spec, options, &path));
    errors.extend(check::all_required(spec.names(), &NAMES, &path.child("names")));
    errors.extend(resource_names(spec.names(), &path.child("names")));
    errors.extend(conversion::validate(spec, &path.child("conversion")));
    errors.extend(status(object));
    errors.extend(versions::stored(Crd::new(object)));
    errors
}

pub(super) fn status(object: &Value) -> ErrorList {
    resource_names(
        Crd::new(object).status().accepted_names(),
        &FieldPath::new("status.acceptedNames"),
    )
}

const NAMES: [Field<Names<'static>>; 4] = [Names::PLURAL, Names::SINGULAR, Names::KIND, Names::LIST_KIND];

fn resource_names(own: Names<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for field in NAMES {
        errors.extend(match own.get_as(field) {
            "" => None,
            kind if field == Names::KIND || field == Names::LIST_KIND => kind_name(kind, &path.child(field)),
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

/// Validates an update of a CRD. It may keep the errors of the old one, and can't change names
/// that are in use.
pub(super) fn update(new: &Value, old: &Value) -> ErrorList {
    let options = |depth, known| Options { depth, known };
    let known = Crd::new(old).spec().versions().as_slice();
    let mut errors = validate(new, options(Depth::FirstErrors, known));
    if !errors.is_empty() {
        // An error that may stay must not hide a new one of a later stage.
        let new = (new, known);
        let old = (old, Default::default());
        let added = check::ratchet(new, old, |(object, known)| {
            validate(object, options(Depth::AllErrors, known))
        });
        let texts: BTreeSet<_> = added.iter().map(FieldError::to_string).collect();
        errors.retain(|error| texts.contains(&error.to_string()));
        if errors.is_empty() {
            errors = added;
        }
    }
    if Approval::for_crd(new).0 != Approval::for_crd(old).0 {
        errors.extend(approval(new));
    }
    let (new, old) = (Crd::new(new), Crd::new(old));
    let path = FieldPath::new("spec");
    let names_path = FieldPath::new("spec.names");
    let names = new.spec().names();
    let old_names = old.spec().names();
    errors.extend(check::immutable(new.spec(), old.spec(), &[Spec::GROUP], &path));
    errors.extend(check::immutable(names, old_names, &[Names::PLURAL], &names_path));
    let mut conditions = old.status().conditions().iter();
    if conditions.any(|c| c.type_() == "Established" && c.status() == "True") {
        errors.extend(check::immutable(new.spec(), old.spec(), &[Spec::SCOPE], &path));
        errors.extend(check::immutable(names, old_names, &[Names::KIND], &names_path));
        errors.extend(conversion::ca_bundle_update(new.spec(), old.spec()));
    }
    errors
}
