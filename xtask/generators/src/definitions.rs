//! The OpenAPI definitions of built-in types, from the code with which `k8s-openapi` builds them.

use k8s_openapi::schemars::SchemaGenerator;
use k8s_openapi::schemars::generate::SchemaSettings;
use std::collections::BTreeMap;

/// Lists the top-level types of requests and responses.
/// The types that they reference are included automatically.
macro_rules! roots {
    ($($($path:ident)::+: $($name:ident),+;)+) => {
        fn add_roots(generator: &mut SchemaGenerator) {
            $({
                use k8s_openapi::$($path)::+ as package;
                $(generator.subschema_for::<package::$name>();)+
            })+
        }
    };
}

roots! {
    api::admissionregistration::v1: MutatingAdmissionPolicy,
        MutatingAdmissionPolicyBinding, MutatingWebhookConfiguration, ValidatingAdmissionPolicy,
        ValidatingAdmissionPolicyBinding, ValidatingWebhookConfiguration;
    api::apps::v1: ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet;
    api::authentication::v1: SelfSubjectReview, TokenRequest, TokenReview;
    api::authorization::v1: LocalSubjectAccessReview, SelfSubjectAccessReview,
        SelfSubjectRulesReview, SubjectAccessReview;
    api::autoscaling::v1: HorizontalPodAutoscaler, Scale;
    api::autoscaling::v2: HorizontalPodAutoscaler;
    api::batch::v1: CronJob, Job;
    api::certificates::v1: CertificateSigningRequest;
    api::coordination::v1: Lease;
    api::core::v1: Binding, ComponentStatus, ConfigMap, Endpoints, Event, LimitRange, Namespace, Node,
        PersistentVolume, PersistentVolumeClaim, Pod, PodTemplate, ReplicationController, ResourceQuota, Secret,
        Service, ServiceAccount;
    api::discovery::v1: EndpointSlice;
    api::events::v1: Event;
    api::flowcontrol::v1: FlowSchema, PriorityLevelConfiguration;
    api::networking::v1: IPAddress, Ingress, IngressClass, NetworkPolicy, ServiceCIDR;
    api::node::v1: RuntimeClass;
    api::policy::v1: Eviction, PodDisruptionBudget;
    api::rbac::v1: ClusterRole, ClusterRoleBinding, Role, RoleBinding;
    api::resource::v1: DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice;
    api::scheduling::v1: PriorityClass;
    api::storage::v1: CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment,
        VolumeAttributesClass;
    apiextensions_apiserver::pkg::apis::apiextensions::v1: CustomResourceDefinition;
    apimachinery::pkg::apis::meta::v1: APIGroup, APIGroupList, APIResourceList, APIVersions, DeleteOptions, Status;
    apimachinery::pkg::version: Info;
    kube_aggregator::pkg::apis::apiregistration::v1: APIService;
}

/// Returns one line for each definition: its name, a space, and its JSON. They are sorted by name.
pub fn table() -> String {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.transforms.clear();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();
    add_roots(&mut generator);
    let sorted: BTreeMap<_, _> = generator.take_definitions(false).into_iter().collect();
    sorted
        .iter()
        .map(|(name, definition)| format!("{name} {definition}\n"))
        .collect()
}
