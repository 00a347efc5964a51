//! The strategy hooks of CRDs, APIServices, webhook configurations and admission policies.

use serde_json::Value;

use super::hooks::{ALL_METADATA, Hooks, MetadataFields, Resource};
use crate::custom::conditions::remember_storage_version;
use crate::names;

const CRDS: &str = "customresourcedefinitions";

pub(super) struct Extensions;

impl Hooks for Extensions {
    fn has_status(&self, (_, plural): Resource<'_>) -> bool {
        matches!(plural, CRDS | "apiservices" | "validatingadmissionpolicies")
    }

    fn counts_generation(&self, (_, plural): Resource<'_>) -> bool {
        plural != "apiservices"
    }

    fn prepare_create(&self, (_, plural): Resource<'_>, object: &mut Value) {
        if plural == CRDS {
            crate::zero_values::add_structs(object);
            remember_storage_version(object);
        }
    }

    fn prepare_update(&self, (_, plural): Resource<'_>, new: &mut Value, _old: &Value) {
        if plural == CRDS {
            remember_storage_version(new);
        }
    }

    fn kept_metadata(&self, _resource: Resource<'_>, subresource: &str) -> MetadataFields {
        if subresource == "status" {
            ALL_METADATA
        } else {
            &[]
        }
    }

    fn validate_name(&self, (_, plural): Resource<'_>, name: &str, prefix: bool) -> Vec<String> {
        match plural {
            "apiservices" => names::path_segment(name, prefix),
            _ => names::dns1123_subdomain(name, prefix),
        }
    }
}
