//! Creates pods from templates, and hashes templates.

use crate::object::MetaView;
use crate::packing::unpacked;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kuberules::hash::fnv1a;
use kuberules::names::{SUBDOMAIN_MAX, SUFFIX_ALPHABET};
use kuberules::template::hash_input;

/// Builds a pod from `template` in the owner's namespace, with `<owner>-` as its `generateName`.
/// Source: `controller.GetPodFromTemplate` (1.36).
pub fn pod_from_template(template: &PodTemplateSpec, owner: &ObjectMeta, reference: OwnerReference) -> Pod {
    let template = unpacked(template).into_owned();
    let from = template.metadata.unwrap_or_default();
    Pod {
        metadata: ObjectMeta {
            generate_name: Some(pods_prefix(owner.name())),
            namespace: owner.namespace.clone(),
            labels: from.labels,
            annotations: from.annotations,
            finalizers: from.finalizers,
            owner_references: Some(vec![reference]),
            ..ObjectMeta::default()
        },
        spec: template.spec,
        status: None,
    }
}

/// The `generateName` for an owner's pods: `<owner>-`, or the bare name if the dash would make it too long.
fn pods_prefix(owner: &str) -> String {
    if owner.len() < SUBDOMAIN_MAX {
        format!("{owner}-")
    } else {
        owner.to_owned()
    }
}

/// `<owner>-<hash>`. The owner's name is shortened if the result would be longer than a name may be.
pub fn name_with_hash(owner: &str, hash: &str) -> String {
    let kept = owner
        .get(..SUBDOMAIN_MAX.saturating_sub(hash.len() + 1))
        .unwrap_or(owner);
    format!("{}-{hash}", kept.trim_end_matches('.'))
}

/// A short, stable hash of a template. The collision count is mixed in, to get another hash if a
/// name is taken. The text uses upstream's alphabet without vowels (`rand.SafeEncodeString`), but
/// the hash function is our own.
pub fn template_hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    let mut bytes = hash_input(&unpacked(template));
    if let Some(count) = collisions {
        bytes.extend(count.to_le_bytes());
    }
    safe_encode(&fnv1a(&bytes).to_string())
}

/// Encodes text in an alphabet without vowels, so that it can't spell words (upstream's
/// `rand.SafeEncodeString`).
fn safe_encode(text: &str) -> String {
    text.bytes()
        .map(|byte| char::from(SUFFIX_ALPHABET[usize::from(byte) % SUFFIX_ALPHABET.len()]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{name_with_hash, template_hash};
    use serde_json::json;

    /// The names of existing ReplicaSets and ControllerRevisions contain these hashes.
    #[test]
    fn hashes_are_those_of_earlier_releases() {
        let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [{"name": "c"}]}});
        let template = serde_json::from_value(template).unwrap();
        assert_eq!(template_hash(&template, None), "56b5b6b894");
        assert_eq!(template_hash(&template, Some(1)), "744478658c");
    }

    #[test]
    fn a_name_with_a_hash_fits_the_limit() {
        assert_eq!(name_with_hash("web", "bcd"), "web-bcd");
        assert_eq!(
            name_with_hash(&"x".repeat(253), "bcd"),
            format!("{}-bcd", "x".repeat(249))
        );
    }
}
