//! Validates `spec.conversion` of a CRD.

use apiserver_objects_core::custom::conditions::is_usable_bundle;
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubeview::View;
use kubeview::apiextensions_v1::{
    CustomResourceConversion as Conversion, CustomResourceDefinitionSpec as Spec,
};

use super::{check, extension};

pub(super) fn validate(spec: Spec<'_>, path: &FieldPath) -> ErrorList {
    let Some(conversion) = spec.conversion().present() else {
        return ErrorList::new();
    };
    let strategy = conversion.strategy();
    let mut errors: Vec<_> = check::one_of(conversion, Conversion::STRATEGY, path, &["None", "Webhook"])
        .into_iter()
        .collect();
    if strategy != "None" && spec.preserve_unknown_fields() {
        let why = "must be None if spec.preserveUnknownFields is true";
        errors.push(FieldError::invalid(&path.child("strategy"), strategy, why));
    }
    let client = conversion.webhook().client_config();
    let client_path = path.child("webhookClientConfig");
    let versions = conversion.webhook().conversion_review_versions();
    let versions_path = path.child("conversionReviewVersions");
    if strategy != "Webhook" {
        let why = "should not be set when strategy is not set to Webhook";
        errors.extend(client.is_set().then(|| FieldError::forbidden(&client_path, why)));
        errors.extend((!versions.is_empty()).then(|| FieldError::forbidden(&versions_path, why)));
        return errors;
    }
    if client.is_set() {
        errors.extend(extension::client_config(client.cast(), &client_path));
    } else {
        errors.push(FieldError::required(
            &client_path,
            "required when strategy is set to Webhook",
        ));
    }
    errors.extend(extension::review_versions(versions, "", &versions_path));
    errors
}

/// Checks that an established CRD doesn't get an unusable CA bundle.
/// A new CRD may have a placeholder, which an injector replaces later.
pub(super) fn ca_bundle_update(new: Spec<'_>, old: Spec<'_>) -> Option<FieldError> {
    let [new, old] = [new, old].map(|spec| spec.conversion().webhook().client_config().ca_bundle());
    (!is_usable_bundle(new) && is_usable_bundle(old)).then(|| {
        let path = FieldPath::new("spec.conversion.webhookClientConfig.caBundle");
        let why = "unable to load root certificates: unable to parse bytes as PEM block";
        FieldError::invalid(&path, new, why)
    })
}
