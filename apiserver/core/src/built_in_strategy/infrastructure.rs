//! The strategy hooks of the kinds that are neither workloads nor API extensions.

use kubeview::certificates_v1::{
    CertificateSigningRequest as Csr, CertificateSigningRequestSpec as CsrSpec,
    CertificateSigningRequestStatus as CsrStatus,
};
use kubeview::core_v1::{Namespace, NamespaceSpec, PersistentVolume, PersistentVolumeStatus, Service};
use kubeview::{Edit, View};
use serde_json::{Value, json};

use super::hooks::{ALL_METADATA, Hooks, MetadataFields, Resource, keep_all_but_status, reset};
use crate::names;

pub(super) struct Infrastructure;

impl Hooks for Infrastructure {
    /// This is false for Nodes, because node agents register them with a status. An update of a Node still preserves
    /// its status.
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
        match resource {
            ("", "namespaces") => create_namespace(object),
            ("", "persistentvolumes" | "persistentvolumeclaims") => create_volume(object),
            ("", "services") => Service::edit(object).set(Service::STATUS, json!({"loadBalancer": {}})),
            ("certificates.k8s.io", "certificatesigningrequests") => create_csr(object),
            _ => {}
        }
    }

    fn prepare_update(&self, resource: Resource<'_>, new: &mut Value, old: &Value) {
        match resource {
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
                let wanted = reset(new, old);
                let (mut csr, wanted) = (Csr::edit(new), Csr::new(&wanted).status());
                csr.status().copy_from(wanted, CsrStatus::CONDITIONS);
                if subresource == "status" {
                    csr.status().copy_from(wanted, CsrStatus::CERTIFICATE);
                    keep_decisions(csr.status(), Csr::new(old).status());
                }
            }
            ("namespaces", "finalize") => {
                let wanted = reset(new, old);
                copy_namespace_finalizers(new, &wanted);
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
            ("networking.k8s.io", "ipaddresses") => names::ip(name),
            ("rbac.authorization.k8s.io", _) => names::path_segment(name, prefix),
            _ => names::dns1123_subdomain(name, prefix),
        }
    }
}

/// Sets the phase of a new PersistentVolume or PVC to `Pending`.
fn create_volume(volume: &mut Value) {
    PersistentVolume::edit(volume).set(PersistentVolume::STATUS, json!({"phase": "Pending"}));
}

/// Sets the time of the last phase transition, unless the request contains it (`persistentvolume/strategy.go`).
pub(super) fn set_phase_transition_time(new: &mut Value, old: Option<&Value>, now: &str) {
    let old = old.map(PersistentVolume::new).unwrap_or_default().status();
    let mut volume = PersistentVolume::edit(new);
    let mut status = volume.status();
    let since = status.view().last_phase_transition_time();
    if status.view().phase() != old.phase() && (since.is_none() || since == old.last_phase_transition_time())
    {
        status.set(PersistentVolumeStatus::LAST_PHASE_TRANSITION_TIME, now);
    }
}

/// Makes a new namespace active and adds the `kubernetes` finalizer (`namespace/strategy.go`).
fn create_namespace(namespace: &mut Value) {
    let mut namespace = Namespace::edit(namespace);
    namespace.set(Namespace::STATUS, json!({"phase": "Active"}));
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

/// Clears the requester's identity in a new CSR, so that it can't be forged. The server then fills in `username`,
/// `uid`, `groups` and `extra` from the authenticated user.
fn create_csr(csr: &mut Value) {
    for field in [CsrSpec::USERNAME, CsrSpec::UID, CsrSpec::GROUPS, CsrSpec::EXTRA] {
        Csr::edit(csr).spec().remove(field);
    }
}

/// Restores the `Approved` and `Denied` conditions, so that a signer can't edit them. Validation rejects adding or
/// removing them.
fn keep_decisions(mut new: Edit<'_, CsrStatus<'static>>, old: CsrStatus<'_>) {
    for kind in ["Approved", "Denied"] {
        let stored = old
            .conditions()
            .iter()
            .filter(|condition| condition.type_() == kind);
        let sent = new
            .conditions()
            .filter(|condition| condition.view().type_() == kind);
        for (mut sent, stored) in sent.zip(stored.filter_map(|stored| stored.raw()?.as_object())) {
            sent.ensure().clone_from(stored);
        }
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
