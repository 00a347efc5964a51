//! Lists the API objects that a pod references.
//!
//! The node authorizer grants access by this list, and admission rejects mirror pods by the same list, so a
//! mirror pod can't reference anything that would grant access. An unknown volume source counts as a
//! reference. Follows `VisitPodSecretNames` and `HasAPIObjectReference` in `pkg/api/pod/util.go` of
//! Kubernetes 1.36.

use jsontree::Value;
use kubeview::core_v1::{
    Container, Pod, PodSpec, ProjectedVolumeSource, RBDVolumeSource, Volume, VolumeProjection,
};
use kubeview::{Field, List, View};
use std::borrow::Cow;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference<'a> {
    pub kind: Kind,
    /// The object's name, which may be empty. Namespaced objects are in the pod's namespace.
    pub name: Cow<'a, str>,
    pub location: Location<'a>,
}

/// The kind of a referenced object. If a pod references several kinds, errors report the first
/// one in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    ServiceAccount,
    Secret,
    ConfigMap,
    ResourceClaim,
    ResourceClaimTemplate,
    VolumeClaim,
    CsiDriver,
    Endpoints,
    /// A token of the pod's service account. The reference's name is the token's audience.
    Token,
    TrustBundle,
    CertificateSigner,
    /// A volume with an unknown source. The reference's name is the volume's name.
    UnknownVolume,
}

/// Where in the pod a reference occurs, in as much detail as the checks need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location<'a> {
    PullSecret {
        index: usize,
    },
    /// In a container's environment. `list` is the spec field that lists the container.
    /// `variable` is `None` for `envFrom`.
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
const SELF_CONTAINED: [Field<Volume>; 15] = [
    Volume::AWS_ELASTIC_BLOCK_STORE,
    Volume::AZURE_DISK,
    Volume::DOWNWARD_API,
    Volume::EMPTY_DIR,
    Volume::FC,
    Volume::FLOCKER,
    Volume::GCE_PERSISTENT_DISK,
    Volume::GIT_REPO,
    Volume::HOST_PATH,
    Volume::IMAGE,
    Volume::NFS,
    Volume::PHOTON_PERSISTENT_DISK,
    Volume::PORTWORX_VOLUME,
    Volume::QUOBYTE,
    Volume::VSPHERE_VOLUME,
];

/// Volume sources whose only reference is an optional `secretRef`.
const WITH_SECRET: [Field<Volume>; 7] = [
    Volume::CEPHFS,
    Volume::CINDER,
    Volume::FLEX_VOLUME,
    Volume::ISCSI,
    Volume::RBD,
    Volume::SCALE_IO,
    Volume::STORAGEOS,
];

/// `NodeGraph::reads_only_spec` must know every reference outside of the spec.
pub fn references(pod: &Value) -> Vec<Reference<'_>> {
    let pod = Pod::new(pod);
    let mut found = Collector::default();
    let spec = pod.spec();
    found.add_if_named(
        Kind::ServiceAccount,
        spec.service_account_name(),
        Location::Elsewhere,
    );
    for volume in spec.volumes() {
        found.volume(pod, volume);
    }
    for list in PodSpec::CONTAINER_LISTS {
        for container in spec.get_as::<List<Container>>(list) {
            found.environment(list.name(), container);
        }
    }
    for (index, secret) in spec.image_pull_secrets().iter().enumerate() {
        found.add_if_named(Kind::Secret, secret.name(), Location::PullSecret { index });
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

    fn environment(&mut self, list: &'static str, container: Container<'a>) {
        // The name of each field that is read below has one of these words.
        // Most stored containers stay unparsed.
        let json = container.raw().unwrap_or_default();
        if !json.may_mention("secret") && !json.may_mention("configMap") {
            return;
        }
        let location = |variable| Location::Environment {
            list,
            container: container.name(),
            variable,
        };
        let variables = container.env().iter();
        for variable in variables.filter(|variable| variable.raw().unwrap_or_default().may_mention("KeyRef"))
        {
            let source = variable.value_from();
            let location = location(Some(variable.name()));
            self.add_if_named(Kind::Secret, source.secret_key_ref().name(), location);
            self.add_if_named(Kind::ConfigMap, source.config_map_key_ref().name(), location);
        }
        for source in container.env_from() {
            self.add_if_named(Kind::Secret, source.secret_ref().name(), location(None));
            self.add_if_named(Kind::ConfigMap, source.config_map_ref().name(), location(None));
        }
    }

    fn volume(&mut self, pod: Pod<'_>, volume: Volume<'a>) {
        for (source, settings) in sources(volume) {
            let location = Location::Volume { source };
            let is = |field: Field<Volume>| field.name() == source;
            let named = [
                (Volume::SECRET, Kind::Secret, volume.secret().secret_name()),
                (
                    Volume::AZURE_FILE,
                    Kind::Secret,
                    volume.azure_file().secret_name(),
                ),
                (Volume::CONFIG_MAP, Kind::ConfigMap, volume.config_map().name()),
                (
                    Volume::PERSISTENT_VOLUME_CLAIM,
                    Kind::VolumeClaim,
                    volume.persistent_volume_claim().claim_name(),
                ),
                (Volume::GLUSTERFS, Kind::Endpoints, volume.glusterfs().endpoints()),
            ];
            if let Some((_, kind, name)) = named.into_iter().find(|(field, ..)| is(*field)) {
                self.add(kind, name, location);
            } else if is(Volume::EPHEMERAL) {
                // Truncate the pod's name: admission runs before validation limits its length.
                let claim = format!("{:.253}-{}", pod.metadata().name(), volume.name());
                self.add(Kind::VolumeClaim, claim, location);
            } else if is(Volume::CSI) {
                self.add(Kind::CsiDriver, volume.csi().driver(), location);
                self.add_if_named(
                    Kind::Secret,
                    volume.csi().node_publish_secret_ref().name(),
                    location,
                );
            } else if is(Volume::PROJECTED) {
                self.projected(volume.name(), volume.projected(), location);
            } else if WITH_SECRET.into_iter().any(is) {
                let secret = RBDVolumeSource::new(settings).secret_ref();
                self.add_if_named(Kind::Secret, secret.name(), location);
            } else if !SELF_CONTAINED.into_iter().any(is) {
                self.add(Kind::UnknownVolume, volume.name(), location);
            }
        }
    }

    fn projected(&mut self, volume: &'a str, projected: ProjectedVolumeSource<'a>, location: Location<'a>) {
        use VolumeProjection as Projection;
        for part in projected.sources() {
            if sources(part).next().is_none() {
                self.add(Kind::UnknownVolume, volume, location);
            }
            let bundle = part.cluster_trust_bundle().name().unwrap_or_default();
            let named = [
                (Projection::SECRET, Kind::Secret, part.secret().name()),
                (Projection::CONFIG_MAP, Kind::ConfigMap, part.config_map().name()),
                (
                    Projection::SERVICE_ACCOUNT_TOKEN,
                    Kind::Token,
                    part.service_account_token().audience(),
                ),
                (Projection::CLUSTER_TRUST_BUNDLE, Kind::TrustBundle, bundle),
                (
                    Projection::POD_CERTIFICATE,
                    Kind::CertificateSigner,
                    part.pod_certificate().signer_name(),
                ),
            ];
            for (source, _) in sources(part).filter(|(source, _)| *source != Projection::DOWNWARD_API.name())
            {
                match named.iter().find(|(field, ..)| field.name() == source) {
                    Some(&(_, kind, name)) => self.add(kind, name, location),
                    None => self.add(Kind::UnknownVolume, volume, location),
                }
            }
        }
    }

    /// Collects the pod's ResourceClaims. A generated claim that the pod's status names is included only if
    /// the spec has a matching entry with a claim template.
    fn resource_claims(&mut self, pod: Pod<'a>) {
        let location = Location::Elsewhere;
        let mut generated = BTreeSet::new();
        for claim in pod.spec().resource_claims() {
            match claim.resource_claim_name().unwrap_or_default() {
                "" => {
                    generated.insert(claim.name());
                    let template = claim.resource_claim_template_name().unwrap_or_default();
                    self.add(Kind::ResourceClaimTemplate, template, location);
                }
                name => self.add(Kind::ResourceClaim, name, location),
            }
        }
        let statuses = pod.status().resource_claim_statuses().iter();
        let statuses = statuses.filter(|status| generated.remove(status.name()));
        let extended = pod
            .status()
            .extended_resource_claim_status()
            .resource_claim_name();
        for name in statuses
            .filter_map(|status| status.resource_claim_name())
            .chain([extended])
        {
            self.add_if_named(Kind::ResourceClaim, name, location);
        }
    }
}

/// Returns the source fields that are set in a volume or projection. A valid one has exactly one.
fn sources<'a>(holder: impl View<'a>) -> impl Iterator<Item = (&'a str, &'a Value)> {
    let fields = holder.raw().and_then(Value::as_object).into_iter().flatten();
    fields
        .filter(|(_, value)| value.is_object())
        .map(|(field, value)| (field.as_str(), value))
}

#[cfg(test)]
mod tests {
    use super::{Kind, references};
    use jsontree::{Value, json};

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

    #[test]
    fn each_reference_of_a_stored_container_is_found() {
        for container in [
            r#"{"env":[{"valueFrom":{"secretKeyRef":{"name":"a"}}}]}"#,
            r#"{"env":[{"valueFrom":{"configMapKeyRef":{"name":"a"}}}]}"#,
            r#"{"envFrom":[{"\u0073ecretRef":{"name":"a"}}]}"#,
            r#"{"envFrom":[{"configMapRef":{"name":"a"}}]}"#,
        ] {
            let text = format!(r#"{{"spec":{{"containers":[{container}]}}}}"#);
            let pod = jsontree::parse_lazily(text.as_bytes()).unwrap();
            assert_eq!(references(&pod).len(), 1, "{container}");
        }
    }
}
