//! Names and builds the pod and the PVCs for each ordinal of a StatefulSet. Source:
//! `pkg/controller/statefulset/stateful_set_utils.go` (1.36).

use super::retention::Retention;
use crate::history::REVISION_HASH;
use controllers_runtime::action::Action;
use controllers_runtime::object::{MetaView, controller_reference};
use controllers_runtime::packing::unpacked;
use controllers_runtime::pod_template::pod_from_template;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// The ordinal in a pod's name, if the name is one of this set's.
pub fn ordinal_of(set: &StatefulSet, pod: &Pod) -> Option<i32> {
    let text = pod
        .metadata
        .name()
        .strip_prefix(set.metadata.name())?
        .strip_prefix('-')?;
    parse_ordinal(text)
}

fn parse_ordinal(text: &str) -> Option<i32> {
    text.parse()
        .ok()
        .filter(|ordinal: &i32| *ordinal >= 0 && ordinal.to_string() == text)
}

pub fn pod_name(set: &StatefulSet, ordinal: i32) -> String {
    format!("{}-{ordinal}", set.metadata.name())
}

/// Builds the pod for `ordinal` from `template`, labelled with the revision name `revision`.
pub fn pod(
    set: &StatefulSet,
    spec: &StatefulSetSpec,
    template: &PodTemplateSpec,
    ordinal: i32,
    revision: &str,
) -> Pod {
    let name = pod_name(set, ordinal);
    let mut pod = pod_from_template(
        template,
        &set.metadata,
        controller_reference::<StatefulSet>(&set.metadata),
    );
    pod.metadata.name = Some(name.clone());
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(POD_NAME.into(), name.clone());
    labels.insert(POD_INDEX.into(), ordinal.to_string());
    labels.insert(REVISION_HASH.into(), revision.to_owned());
    let pod_spec = pod.spec.get_or_insert_default();
    pod_spec.hostname = Some(name);
    pod_spec.subdomain = spec.service_name.clone().filter(|name| !name.is_empty());
    let mut others = pod_spec.volumes.take().unwrap_or_default();
    let mut names = template_names(spec);
    others.retain(|other| !names.contains(other.name.as_str()));
    let mut volumes = Vec::new();
    for template in spec.volume_claim_templates.iter().flatten() {
        let volume = template.metadata.name();
        if !names.remove(volume) {
            continue;
        }
        volumes.push(Volume {
            name: volume.to_owned(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: claim_name(set, template, ordinal),
                read_only: None,
            }),
            ..Volume::default()
        });
    }
    volumes.extend(others);
    pod_spec.volumes = Some(volumes).filter(|all| !all.is_empty());
    pod
}

/// Restores the labels by which Services select this one pod. Source: `identityMatches`, `updateIdentity`.
pub fn restore_identity(pod: &Pod, ordinal: i32) -> Option<Action> {
    let meta = &pod.metadata;
    (meta.label(POD_NAME) != Some(meta.name()) && !meta.is_terminating()).then(|| {
        let labels = json!({POD_NAME: meta.name(), POD_INDEX: ordinal.to_string()});
        Action::patch_seen(pod, json!({"metadata": {"labels": labels}}))
    })
}

fn claim_name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> String {
    format!("{}-{}-{ordinal}", template.metadata.name(), set.metadata.name())
}

/// The names of this set's PVCs, without their ordinals.
pub fn claim_stems(set: &StatefulSet) -> impl Iterator<Item = String> {
    let templates = set.spec.iter().flat_map(template_names);
    templates.map(|template| format!("{template}-{}", set.metadata.name()))
}

fn template_names(spec: &StatefulSetSpec) -> BTreeSet<&str> {
    let templates = spec.volume_claim_templates.iter().flatten();
    templates.map(|template| template.metadata.name()).collect()
}

/// The PVCs of one ordinal, by the name of their volume claim template.
pub type Claims<'a> = BTreeMap<&'a str, &'a PersistentVolumeClaim>;

/// Groups the PVCs whose names belong to this set by ordinal.
pub fn claims_by_ordinal<'a>(
    set: &StatefulSet,
    spec: &StatefulSetSpec,
    all: &'a [Arc<PersistentVolumeClaim>],
) -> BTreeMap<i32, Claims<'a>> {
    let templates = template_names(spec);
    let suffix = format!("-{}", set.metadata.name());
    let mut found: BTreeMap<i32, Claims<'a>> = BTreeMap::new();
    for claim in all {
        if let Some((rest, ordinal)) = claim.metadata.name().rsplit_once('-')
            && let Some(ordinal) = parse_ordinal(ordinal)
            && let Some(template) = rest.strip_suffix(&suffix)
            && templates.contains(template)
        {
            found.entry(ordinal).or_default().insert(template, claim);
        }
    }
    found
}

/// Builds the PVC for `ordinal` from a volume claim template.
pub fn claim(
    set: &StatefulSet,
    spec: &StatefulSetSpec,
    template: &PersistentVolumeClaim,
    ordinal: i32,
) -> PersistentVolumeClaim {
    let mut claim = unpacked(template).into_owned();
    claim.metadata.name = Some(claim_name(set, template, ordinal));
    claim.metadata.namespace = set.metadata.namespace.clone();
    claim
        .metadata
        .labels
        .get_or_insert_default()
        .extend(spec.selector.match_labels.clone().unwrap_or_default());
    if Retention::from_spec(spec).with_set {
        claim.metadata.owner_references = Some(vec![controller_reference::<StatefulSet>(&set.metadata)]);
    }
    claim.status = None;
    claim
}
