//! Validates APIServices (`kube-aggregator/pkg/apis/apiregistration/validation`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::apiregistration_v1::{APIService, APIServiceSpec, ServiceReference};

use super::{check, extension};

/// Validates an APIService, whose name must be `version.group`.
pub(in super::super) fn validate(object: &Value) -> ErrorList {
    let spec = APIService::new(object).spec();
    let path = FieldPath::new("spec");
    let group = spec.group();
    let version = spec.version();
    let mut errors = ErrorList::new();
    let wanted = format!("{version}.{group}");
    let why = format!("must be `spec.version+\".\"+spec.group`: \"{wanted}\"");
    errors.extend(super::fixed_name(object, &wanted, &why));
    if !group.is_empty() {
        errors.extend(check::subdomain(group, &path.child("group")));
    } else if version != "v1" {
        let why = "only v1 may have an empty group and it better be legacy kube";
        errors.push(FieldError::required(&path.child("group"), why));
    }
    errors.extend(check::dns1035_label(version, &path.child("version")));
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
    let bundle = spec.ca_bundle();
    let insecure = path.child("insecureSkipTLSVerify");
    if let Some(service) = spec.service().present() {
        let fields = [ServiceReference::NAMESPACE, ServiceReference::NAME];
        errors.extend(check::all_required(service, &fields, &path.child("service")));
        errors.extend(extension::service_port(service.cast(), &path.child("service")));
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
        errors.push(FieldError::invalid(
            &path.child("caBundle"),
            format!("{} bytes", bundle.trim_end_matches('=').len() * 3 / 4),
            why,
        ));
    }
    if spec.insecure_skip_tls_verify() {
        let why = "local APIServices may not have insecureSkipTLSVerify";
        errors.push(FieldError::invalid(&insecure, true, why));
    }
    errors
}

pub(in super::super) fn status(object: &Value) -> ErrorList {
    let conditions = APIService::new(object).status().conditions();
    check::each(
        conditions,
        &FieldPath::new("status.conditions"),
        |condition, path| {
            check::supported(
                condition.status(),
                &path.child("status"),
                &["True", "False", "Unknown"],
            )
        },
    )
}
