//! The strategy hooks of the kinds that are neither workloads nor API extensions.

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::FieldPath;
use apiserver_objects_core::{defaults, names, tree};
use jsontree::{Value, json};
use kubeview::certificates_v1::CertificateSigningRequest as Csr;
use kubeview::core_v1::{
    Namespace, NamespaceSpec, Node, NodeStatus, PersistentVolume, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PersistentVolumeStatus, Service, ServiceAccount,
};
use kubeview::resource_v1::{AllocatedDeviceStatus, ResourceClaim, ResourceClaimStatus};
use kubeview::{Object, View};

use super::disabled;
use super::hooks::{ALL_METADATA, Hooks, MetadataFields, Resource, keep_all_but_status, reset};
use crate::validation;

pub(super) struct Infrastructure;

impl Hooks for Infrastructure {
    /// This is false for Nodes, because node agents register them with a status.
    /// An update of a Node still preserves its status.
    fn has_status(&self, resource: Resource<'_>) -> bool {
        matches!(
            resource,
            (
                "",
                "namespaces" | "persistentvolumeclaims" | "persistentvolumes" | "resourcequotas" | "services"
            ) | ("networking.k8s.io", "ingresses" | "servicecidrs")
                | ("certificates.k8s.io", "certificatesigningrequests")
                | ("flowcontrol.apiserver.k8s.io", _)
                | ("storage.k8s.io", "volumeattachments")
                | ("resource.k8s.io", "resourceclaims")
        )
    }

    fn counts_generation(&self, resource: Resource<'_>) -> bool {
        matches!(
            resource,
            (
                "networking.k8s.io",
                "ingresses" | "networkpolicies" | "ingressclasses"
            ) | ("discovery.k8s.io", "endpointslices")
                | ("storage.k8s.io", "csidrivers")
                | ("flowcontrol.apiserver.k8s.io", _)
                | ("resource.k8s.io", "resourceslices" | "deviceclasses")
        )
    }

    fn prepare_create(&self, resource: Resource<'_>, object: &mut Value) {
        disabled::drop_fields(resource, object, None);
        match resource {
            ("", "namespaces") => create_namespace(object),
            ("", "persistentvolumes") => create_volume(object),
            ("", "persistentvolumeclaims") => {
                create_volume(object);
                data_sources(object, None);
            }
            // A LimitRange needs no name.
            ("", "limitranges") if tree::name(object).is_empty() => {
                let name = tree::uid(object).to_owned();
                Object::edit(object).metadata().name().set(name);
            }
            ("", "serviceaccounts") => secret_names(object),
            ("", "services") => Service::edit(object).status().set(json!({"loadBalancer": {}})),
            ("certificates.k8s.io", "certificatesigningrequests") => {
                super::certificates::prepare_create(object)
            }
            _ => {}
        }
    }

    fn prepare_update(&self, resource: Resource<'_>, new: &mut Value, old: &Value) {
        disabled::drop_fields(resource, new, Some(old));
        match resource {
            ("", "persistentvolumeclaims") => data_sources(new, Some(old)),
            ("", "serviceaccounts") => secret_names(new),
            ("", "namespaces") => copy_namespace_finalizers(new, old),
            ("", "services") => super::service::prepare_update(new, old),
            ("certificates.k8s.io", "certificatesigningrequests") => {
                Csr::edit(new).copy_from(Csr::new(old), Csr::SPEC)
            }
            _ => {}
        }
    }

    fn prepare_subresource(
        &self,
        (_, plural): Resource<'_>,
        subresource: &str,
        new: &mut Value,
        old: &Value,
    ) {
        match (plural, subresource) {
            ("certificatesigningrequests", "approval" | "status") => {
                super::certificates::prepare_subresource(subresource, new, old);
            }
            ("namespaces", "finalize") => {
                let wanted = reset(new, old);
                copy_namespace_finalizers(new, &wanted);
            }
            ("nodes", "status") => {
                keep_all_but_status(new, old);
                if !Node::new(old).status().config().is_set() {
                    Node::edit(new).status().remove(NodeStatus::CONFIG);
                }
            }
            ("resourceclaims", "status") => {
                keep_all_but_status(new, old);
                drop_deallocated_devices(new, old);
            }
            (_, "status") => keep_all_but_status(new, old),
            _ => {}
        }
    }

    fn kept_metadata(&self, (group, plural): Resource<'_>, subresource: &str) -> MetadataFields {
        match (group, plural, subresource) {
            ("flowcontrol.apiserver.k8s.io" | "resource.k8s.io" | "storage.k8s.io", _, "status")
            | ("networking.k8s.io", "servicecidrs", "status") => ALL_METADATA,
            _ => &[],
        }
    }

    fn validate_name(&self, resource: Resource<'_>, name: &str, prefix: bool) -> Vec<String> {
        match resource {
            ("", "namespaces" | "services") => names::dns1123_label(name, prefix),
            ("networking.k8s.io", "ipaddresses") => {
                let errors = validation::canonical_ip(name, &FieldPath::default());
                errors.into_iter().map(|error| error.detail).collect()
            }
            ("rbac.authorization.k8s.io" | "certificates.k8s.io", _) | ("", "events") => {
                names::path_segment(name, prefix)
            }
            _ => names::dns1123_subdomain(name, prefix),
        }
    }
}

/// Sets the phase of a new PersistentVolume or PVC to `Pending`.
fn create_volume(volume: &mut Value) {
    PersistentVolume::edit(volume)
        .status()
        .set(json!({"phase": "Pending"}));
}

/// Sets the time of the last phase transition, unless the request contains it
/// (`persistentvolume/strategy.go`).
pub(super) fn set_phase_transition_time(new: &mut Value, old: Option<&Value>, now: &str) {
    let old = old.map(PersistentVolume::new).unwrap_or_default().status();
    let mut volume = PersistentVolume::edit(new);
    let mut status = volume.status();
    let since = status.view().last_phase_transition_time();
    if status.view().phase() != old.phase() && (since.is_none() || since == old.last_phase_transition_time())
    {
        status.last_phase_transition_time().set(now);
    } else if since.is_none() {
        status.copy_from(old, PersistentVolumeStatus::LAST_PHASE_TRANSITION_TIME);
    }
}

/// Makes a new namespace active and adds the `kubernetes` finalizer (`namespace/strategy.go`).
fn create_namespace(namespace: &mut Value) {
    let mut namespace = Namespace::edit(namespace);
    namespace.status().set(json!({"phase": "Active"}));
    let mut spec = namespace.spec();
    if !spec.view().finalizers().contains("kubernetes") {
        spec.list_mut(NamespaceSpec::FINALIZERS).push("kubernetes".into());
    }
}

fn copy_namespace_finalizers(to: &mut Value, from: &Value) {
    let from = Namespace::new(from).spec();
    Namespace::edit(to)
        .spec()
        .copy_from(from, NamespaceSpec::FINALIZERS);
}

/// Drops the data sources that a PVC can't have, and copies the remaining one to its twin field
/// (`pkg/api/persistentvolumeclaim/util.go`).
fn data_sources(claim: &mut Value, old: Option<&Value>) {
    let old = old.map(PersistentVolumeClaim::new).unwrap_or_default().spec();
    let mut claim = PersistentVolumeClaim::edit(claim);
    let mut spec = claim.spec();
    // The feature gate `CrossNamespaceVolumeDataSource` is off by default.
    let is_foreign = spec
        .view()
        .data_source_ref()
        .namespace()
        .is_some_and(|name| !name.is_empty());
    if is_foreign && !old.data_source_ref().is_set() {
        spec.remove(PersistentVolumeClaimSpec::DATA_SOURCE_REF);
    }
    // Only `dataSourceRef` can introduce another kind of source.
    let source = spec.view().data_source();
    let is_known = matches!(
        (source.api_group().unwrap_or(""), source.kind()),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    );
    let was_set = old.data_source().is_set() || old.data_source_ref().is_set();
    if !is_known && !was_set && !spec.view().data_source_ref().is_set() {
        spec.remove(PersistentVolumeClaimSpec::DATA_SOURCE);
    }
    defaults::copy_data_source(spec);
}

/// Reduces the references to a ServiceAccount's Secrets to their names (`cleanSecretReferences`).
fn secret_names(account: &mut Value) {
    for mut secret in ServiceAccount::edit(account).secrets() {
        secret.ensure().retain(|field, _| field == "name");
    }
}

/// Removes the status of the devices that an update deallocates (`dropDeallocatedStatusDevices`).
fn drop_deallocated_devices(new: &mut Value, old: &Value) {
    let allocated = |claim: &Value| -> BTreeSet<_> {
        let results = ResourceClaim::new(claim)
            .status()
            .allocation()
            .devices()
            .results();
        let ids = results.iter().map(|result| validation::device_id(result.cast()));
        ids.map(|id| id.map(str::to_owned)).collect()
    };
    let released = &allocated(old) - &allocated(new);
    let mut claim = ResourceClaim::edit(new);
    let mut status = claim.status();
    if let Some(Value::Array(devices)) = status.raw_mut(ResourceClaimStatus::DEVICES) {
        let id =
            |device: &Value| validation::device_id(AllocatedDeviceStatus::new(device)).map(str::to_owned);
        devices.retain(|device| !released.contains(&id(device)));
    }
    if status.view().devices().is_empty() {
        status.remove(ResourceClaimStatus::DEVICES);
    }
}

#[cfg(test)]
mod tests {
    use super::super::built_in;
    use super::*;

    /// CSI drivers label a node through its status subresource, and these labels must be kept.
    #[test]
    fn a_status_carries_the_metadata_that_its_kind_lets_it_change() {
        let old = json!({"metadata": {"name": "o", "labels": {"a": "old"}, "annotations": {"a": "old"}}});
        for (group, plural, labels, annotations) in [
            ("", "nodes", "new", "new"),
            ("", "pods", "new", "new"),
            ("apps", "statefulsets", "new", "new"),
            ("apps", "deployments", "old", "new"),
            ("resource.k8s.io", "resourceclaims", "old", "old"),
        ] {
            let mut new = old.clone();
            new["metadata"]["labels"]["a"] = json!("new");
            new["metadata"]["annotations"]["a"] = json!("new");
            built_in(group, plural).prepare_for_subresource_update("status", &mut new, &old);
            assert_eq!(new["metadata"]["labels"]["a"], labels, "{plural}");
            assert_eq!(new["metadata"]["annotations"]["a"], annotations, "{plural}");
        }
    }

    #[test]
    fn a_volume_tells_since_when_it_is_in_its_phase() {
        let strategy = built_in("", "persistentvolumes");
        let since = |object: &Value| object["status"]["lastPhaseTransitionTime"].clone();
        let mut volume = json!({"metadata": {"name": "v"}});
        strategy.prepare_for_create(&mut volume);
        strategy.set_timestamps(&mut volume, None, "t1");
        assert_eq!(since(&volume), "t1");
        let mut same = volume.clone();
        strategy.set_timestamps(&mut same, Some(&volume), "t2");
        assert_eq!(since(&same), "t1");
        let mut bound = volume.clone();
        bound["status"]["phase"] = json!("Bound");
        strategy.set_timestamps(&mut bound, Some(&volume), "t2");
        assert_eq!(since(&bound), "t2");
    }

    #[test]
    fn a_namespace_is_active_and_held() {
        let mut namespace = json!({"metadata": {"name": "n"}});
        built_in("", "namespaces").prepare_for_create(&mut namespace);
        assert_eq!(namespace["spec"]["finalizers"], json!(["kubernetes"]));
        let mut emptied = namespace.clone();
        emptied["spec"]["finalizers"] = json!([]);
        built_in("", "namespaces").prepare_for_update(&mut emptied, &namespace);
        assert_eq!(emptied["spec"]["finalizers"], json!(["kubernetes"]));
        emptied["spec"]["finalizers"] = json!([]);
        built_in("", "namespaces").prepare_for_subresource_update("finalize", &mut emptied, &namespace);
        assert_eq!(emptied["spec"]["finalizers"], json!([]));
    }
}
