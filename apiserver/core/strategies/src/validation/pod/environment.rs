//! Validates environment variables and their sources (`ValidateEnv`, `ValidateEnvFrom`).

use std::collections::BTreeMap;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use kubeview::View;
use kubeview::core_v1::{
    ConfigMapKeySelector, Container, EnvFromSource, EnvVar, FileKeySelector, LocalObjectReference,
    ObjectFieldSelector, PodSpec, ResourceFieldSelector,
};
use quantity::Quantity;

use super::super::check;
use super::fields::all_containers;
use crate::validation::check::{items, supported};

pub(super) fn variables(container: Container<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (variable, path) in items(container.env(), &path.child("env")) {
        let name = variable.name();
        errors.extend(check::non_empty(name, &path.child("name"), check::env_var_name));
        if variable.value_from().is_set() {
            errors.extend(value_source(variable, &path.child("valueFrom")));
        }
    }
    errors
}

/// The pod fields that the downward API can expose as environment variables.
const FIELDS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

fn value_source(variable: EnvVar<'_>, path: &FieldPath) -> ErrorList {
    let source = variable.value_from();
    let field = source.field_ref().present();
    let resource = source.resource_field_ref().present();
    let config_map = source.config_map_key_ref().present();
    let secret = source.secret_key_ref().present();
    let file = source.file_key_ref().present();
    let sources = [
        field.map(|field| field_reference(field, &FIELDS, &path.child("fieldRef"))),
        resource.map(|resource| resource_reference(resource, false, &path.child("resourceFieldRef"))),
        config_map.map(|key| key_reference(key, &path.child("configMapKeyRef"))),
        secret.map(|key| key_reference(key.cast(), &path.child("secretKeyRef"))),
        file.map(|file| file_reference(file, &path.child("fileKeyRef"))),
    ];
    let count = sources.iter().flatten().count();
    let mut errors: ErrorList = sources.into_iter().flatten().flatten().collect();
    let why = match (count, !variable.value().is_empty()) {
        (0, _) => {
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
        }
        (_, true) => "may not be specified when `value` is not empty",
        (1, false) => return errors,
        _ => "may not have more than one field specified at a time",
    };
    errors.push(FieldError::invalid(path, "", why));
    errors
}

fn key_reference(reference: ConfigMapKeySelector<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::subdomain(reference.name(), &path.child("name"));
    let key = reference.key();
    errors.extend(check::non_empty(key, &path.child("key"), check::config_map_key));
    errors
}

fn file_reference(reference: FileKeySelector<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(reference.key(), &path.child("key"), check::env_var_name);
    errors.extend(check::non_empty(
        reference.volume_name(),
        &path.child("volumeName"),
        check::label,
    ));
    errors.extend(check::required(reference, FileKeySelector::PATH, path));
    errors.extend(check::no_backsteps(reference.path(), &path.child("path")));
    errors
}

/// Checks that each `fileKeyRef` names an `emptyDir` volume (`validateFileKeyRefVolumes`).
pub(super) fn file_volumes(spec: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut variables = spec.all_containers().flat_map(Container::env);
    if !variables.any(|variable| variable.value_from().file_key_ref().is_set()) {
        return errors;
    }
    let volumes: BTreeMap<_, _> = spec.volumes().iter().map(|it| (it.name(), it)).collect();
    for (container, path) in all_containers(spec, path) {
        for (variable, path) in items(container.env(), &path.child("env")) {
            let Some(file) = variable.value_from().file_key_ref().present() else {
                continue;
            };
            let name = file.volume_name();
            let path = path.child("valueFrom.fileKeyRef.volumeName");
            match volumes.get(name) {
                None => errors.push(FieldError::not_found(&path, name)),
                Some(volume) if volume.empty_dir().is_set() => {}
                Some(_) => {
                    let why = "referenced volume must be of type emptyDir";
                    errors.push(FieldError::invalid(&path, name, why));
                }
            }
        }
    }
    errors
}

pub(super) fn bulk_sources(container: Container<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let list_path = path.child("envFrom");
    for (source, path) in items(container.env_from(), &list_path) {
        let at = path.child("prefix");
        errors.extend(check::unless_empty(source.prefix(), &at, check::env_var_name));
        let mut sources = 0;
        for field in [EnvFromSource::CONFIG_MAP_REF, EnvFromSource::SECRET_REF] {
            if let Some(reference) = source.get_as::<LocalObjectReference>(field).present() {
                sources += 1;
                let path = path.child(field).child("name");
                errors.extend(check::non_empty(reference.name(), &path, |name, path| {
                    check::invalid(path, name, names::dns1123_subdomain(name, true))
                }));
            }
        }
        let why = match sources {
            0 => "must specify one of: `configMapRef` or `secretRef`",
            1 => continue,
            _ => "may not have more than one field specified at a time",
        };
        // As in upstream, the error has the path of the list, not of the item.
        errors.push(FieldError::invalid(&list_path, "", why));
    }
    errors
}

/// Validates a `fieldRef`. `allowed` lists the supported paths without a subscript
/// (`validateObjectFieldSelector`).
pub(super) fn field_reference(
    reference: ObjectFieldSelector<'_>,
    allowed: &[&str],
    path: &FieldPath,
) -> ErrorList {
    for field in [ObjectFieldSelector::API_VERSION, ObjectFieldSelector::FIELD_PATH] {
        if let Some(error) = check::required(reference, field, path) {
            return vec![error];
        }
    }
    let field = match reference.field_path() {
        "spec.host" => "spec.nodeName",
        field => field,
    };
    let at = path.child("fieldPath");
    let version = reference.api_version();
    if version != "v1" {
        let why = format!("error converting fieldPath: unsupported pod version: {version}");
        return vec![FieldError::invalid(&at, field, why)];
    }
    if let Some((holder, key)) = field.strip_suffix("']").and_then(|rest| rest.split_once("['")) {
        return match holder {
            "metadata.annotations" => check::qualified_name(&key.to_lowercase(), path),
            "metadata.labels" => check::qualified_name(key, path),
            _ => {
                let why =
                    format!("error converting fieldPath: field label does not support subscript: {field}");
                vec![FieldError::invalid(&at, field, why)]
            }
        };
    }
    let known = [
        "metadata.annotations",
        "metadata.labels",
        "spec.restartPolicy",
        "spec.schedulerName",
        "status.phase",
    ];
    if !FIELDS.contains(&field) && !known.contains(&field) {
        let why = format!("error converting fieldPath: field label not supported: {field}");
        return vec![FieldError::invalid(&at, field, why)];
    }
    supported(field, &at, allowed).into_iter().collect()
}

const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

/// Checks a reference to a request or limit of a container. In volumes, the container must be named.
pub(super) fn resource_reference(
    reference: ResourceFieldSelector<'_>,
    is_in_volume: bool,
    path: &FieldPath,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let name = reference.resource();
    let huge_pages = name.starts_with("requests.hugepages-") || name.starts_with("limits.hugepages-");
    if is_in_volume && reference.container_name().is_empty() {
        errors.push(FieldError::required(&path.child("containerName"), ""));
    } else if name.is_empty() {
        errors.push(FieldError::required(&path.child("resource"), ""));
    } else if !huge_pages {
        errors.extend(supported(name, &path.child("resource"), &RESOURCES));
    }
    errors.extend(divisor(reference, path));
    errors
}

fn divisor(reference: ResourceFieldSelector<'_>, path: &FieldPath) -> Option<FieldError> {
    const UNITS: [&str; 13] = [
        "1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei",
    ];
    let name = reference.resource();
    let divisor = Quantity::from_value(reference.divisor()?).ok()?;
    let (kind, units): (&str, &[&str]) =
        match name.strip_prefix("limits.").or(name.strip_prefix("requests."))? {
            "cpu" => ("cpu", &["1m", "1"]),
            "memory" => ("memory", &UNITS),
            "ephemeral-storage" => ("local ephemeral storage", &UNITS),
            name if name.starts_with("hugepages-") => ("hugepages", &UNITS),
            _ => return None,
        };
    let fits = divisor.is_zero() || units.contains(&divisor.to_string().as_str());
    let list = if kind == "cpu" {
        "1m and 1".to_owned()
    } else {
        UNITS.join(", ")
    };
    let why = format!("only divisor's values {list} are supported with the {kind} resource");
    (!fits).then(|| FieldError::invalid(&path.child("divisor"), name, why))
}
