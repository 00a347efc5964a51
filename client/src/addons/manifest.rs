//! Builds the objects of an add-on from its files, and adds what all add-ons have in common.

use super::catalog::Addon;
use super::cluster_dns::ClusterDns;
use super::images::Images;
use anyhow::Context as _;
use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvVar, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    PodTemplateSpec,
};
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kuberules::built_in::DNS_NAME;
use nodeagent_server::SIMULATED_LABEL;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fmt;

/// This namespace always exists. One of an add-on's own would have to be deleted with whatever
/// users put there.
pub const NAMESPACE: &str = "kube-system";
/// The label that marks an object as part of an add-on. Its value is the add-on's name.
pub const ADDON_LABEL: &str = "trireme.io/addon";
pub const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";
/// The annotation that restarts an add-on's pods when its files change.
pub const FILES_HASH: &str = "trireme.io/files-hash";

pub const CLAIM: &str = "PersistentVolumeClaim";
pub const INGRESS_CLASS: &str = "IngressClass";
const CLUSTER_SCOPED: [&str; 5] = [
    "ClusterRole",
    "ClusterRoleBinding",
    INGRESS_CLASS,
    ADMISSION_POLICY,
    ADMISSION_BINDING,
];
const ADMISSION_POLICY: &str = "ValidatingAdmissionPolicy";
const ADMISSION_BINDING: &str = "ValidatingAdmissionPolicyBinding";

#[derive(Clone)]
pub struct Object {
    pub resource: ApiResource,
    /// The object, without its pod template.
    body: DynamicObject,
    /// The pod template of a Deployment or DaemonSet.
    pub template: Option<PodTemplateSpec>,
}

impl Object {
    fn new(addon: &Addon, mut body: DynamicObject) -> anyhow::Result<Self> {
        let kind = GroupVersionKind::try_from(body.types.as_ref().context("an object has no kind")?)?;
        if !CLUSTER_SCOPED.contains(&kind.kind.as_str()) {
            body.metadata.namespace = Some(NAMESPACE.to_owned());
        }
        body.labels_mut()
            .insert(ADDON_LABEL.to_owned(), addon.name.to_owned());
        let template = body.data.pointer_mut("/spec/template");
        let mut template: Option<PodTemplateSpec> = template
            .map(|template| kubekinds::from_value(&template.take()))
            .transpose()?;
        if let Some(template) = &mut template {
            complete(template, addon);
        }
        Ok(Self {
            resource: ApiResource::from_gvk(&kind),
            body,
            template,
        })
    }

    pub fn name(&self) -> &str {
        self.body.metadata.name.as_deref().unwrap_or_default()
    }

    pub fn namespace(&self) -> Option<&str> {
        self.body.metadata.namespace.as_deref()
    }

    pub fn is(&self, kind: &str) -> bool {
        self.resource.kind == kind
    }

    pub fn is_dns_service(&self) -> bool {
        self.is("Service") && self.name() == DNS_NAME
    }

    pub fn is_policy(&self) -> bool {
        self.is("NetworkPolicy") || self.is(ADMISSION_POLICY) || self.is(ADMISSION_BINDING)
    }

    /// The object as it is sent to the API server.
    pub fn whole(&self) -> anyhow::Result<DynamicObject> {
        let mut whole = self.body.clone();
        if let Some(template) = &self.template {
            whole.data["spec"]["template"] = serde_json::to_value(template)?;
        }
        Ok(whole)
    }
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} `{}`", self.resource.kind, self.name())
    }
}

#[derive(Clone)]
pub struct Manifest {
    pub objects: Vec<Object>,
}

impl Manifest {
    pub fn new(addon: &Addon) -> anyhow::Result<Self> {
        let mut objects = Vec::new();
        if !addon.files.is_empty() {
            let files = json!({
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": {"name": format!("trireme-{}", addon.name)},
                "data": addon.files.iter().copied().collect::<BTreeMap<_, _>>(),
            });
            objects.push(Object::new(addon, serde_json::from_value(files)?)?);
        }
        for document in addon.objects.split("\n---\n") {
            let body = serde_json::from_value(yaml::from_slice_strict(document.as_bytes())?)?;
            objects.push(Object::new(addon, body)?);
        }
        Ok(Self { objects })
    }

    /// The images of all containers, each once.
    pub fn images(&self) -> Vec<String> {
        images_of(self.objects.iter().filter_map(|object| object.template.as_ref()))
    }

    pub fn replace_images(&mut self, images: &Images) {
        for container in self.containers() {
            container.image = container.image.as_deref().map(|public| images.instead_of(public));
        }
    }

    /// Makes the Ingress controller serve only Ingresses that name its class, because another
    /// class is the default.
    pub fn give_up_default_class(&mut self) {
        let Some(class) = self.objects.iter_mut().find(|object| object.is(INGRESS_CLASS)) else {
            return;
        };
        class.body.annotations_mut().remove(DEFAULT_CLASS);
        let flag = format!("--providers.kubernetesingress.ingressclass={}", class.name());
        for container in self.containers() {
            container.args.get_or_insert_default().push(flag.clone());
        }
    }

    /// Gives the DNS Service its address, and the containers the variable `CLUSTER_DOMAIN`.
    pub fn set_cluster_dns(&mut self, dns: &ClusterDns) {
        for service in self.objects.iter_mut().filter(|object| object.is_dns_service()) {
            service.body.data["spec"]["clusterIP"] = dns.address.to_string().into();
        }
        for container in self.containers() {
            container.env.get_or_insert_default().push(EnvVar {
                name: "CLUSTER_DOMAIN".to_owned(),
                value: Some(dns.domain.clone()),
                value_from: None,
            });
        }
    }

    fn containers(&mut self) -> impl Iterator<Item = &mut Container> {
        let objects = self.objects.iter_mut();
        let pods = objects.filter_map(|object| object.template.as_mut()?.spec.as_mut());
        pods.flat_map(|pod| &mut pod.containers)
    }
}

/// Labels a pod template, ties it to the add-on's files, and keeps it on real Linux nodes.
fn complete(template: &mut PodTemplateSpec, addon: &Addon) {
    let mut hash = Sha256::new();
    for (_, content) in addon.files {
        hash.update(content);
    }
    let metadata = template.metadata.get_or_insert_default();
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(ADDON_LABEL.to_owned(), addon.name.to_owned());
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(FILES_HASH.to_owned(), hex::encode(&hash.finalize()[..8]));

    let real = NodeSelectorTerm {
        match_expressions: Some(vec![NodeSelectorRequirement {
            key: SIMULATED_LABEL.to_owned(),
            operator: "DoesNotExist".to_owned(),
            values: None,
        }]),
        match_fields: None,
    };
    let pod = template.spec.get_or_insert_default();
    pod.node_selector = Some([("kubernetes.io/os".to_owned(), "linux".to_owned())].into());
    pod.affinity = Some(Affinity {
        node_affinity: Some(NodeAffinity {
            required_during_scheduling_ignored_during_execution: Some(NodeSelector {
                node_selector_terms: vec![real],
            }),
            ..NodeAffinity::default()
        }),
        ..Affinity::default()
    });
}

/// The images of the containers of these pods, each once.
pub fn images_of<'a>(templates: impl Iterator<Item = &'a PodTemplateSpec>) -> Vec<String> {
    let pods = templates.filter_map(|template| template.spec.as_ref());
    let containers = pods.flat_map(|pod| &pod.containers);
    let mut images: Vec<_> = containers
        .filter_map(|container| container.image.clone())
        .collect();
    images.sort();
    images.dedup();
    images
}
