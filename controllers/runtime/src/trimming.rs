//! Reduces pods and nodes to what controllers read, before they enter the caches.
//!
//! Invariants:
//! - A trimmed kind is never written whole, because it doesn't implement [`Whole`].
//! - Lists that merge patches replace stay complete: owners, finalizers, conditions, taints and
//!   the statuses of claims.
//! - `spec.containers` and `spec.initContainers` of a cached pod are read through [`with_containers`].
//!   Only code that looks for host ports, or for mounts of claims and other lasting volumes, may
//!   read them directly.

#[cfg(test)]
mod tests;

use crate::object::{MetaView, Object};
use crate::pod_state::ends_with_pod;
use k8s_openapi::api::core::v1::{self as core, Container, ContainerStatus, Node, Pod, PodSpec, PodStatus};
use k8s_openapi::api::{apps, autoscaling, batch, certificates, coordination, discovery};
use k8s_openapi::api::{networking, policy, rbac, resource, storage};
use std::any::Any;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// The annotation that holds a cached pod's containers as JSON, because a `Container` takes 2 kB even when it
/// is empty. It isn't a valid annotation key, so no user can set it.
const CONTAINERS: &str = "trireme: containers";

/// A kind whose cached objects are complete, so that they may be written back.
pub trait Whole: Object {}

impl Whole for apps::v1::ControllerRevision {}
impl Whole for apps::v1::DaemonSet {}
impl Whole for apps::v1::Deployment {}
impl Whole for apps::v1::ReplicaSet {}
impl Whole for apps::v1::StatefulSet {}
impl Whole for autoscaling::v1::Scale {}
impl Whole for autoscaling::v2::HorizontalPodAutoscaler {}
impl Whole for batch::v1::CronJob {}
impl Whole for batch::v1::Job {}
impl Whole for certificates::v1::CertificateSigningRequest {}
impl Whole for coordination::v1::Lease {}
impl Whole for core::ConfigMap {}
impl Whole for core::Endpoints {}
impl Whole for core::Namespace {}
impl Whole for core::ReplicationController {}
impl Whole for core::ResourceQuota {}
impl Whole for core::Service {}
impl Whole for discovery::v1::EndpointSlice {}
impl Whole for networking::v1::ServiceCIDR {}
impl Whole for policy::v1::PodDisruptionBudget {}
impl Whole for rbac::v1::ClusterRole {}
impl Whole for resource::v1::ResourceClaim {}
impl Whole for storage::v1::VolumeAttachment {}

/// Trims a pod or a node. Objects of other kinds have their templates [packed](crate::packing), and lose the
/// spare capacity of their lists, which a clone doesn't have.
pub fn trim<K: Object>(object: &mut K) {
    let any: &mut dyn Any = object;
    if let Some(pod) = any.downcast_mut::<Pod>() {
        return trim_pod(pod);
    }
    if let Some(status) = any.downcast_mut::<Node>().and_then(|node| node.status.as_mut()) {
        status.images = None;
        status.runtime_handlers = None;
    }
    if let Some(claim) = any.downcast_mut() {
        kubeclient::pack_parameters(claim);
    }
    crate::packing::pack(any);
    *object = K::clone(object);
}

/// The pod with the names, resources, restart policies and named ports of its containers.
pub fn with_containers(pod: &Pod) -> Cow<'_, Pod> {
    let Some(packed) = pod.metadata.annotation(CONTAINERS) else {
        return Cow::Borrowed(pod);
    };
    let mut pod = pod.clone();
    let spec = pod.spec.get_or_insert_default();
    (spec.containers, spec.init_containers) =
        kubeclient::Decode::from_json(packed).expect("only `trim_pod` sets this annotation");
    Cow::Owned(pod)
}

fn trim_pod(pod: &mut Pod) {
    let meta = &mut pod.metadata;
    meta.managed_fields = None;
    if let Some(annotations) = &mut meta.annotations {
        annotations.retain(|key, _| is_read(key));
    }
    shrink(&mut meta.owner_references);
    shrink(&mut meta.finalizers);
    let Some(spec) = &mut pod.spec else { return };
    if let Some(status) = &mut pod.status {
        trim_status(status, spec);
    }
    trim_spec(spec);
    if spec.volumes.is_none() && !uses_host_ports(spec) {
        let containers = (std::mem::take(&mut spec.containers), spec.init_containers.take());
        let packed = serde_json::to_string(&containers).expect("API types have string keys only");
        let annotations = meta.annotations.get_or_insert_default();
        annotations.insert(CONTAINERS.to_owned(), packed.as_str().to_owned());
    }
}

/// Whether an annotation is one of Kubernetes' or Trireme's own.
/// Those of kubectl hold copies of whole objects.
fn is_read(annotation: &str) -> bool {
    let domain = annotation.split('/').next().unwrap_or_default();
    domain.starts_with("trireme") || (domain.ends_with("kubernetes.io") && domain != "kubectl.kubernetes.io")
}

fn trim_spec(spec: &mut PodSpec) {
    spec.dns_config = None;
    spec.ephemeral_containers = None;
    spec.host_aliases = None;
    spec.image_pull_secrets = None;
    spec.security_context = None;
    shrink(&mut spec.tolerations);
    retain(&mut spec.volumes, |volume| {
        volume.ephemeral.is_some() || !ends_with_pod(volume)
    });
    let volumes: BTreeSet<_> = spec.volumes.iter().flatten().map(|volume| &volume.name).collect();
    let shares_network = spec.host_network == Some(true);
    let init = spec.init_containers.iter_mut().flatten();
    for container in spec.containers.iter_mut().chain(init) {
        *container = Container {
            name: std::mem::take(&mut container.name),
            ports: container.ports.take(),
            resources: container.resources.take(),
            restart_policy: container.restart_policy.take(),
            volume_devices: container.volume_devices.take(),
            volume_mounts: container.volume_mounts.take(),
            ..Container::default()
        };
        retain(&mut container.ports, |port| {
            shares_network || port.name.is_some() || port.host_port.is_some()
        });
        retain(&mut container.volume_mounts, |mount| {
            volumes.contains(&mount.name)
        });
    }
    reallocate(&mut spec.containers);
    shrink(&mut spec.init_containers);
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    let init = spec.init_containers.iter().flatten();
    spec.containers.iter().chain(init)
}

fn uses_host_ports(spec: &PodSpec) -> bool {
    let mut ports = containers(spec).flat_map(|container| container.ports.iter().flatten());
    ports.any(|port| spec.host_network == Some(true) || port.host_port.is_some())
}

/// Keeps the statuses of containers only if one of them has restarted, has ended or is being resized.
fn trim_status(status: &mut PodStatus, spec: &PodSpec) {
    status.ephemeral_container_statuses = None;
    status.host_ips = None;
    shrink(&mut status.conditions);
    shrink(&mut status.pod_ips);
    let by_name: BTreeMap<_, _> = containers(spec)
        .map(|container| (&container.name, container))
        .collect();
    let is_notable = |status: &ContainerStatus, is_init: bool| {
        let container = by_name.get(&status.name).copied();
        let runs_once = is_init && container.is_some_and(|container| container.restart_policy.is_none());
        let ended = status.state.as_ref().and_then(|state| state.terminated.as_ref());
        status.restart_count > 0
            || ended.is_some_and(|ended| !runs_once || ended.exit_code != 0)
            || is_resized(status, container)
    };
    let regular = &status.container_statuses;
    let init = &status.init_container_statuses;
    let keeps = regular.iter().flatten().any(|status| is_notable(status, false))
        || init.iter().flatten().any(|status| is_notable(status, true));
    for list in [
        &mut status.container_statuses,
        &mut status.init_container_statuses,
    ] {
        retain(list, |_| keeps);
        for status in list.iter_mut().flatten() {
            let container = by_name.get(&status.name).copied();
            let is_resized = is_resized(status, container);
            *status = ContainerStatus {
                name: std::mem::take(&mut status.name),
                restart_count: status.restart_count,
                state: status.state.take(),
                resources: status.resources.take().filter(|_| is_resized),
                allocated_resources: status.allocated_resources.take().filter(|_| is_resized),
                ..ContainerStatus::default()
            };
        }
    }
}

/// Whether the actual or allocated resources of a container differ from the desired ones.
fn is_resized(status: &ContainerStatus, container: Option<&Container>) -> bool {
    let desired = container.and_then(|container| container.resources.as_ref());
    let requests = desired.and_then(|desired| desired.requests.as_ref());
    let allocated = status.allocated_resources.as_ref();
    status.resources.as_ref().is_some_and(|actual| {
        actual.requests.as_ref() != requests
            || actual.limits.as_ref() != desired.and_then(|desired| desired.limits.as_ref())
            || (allocated.is_some() && allocated != requests)
    })
}

fn retain<T>(list: &mut Option<Vec<T>>, is_kept: impl FnMut(&T) -> bool) {
    if let Some(items) = list {
        items.retain(is_kept);
    }
    list.take_if(|items| items.is_empty());
    shrink(list);
}

fn shrink<T>(list: &mut Option<Vec<T>>) {
    list.iter_mut().for_each(reallocate);
}

/// Frees the spare capacity that deserialization leaves.
/// After `shrink_to_fit`, the allocator may keep up to half of it.
fn reallocate<T>(items: &mut Vec<T>) {
    if items.capacity() > items.len() {
        let mut exact = Vec::with_capacity(items.len());
        exact.append(items);
        *items = exact;
    }
}
