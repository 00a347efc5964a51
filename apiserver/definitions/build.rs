//! Writes the table of definitions, sorted by name.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use k8s_openapi::schemars::SchemaGenerator;
use k8s_openapi::schemars::generate::SchemaSettings;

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

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.transforms.clear();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();
    add_roots(&mut generator);
    let mut table = String::new();
    for (name, definition) in BTreeMap::from_iter(generator.take_definitions(false)) {
        let packed = lz4_flex::block::compress_prepend_size(definition.to_string().as_bytes());
        writeln!(table, "({name:?}, b\"{}\"),", packed.escape_ascii())?;
    }
    let file = Path::new(&std::env::var("OUT_DIR")?).join("table.rs");
    Ok(std::fs::write(file, format!("&[{table}]"))?)
}
