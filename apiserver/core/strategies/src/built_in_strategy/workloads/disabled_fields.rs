//! Removes the fields of features that are off by default in 1.36 (`DropDisabledPodFields` in
//! `pkg/api/pod/util.go`).
//!
//! As in upstream, an object that already uses a feature may go on using it.
//! So an upgrade changes no pod template.

use apiserver_objects_core::pod::template_path;
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::apps_v1::{RollingUpdateStatefulSetStrategy, StatefulSet};
use kubeview::core_v1::{
    Container, ContainerStatus, Lifecycle, Pod, PodSpec, PodStatus, PodTemplateSpec, VolumeMountStatus,
    VolumeProjection,
};
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Edit, Object, Read, View};

use super::super::hooks::Resource;

/// Annotations that once held init containers. Upstream removes them when it decodes a pod or a template.
const INIT_CONTAINER_ANNOTATIONS: [&str; 4] = [
    "pod.alpha.kubernetes.io/init-containers",
    "pod.alpha.kubernetes.io/init-container-statuses",
    "pod.beta.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
];

pub(super) fn remove((group, plural): Resource<'_>, new: &mut Value, old: Option<&Value>) {
    let at = match plural {
        "pods" => {
            if old.is_none_or(|old| !new["status"].shares(&old["status"])) {
                status(Pod::edit(new).status(), Pod::read(old).status());
            }
            Some(&[][..])
        }
        // A Deployment recognizes its ReplicaSet by an equal template, and may itself have kept such fields.
        "replicasets"
            if Object::new(new)
                .metadata()
                .owner_references()
                .iter()
                .any(|owner| owner.kind() == "Deployment") =>
        {
            None
        }
        _ => template_path(group, plural),
    };
    if let Some(at) = at
        && let Some(pod) = at.iter().try_fold(&mut *new, |value, field| value.get_mut(field))
    {
        template(
            PodTemplateSpec::edit(pod),
            Read::read(old.and_then(|old| tree::at(old, at))),
        );
    }
    if plural == "statefulsets" {
        let field = RollingUpdateStatefulSetStrategy::MAX_UNAVAILABLE;
        if StatefulSet::read(old)
            .spec()
            .update_strategy()
            .rolling_update()
            .max_unavailable()
            .is_none()
        {
            StatefulSet::edit(new)
                .spec()
                .update_strategy()
                .rolling_update()
                .remove(field);
        }
    }
}

fn template(mut pod: Edit<'_, PodTemplateSpec<'static>>, old: PodTemplateSpec<'_>) {
    let annotations = pod.view().metadata().annotations();
    let stored = old.metadata().annotations();
    let is_added = |key: &&str| annotations.contains_key(key) && !stored.contains_key(key);
    for key in INIT_CONTAINER_ANNOTATIONS
        .into_iter()
        .filter(is_added)
        .collect::<Vec<_>>()
    {
        pod.metadata().map_mut(ObjectMeta::ANNOTATIONS).remove(key);
    }
    let old = old.spec();
    if pod.view().spec().raw() == old.raw() {
        return;
    }
    let mut spec = pod.spec();
    if !old.scheduling_group().is_set() {
        spec.remove(PodSpec::SCHEDULING_GROUP);
    }
    if spec.view().volumes().raw() != old.volumes().raw() {
        projections(&mut spec, old);
    }
    let is_same = spec
        .view()
        .all_containers()
        .map(View::raw)
        .eq(old.all_containers().map(View::raw));
    let has_signal = |container: Container<'_>| container.lifecycle().stop_signal().is_some();
    if !is_same && !old.all_containers().any(has_signal) {
        spec.init_containers().for_each(stop_signal);
        spec.containers().for_each(stop_signal);
        spec.ephemeral_containers().map(Edit::cast).for_each(stop_signal);
    }
}

fn projections(spec: &mut Edit<'_, PodSpec<'static>>, old: PodSpec<'_>) {
    for field in [
        VolumeProjection::CLUSTER_TRUST_BUNDLE,
        VolumeProjection::POD_CERTIFICATE,
    ] {
        let is_used = |spec: PodSpec<'_>| {
            let mut sources = spec
                .volumes()
                .iter()
                .flat_map(|volume| volume.projected().sources());
            sources.any(|source| source.has(field))
        };
        if !is_used(spec.view()) || is_used(old) {
            continue;
        }
        for mut volume in spec.volumes() {
            for mut source in volume.projected().sources() {
                source.remove(field);
            }
        }
    }
}

fn stop_signal(mut container: Edit<'_, Container<'static>>) {
    let had_signal = container.view().lifecycle().is_set()
        && container.lifecycle().remove(Lifecycle::STOP_SIGNAL).is_some();
    if had_signal && container.view().lifecycle().raw().is_some_and(tree::is_empty) {
        container.remove(Container::LIFECYCLE);
    }
}

fn status(mut status: Edit<'_, PodStatus<'static>>, old: PodStatus<'_>) {
    if old.node_allocatable_resource_claim_statuses().is_empty() {
        status.remove(PodStatus::NODE_ALLOCATABLE_RESOURCE_CLAIM_STATUSES);
    }
    let volume_status = |mut container: Edit<'_, ContainerStatus<'static>>| {
        for mut mount in container.volume_mounts() {
            mount.remove(VolumeMountStatus::VOLUME_STATUS);
        }
    };
    status.init_container_statuses().for_each(volume_status);
    status.container_statuses().for_each(volume_status);
    status.ephemeral_container_statuses().for_each(volume_status);
}
