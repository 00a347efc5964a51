//! Defaults of webhook configurations, admission policies, CRDs and APIServices
//! (`pkg/apis/admissionregistration/v1/defaults.go` and siblings, 1.36).

use jsontree::Value;
use kubeview::admissionregistration_v1::{
    MatchResources, MutatingWebhookConfiguration, ServiceReference, ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
};
use kubeview::apiextensions_v1::{CustomResourceDefinition, CustomResourceValidation};
use kubeview::apiregistration_v1::APIService;
use kubeview::{Edit, View};

pub(super) fn apply(group: &str, plural: &str, object: &mut Value) {
    match (group, plural) {
        ("admissionregistration.k8s.io", _) => admission(plural, object),
        ("apiextensions.k8s.io", "customresourcedefinitions") => crd(object),
        ("apiregistration.k8s.io", "apiservices") => api_service(object),
        _ => {}
    }
}

/// Defaults a kind of `admissionregistration.k8s.io`.
/// The mutating and validating kinds share the fields used here.
fn admission(plural: &str, object: &mut Value) {
    match plural {
        "mutatingwebhookconfigurations" | "validatingwebhookconfigurations" => {
            for mut webhook in MutatingWebhookConfiguration::edit(object).webhooks() {
                webhook.failure_policy().set_default("Fail");
                webhook.timeout_seconds().set_default(10);
                if plural.starts_with("mutating") {
                    webhook.reinvocation_policy().set_default("Never");
                }
                for mut rule in webhook.rules() {
                    rule.scope().set_default("*");
                }
                service_port(webhook.client_config().service());
                match_resources(webhook.cast());
            }
        }
        "validatingadmissionpolicies" | "mutatingadmissionpolicies" => {
            let mut policy = ValidatingAdmissionPolicy::edit(object);
            let mut spec = policy.spec();
            spec.failure_policy().set_default("Fail");
            match_resources(spec.match_constraints());
        }
        _ => {
            let mut binding = ValidatingAdmissionPolicyBinding::edit(object);
            match_resources(binding.spec().match_resources());
        }
    }
}

fn match_resources(resources: Edit<'_, MatchResources<'static>>) {
    let Some(mut resources) = resources.present() else {
        return;
    };
    resources.match_policy().set_default("Equivalent");
    resources.namespace_selector().ensure();
    resources.object_selector().ensure();
    for mut rule in resources.resource_rules() {
        rule.scope().set_default("*");
    }
    for mut rule in resources.exclude_resource_rules() {
        rule.scope().set_default("*");
    }
}

fn service_port(service: Edit<'_, ServiceReference<'static>>) {
    if let Some(mut service) = service.present() {
        service.port().set_default(443);
    }
}

fn crd(object: &mut Value) {
    let mut crd = CustomResourceDefinition::edit(object);
    let mut spec = crd.spec();
    let mut names = spec.names();
    let kind = names.view().kind().to_owned();
    if !kind.is_empty() {
        names.singular().set_if_zero(kind.to_lowercase());
        names.list_kind().set_if_zero(kind + "List");
    }
    if !spec.view().conversion().is_set() {
        spec.conversion().strategy().set("None");
    }
    service_port(spec.conversion().webhook().client_config().service().cast());
    for mut version in spec.versions() {
        if let Some(schema) = version
            .schema()
            .raw_mut(CustomResourceValidation::OPEN_APIV3_SCHEMA)
        {
            subschemas(schema);
        }
    }
}

/// Normalizes the schemas in `items` and `additionalProperties`, which the decoder takes as any JSON.
/// One with a value of the wrong type stays as it is, and validation reports it.
fn subschemas(schema: &mut Value) {
    let Some(keywords) = schema.as_object_mut() else {
        return;
    };
    // Upstream ignores an `items` that has no schema.
    keywords.retain(|keyword, value| keyword != "items" || value.is_object() || value.get(0).is_some());
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("items" | "additionalProperties", value) if value.is_object() => {
                if let Ok(normal) = crate::custom::normal_schema(value) {
                    *value = normal;
                }
                subschemas(value);
            }
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(subschemas),
            ("allOf" | "anyOf" | "oneOf", Value::Array(parts)) => parts.iter_mut().for_each(subschemas),
            ("not", part) => subschemas(part),
            _ => {}
        }
    }
}

fn api_service(object: &mut Value) {
    service_port(APIService::edit(object).spec().service().cast());
}
