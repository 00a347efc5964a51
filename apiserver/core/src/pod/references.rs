//! Lists the API objects that a pod references.
//!
//! The node authorizer grants access by this list, and admission rejects mirror pods by the same list, so a mirror pod
//! can't reference anything that would grant access. An unknown volume source counts as a reference.
//! Follows `VisitPodSecretNames` and `HasAPIObjectReference` in `pkg/api/pod/util.go` of Kubernetes 1.36.

use super::CONTAINER_LISTS;
use crate::tree;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reference<'a> {
    pub kind: Kind,
    /// The object's name, which may be empty. Namespaced objects are in the pod's namespace.
    pub name: Cow<'a, str>,
    pub location: Location<'a>,
}

/// The kind of a referenced object. If a pod has several, error messages report the first in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    ServiceAccount,
    Secret,
    ConfigMap,
    ResourceClaim,
    ResourceClaimTemplate,
    VolumeClaim,
    CsiDriver,
    Endpoints,
    /// A token of the pod's service account. The name is its audience.
    Token,
    TrustBundle,
    CertificateSigner,
    /// A volume with an unknown source. The reference's name is the volume's name.
    UnknownVolume,
}

/// Where in the pod a reference occurs, in as much detail as the checks need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Location<'a> {
    PullSecret {
        index: usize,
    },
    /// In a container's environment. `list` is one of [`CONTAINER_LISTS`], and `variable` is `None` for `envFrom`.
    Environment {
        list: &'static str,
        container: &'a str,
        variable: Option<&'a str>,
    },
    /// In a volume. `source` is the name of the volume's source field, such as `secret`.
    Volume {
        source: &'a str,
    },
    Elsewhere,
}

/// Volume sources that reference no API objects.
const SELF_CONTAINED: [&str; 15] = [
    "awsElasticBlockStore",
    "azureDisk",
    "downwardAPI",
    "emptyDir",
    "fc",
    "flocker",
    "gcePersistentDisk",
    "gitRepo",
    "hostPath",
    "image",
    "nfs",
    "photonPersistentDisk",
    "portworxVolume",
    "quobyte",
    "vsphereVolume",
];

pub(crate) fn references(pod: &Value) -> Vec<Reference<'_>> {
    let mut found = Collector::default();
    let account = tree::text(pod, &["spec", "serviceAccountName"]);
    found.add_if_named(Kind::ServiceAccount, account, Location::Elsewhere);
    for volume in tree::list(pod, &["spec", "volumes"]) {
        found.volume(pod, volume);
    }
    for list in CONTAINER_LISTS {
        for container in tree::list(pod, &["spec", list]) {
            found.environment(list, container);
        }
    }
    for (index, secret) in tree::list(pod, &["spec", "imagePullSecrets"]).iter().enumerate() {
        found.add_if_named(
            Kind::Secret,
            tree::text(secret, &["name"]),
            Location::PullSecret { index },
        );
    }
    found.resource_claims(pod);
    found.0
}

#[derive(Default)]
struct Collector<'a>(Vec<Reference<'a>>);

impl<'a> Collector<'a> {
    fn add(&mut self, kind: Kind, name: impl Into<Cow<'a, str>>, location: Location<'a>) {
        let name = name.into();
        self.0.push(Reference { kind, name, location });
    }

    fn add_if_named(&mut self, kind: Kind, name: &'a str, location: Location<'a>) {
        if !name.is_empty() {
            self.add(kind, name, location);
        }
    }

    fn environment(&mut self, list: &'static str, container: &'a Value) {
        let location = |variable| Location::Environment {
            list,
            container: tree::text(container, &["name"]),
            variable,
        };
        for variable in tree::list(container, &["env"]) {
            let location = location(Some(tree::text(variable, &["name"])));
            for (kind, field) in [
                (Kind::Secret, "secretKeyRef"),
                (Kind::ConfigMap, "configMapKeyRef"),
            ] {
                self.add_if_named(
                    kind,
                    tree::text(variable, &["valueFrom", field, "name"]),
                    location,
                );
            }
        }
        for source in tree::list(container, &["envFrom"]) {
            for (kind, field) in [(Kind::Secret, "secretRef"), (Kind::ConfigMap, "configMapRef")] {
                self.add_if_named(kind, tree::text(source, &[field, "name"]), location(None));
            }
        }
    }

    fn volume(&mut self, pod: &Value, volume: &'a Value) {
        let name = tree::text(volume, &["name"]);
        for (source, settings) in sources(volume) {
            let location = Location::Volume { source };
            let text = |path: &[&str]| tree::text(settings, path);
            match source {
                "secret" | "azureFile" => self.add(Kind::Secret, text(&["secretName"]), location),
                "configMap" => self.add(Kind::ConfigMap, text(&["name"]), location),
                "persistentVolumeClaim" => self.add(Kind::VolumeClaim, text(&["claimName"]), location),
                "ephemeral" => self.add(Kind::VolumeClaim, ephemeral_claim(pod, name), location),
                "glusterfs" => self.add(Kind::Endpoints, text(&["endpoints"]), location),
                "csi" => {
                    self.add(Kind::CsiDriver, text(&["driver"]), location);
                    self.add_if_named(Kind::Secret, text(&["nodePublishSecretRef", "name"]), location);
                }
                "cephfs" | "cinder" | "flexVolume" | "iscsi" | "rbd" | "scaleIO" | "storageos" => {
                    self.add_if_named(Kind::Secret, text(&["secretRef", "name"]), location);
                }
                "projected" => self.projected(name, settings, location),
                _ if SELF_CONTAINED.contains(&source) => {}
                _ => self.add(Kind::UnknownVolume, name, location),
            }
        }
    }

    fn projected(&mut self, volume: &'a str, projected: &'a Value, location: Location<'a>) {
        for projection in tree::list(projected, &["sources"]) {
            if sources(projection).next().is_none() {
                self.add(Kind::UnknownVolume, volume, location);
            }
            for (source, settings) in sources(projection) {
                let text = |field: &str| tree::text(settings, &[field]);
                match source {
                    "secret" => self.add(Kind::Secret, text("name"), location),
                    "configMap" => self.add(Kind::ConfigMap, text("name"), location),
                    "serviceAccountToken" => self.add(Kind::Token, text("audience"), location),
                    "clusterTrustBundle" => self.add(Kind::TrustBundle, text("name"), location),
                    "podCertificate" => self.add(Kind::CertificateSigner, text("signerName"), location),
                    "downwardAPI" => {}
                    _ => self.add(Kind::UnknownVolume, volume, location),
                }
            }
        }
    }

    /// Collects the pod's ResourceClaims. A generated claim in the status counts only if the spec has a template for
    /// it.
    fn resource_claims(&mut self, pod: &'a Value) {
        let location = Location::Elsewhere;
        let mut generated = BTreeSet::new();
        for claim in tree::list(pod, &["spec", "resourceClaims"]) {
            match tree::text(claim, &["resourceClaimName"]) {
                "" => {
                    generated.insert(tree::text(claim, &["name"]));
                    let template = tree::text(claim, &["resourceClaimTemplateName"]);
                    self.add(Kind::ResourceClaimTemplate, template, location);
                }
                name => self.add(Kind::ResourceClaim, name, location),
            }
        }
        let statuses = tree::list(pod, &["status", "resourceClaimStatuses"]).iter();
        let statuses = statuses.filter(|status| generated.remove(tree::text(status, &["name"])));
        for status in statuses.chain(tree::at(pod, &["status", "extendedResourceClaimStatus"])) {
            self.add_if_named(
                Kind::ResourceClaim,
                tree::text(status, &["resourceClaimName"]),
                location,
            );
        }
    }
}

/// Returns the source fields that are set in a volume or projection. A valid one has exactly one.
fn sources(holder: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let fields = holder.as_object().into_iter().flatten();
    fields
        .filter(|(_, value)| value.is_object())
        .map(|(field, value)| (field.as_str(), value))
}

/// Returns the PVC name of an ephemeral volume. The pod's name is truncated, because admission sees unvalidated pods.
fn ephemeral_claim(pod: &Value, volume: &str) -> String {
    format!("{:.253}-{volume}", tree::name(pod))
}

#[cfg(test)]
mod tests {
    use super::{Kind, references};
    use serde_json::{Value, json};

    fn names(pod: &Value, kind: Kind) -> Vec<String> {
        let found = references(pod)
            .into_iter()
            .filter(|reference| reference.kind == kind);
        found.map(|reference| reference.name.into_owned()).collect()
    }

    #[test]
    fn a_volume_source_that_is_not_listed_counts_as_a_reference() {
        let pod = json!({"spec": {"volumes": [{"name": "a", "future": {}}, {"name": "b", "emptyDir": {}},
            {"name": "c", "projected": {"sources": [{"future": {}}, {"downwardAPI": {}}]}}]}});
        assert_eq!(names(&pod, Kind::UnknownVolume), ["a", "c"]);
    }

    #[test]
    fn the_status_names_claims_only_for_templates_and_extended_resources() {
        let status = |name: &str| json!({"name": name, "resourceClaimName": format!("for-{name}")});
        let pod = json!({
            "spec": {"resourceClaims": [{"name": "a", "resourceClaimName": "named"},
                {"name": "b", "resourceClaimTemplateName": "t"}]},
            "status": {"resourceClaimStatuses": [status("a"), status("b"), status("c")],
                "extendedResourceClaimStatus": {"resourceClaimName": "extended"}}});
        assert_eq!(names(&pod, Kind::ResourceClaim), ["named", "for-b", "extended"]);
    }
}
