//! The strategy hooks of CRDs, APIServices, webhook configurations and admission policies.

use apiserver_objects_core::custom::conditions::remember_storage_version;
use apiserver_objects_core::names;
use jsontree::Value;
use kubeview::View;
use kubeview::apiextensions_v1::CustomResourceDefinition;

use super::hooks::{ALL_METADATA, Hooks, MetadataFields, Resource, keep_all_but_status};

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
            apiserver_objects_core::zero_values::add_structs(object);
            remember_storage_version(object);
        }
    }

    fn prepare_update(&self, (_, plural): Resource<'_>, new: &mut Value, _old: &Value) {
        if plural == CRDS {
            remember_storage_version(new);
        }
    }

    fn prepare_subresource(
        &self,
        (_, plural): Resource<'_>,
        _subresource: &str,
        new: &mut Value,
        old: &Value,
    ) {
        keep_all_but_status(new, old);
        if plural == CRDS
            && CustomResourceDefinition::new(new)
                .status()
                .stored_versions()
                .is_empty()
        {
            remember_storage_version(new);
        }
    }

    fn kept_metadata(&self, (_, plural): Resource<'_>, subresource: &str) -> MetadataFields {
        if subresource == "status" && plural != CRDS {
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

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    #[test]
    fn a_status_without_stored_versions_gets_the_storage_version() {
        let old = json!({"metadata": {}, "spec": {"versions": [{"name": "v2", "storage": true}]}});
        for (sent, stored) in [(json!({}), "v2"), (json!({"storedVersions": ["v1"]}), "v1")] {
            let mut new = json!({"metadata": {}, "status": sent});
            Extensions.prepare_subresource(("apiextensions.k8s.io", CRDS), "status", &mut new, &old);
            assert_eq!(new["status"]["storedVersions"], json!([stored]));
        }
    }
}
