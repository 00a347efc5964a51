//! The objects that an object names, and can't work without.

use crate::context::{metadata, selector};
use crate::kind::{self, Kind};
use crate::report::Reference;
use jsontree::Value;
use kuberules::names::SUBDOMAIN_MAX;
use kuberules::selector::Selector;
use kubeview::admissionregistration_v1::{ValidatingAdmissionPolicyBinding, ValidatingWebhookConfiguration};
use kubeview::apiextensions_v1::CustomResourceDefinition;
use kubeview::apiregistration_v1::APIService;
use kubeview::apps_v1::Deployment;
use kubeview::autoscaling_v2::HorizontalPodAutoscaler;
use kubeview::batch_v1::CronJob;
use kubeview::core_v1::{KeyToPath, Pod, PodSpec, PodTemplateSpec, Service};
use kubeview::networking_v1::{Ingress, IngressServiceBackend};
use kubeview::rbac_v1::RoleBinding;
use kubeview::{List, View};
use std::collections::{BTreeMap, BTreeSet};

/// Objects, each with the keys that it must have.
#[derive(Default)]
pub(crate) struct Needs<'a>(pub BTreeMap<Reference, BTreeSet<&'a str>>);

pub(crate) fn needs(object: &Value) -> Needs<'_> {
    let namespace = metadata(object).namespace();
    let mut needs = Needs::default();
    match Kind::from_object(object) {
        kind::POD => needs.for_pod(namespace, Pod::new(object).spec()),
        kind::INGRESS => {
            for backend in backends(object) {
                needs.add(kind::SERVICE, namespace, backend.name());
            }
            for tls in Ingress::new(object).spec().tls() {
                needs.keys(
                    kind::SECRET.named(namespace, tls.secret_name()),
                    None,
                    &["tls.crt", "tls.key"],
                );
            }
        }
        kind::AUTOSCALER => {
            let target = HorizontalPodAutoscaler::new(object).spec().scale_target_ref();
            needs.add(
                Kind(target.api_version(), target.kind()),
                namespace,
                target.name(),
            );
        }
        kind::ROLE_BINDING | kind::CLUSTER_ROLE_BINDING => needs.for_binding(RoleBinding::new(object)),
        kind::MUTATING_WEBHOOKS | kind::VALIDATING_WEBHOOKS => {
            for webhook in ValidatingWebhookConfiguration::new(object).webhooks() {
                let service = webhook.client_config().service();
                needs.add(kind::SERVICE, service.namespace(), service.name());
            }
        }
        kind::API_SERVICE => {
            let service = APIService::new(object).spec().service();
            needs.add(kind::SERVICE, service.namespace(), service.name());
        }
        kind::CRD => {
            let webhook = CustomResourceDefinition::new(object)
                .spec()
                .conversion()
                .webhook();
            let service = webhook.client_config().service();
            needs.add(kind::SERVICE, service.namespace(), service.name());
        }
        Kind(version @ "admissionregistration.k8s.io/v1", name) if name.ends_with("Binding") => {
            let policy = ValidatingAdmissionPolicyBinding::new(object).spec().policy_name();
            needs.add(Kind(version, name.trim_end_matches("Binding")), "", policy);
        }
        kind::CLAIM => needs.by_convention(namespace, "sourceRef", &object["spec"]["dataSource"]),
        // A released volume still names its former claim.
        kind::VOLUME => {}
        _ => match template(object) {
            Some(template) => needs.for_pod(namespace, template.spec()),
            None => needs.by_convention(namespace, "spec", &object["spec"]),
        },
    }
    needs
}

pub(crate) fn template(workload: &Value) -> Option<PodTemplateSpec<'_>> {
    match Kind::from_object(workload) {
        kind::DEPLOYMENT
        | kind::REPLICA_SET
        | kind::STATEFUL_SET
        | kind::DAEMON_SET
        | kind::JOB
        | kind::REPLICATION_CONTROLLER => Some(Deployment::new(workload).spec().template()),
        kind::CRON_JOB => Some(CronJob::new(workload).spec().job_template().spec().template()),
        _ => None,
    }
}

/// Returns the selector of the pods that an object manages or serves.
pub(crate) fn pod_selector(object: &Value) -> Option<Selector> {
    match Kind::from_object(object) {
        kind::SERVICE | kind::REPLICATION_CONTROLLER => {
            let labels = Service::new(object).spec().selector();
            (!labels.is_empty()).then(|| Selector::from_labels(labels.iter()))
        }
        kind::DEPLOYMENT
        | kind::REPLICA_SET
        | kind::STATEFUL_SET
        | kind::DAEMON_SET
        | kind::JOB
        | kind::DISRUPTION_BUDGET => Some(selector(Deployment::new(object).spec().selector())),
        _ => None,
    }
}

pub(crate) fn backends(ingress: &Value) -> impl Iterator<Item = IngressServiceBackend<'_>> {
    let spec = Ingress::new(ingress).spec();
    let paths = spec.rules().iter().flat_map(|rule| rule.http().paths());
    let all = paths.map(|path| path.backend()).chain([spec.default_backend()]);
    all.filter_map(|backend| backend.service().present())
}

/// Returns the claims of a pod, including those of its ephemeral volumes.
pub(crate) fn claims(pod: &Value) -> Vec<Reference> {
    let metadata = metadata(pod);
    let names = Pod::new(pod).spec().volumes().iter().filter_map(|volume| {
        if volume.ephemeral().is_set() {
            Some(format!("{}-{}", metadata.name(), volume.name()))
        } else {
            Some(
                volume
                    .persistent_volume_claim()
                    .present()?
                    .claim_name()
                    .to_owned(),
            )
        }
    });
    names
        .map(|name| kind::CLAIM.named(metadata.namespace(), &name))
        .collect()
}

impl<'a> Needs<'a> {
    fn add(&mut self, kind: Kind<'_>, namespace: &str, name: &str) {
        self.keys(kind.named(namespace, name), None, &[]);
    }

    fn keys(&mut self, object: Reference, optional: Option<bool>, keys: &[&'a str]) {
        if (1..=SUBDOMAIN_MAX).contains(&object.name.len()) && optional != Some(true) {
            self.0.entry(object).or_default().extend(keys);
        }
    }

    fn for_pod(&mut self, namespace: &str, spec: PodSpec<'a>) {
        let map = |name| kind::CONFIG_MAP.named(namespace, name);
        let secret = |name| kind::SECRET.named(namespace, name);
        let keys = |items: List<'a, KeyToPath<'a>>| items.iter().map(KeyToPath::key).collect::<Vec<_>>();
        self.add(kind::SERVICE_ACCOUNT, namespace, spec.service_account_name());
        // Admission has already copied the priority into a pod.
        if spec.priority().is_none() {
            self.add(kind::PRIORITY_CLASS, "", spec.priority_class_name());
        }
        self.add(kind::RUNTIME_CLASS, "", spec.runtime_class_name().unwrap_or(""));
        for claim in spec.resource_claims() {
            self.add(
                kind::RESOURCE_CLAIM,
                namespace,
                claim.resource_claim_name().unwrap_or(""),
            );
            self.add(
                kind::RESOURCE_CLAIM_TEMPLATE,
                namespace,
                claim.resource_claim_template_name().unwrap_or(""),
            );
        }
        for volume in spec.volumes() {
            self.add(
                kind::CLAIM,
                namespace,
                volume.persistent_volume_claim().claim_name(),
            );
            let source = volume.config_map();
            self.keys(map(source.name()), source.optional(), &keys(source.items()));
            let source = volume.secret();
            self.keys(
                secret(source.secret_name()),
                source.optional(),
                &keys(source.items()),
            );
            for projection in volume.projected().sources() {
                let source = projection.config_map();
                self.keys(map(source.name()), source.optional(), &keys(source.items()));
                let source = projection.secret();
                self.keys(secret(source.name()), source.optional(), &keys(source.items()));
            }
        }
        for container in spec.all_containers() {
            for from in container.env_from() {
                self.keys(
                    map(from.config_map_ref().name()),
                    from.config_map_ref().optional(),
                    &[],
                );
                self.keys(
                    secret(from.secret_ref().name()),
                    from.secret_ref().optional(),
                    &[],
                );
            }
            for from in container
                .env()
                .iter()
                .filter_map(|variable| variable.value_from().present())
            {
                let source = from.config_map_key_ref();
                self.keys(map(source.name()), source.optional(), &[source.key()]);
                let source = from.secret_key_ref();
                self.keys(secret(source.name()), source.optional(), &[source.key()]);
            }
        }
    }

    fn for_binding(&mut self, binding: RoleBinding<'_>) {
        let metadata = binding.metadata();
        // The default bindings name the accounts of components that needn't run.
        if metadata.labels().contains_key("kubernetes.io/bootstrapping") {
            return;
        }
        match binding.role_ref().kind() {
            "Role" => self.add(kind::ROLE, metadata.namespace(), binding.role_ref().name()),
            _ => self.add(kind::CLUSTER_ROLE, "", binding.role_ref().name()),
        }
        for subject in binding
            .subjects()
            .iter()
            .filter(|subject| subject.kind() == "ServiceAccount")
        {
            let namespace = Some(subject.namespace()).filter(|given| !given.is_empty());
            let namespace = namespace.unwrap_or(metadata.namespace());
            // Metrics adapters bind this account of kube-controller-manager. Our autoscaler doesn't need it.
            if (namespace, subject.name()) != ("kube-system", "horizontal-pod-autoscaler") {
                self.add(kind::SERVICE_ACCOUNT, namespace, subject.name());
            }
        }
    }

    /// Finds the fields that the API conventions call references: `secretRef`, `issuerRef`,
    /// `backendRefs` and the like.
    fn by_convention(&mut self, namespace: &str, field: &str, value: &Value) {
        for item in value.as_array().into_iter().flatten() {
            self.by_convention(namespace, field, item);
        }
        let Some(fields) = value.as_object() else { return };
        let Some(stem) = field.strip_suffix("Ref").or(field.strip_suffix("Refs")) else {
            for (field, value) in fields {
                self.by_convention(namespace, field, value);
            }
            return;
        };
        let text = |name: &str| value[name].as_str();
        let version = match (text("apiVersion"), text("apiGroup").or(text("group"))) {
            (Some(version), _) => version.to_owned(),
            (None, None | Some("")) => "v1".to_owned(),
            (None, Some(group)) => format!("{group}/v1"),
        };
        let stem = stem.trim_end_matches("Key").to_lowercase();
        let kind = match text("kind") {
            Some(kind) => Kind(&version, kind),
            None if stem.ends_with("secret") => kind::SECRET,
            None if stem.ends_with("configmap") => kind::CONFIG_MAP,
            None => return,
        };
        let object = kind.named(text("namespace").unwrap_or(namespace), text("name").unwrap_or(""));
        self.keys(object, value["optional"].as_bool(), &[]);
    }
}
