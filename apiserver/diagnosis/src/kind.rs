//! The kinds that rules name.

use crate::report::Reference;
use jsontree::Value;
use kubeview::{Object, View};

/// An `apiVersion` and a `kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kind<'a>(pub &'a str, pub &'a str);

impl<'a> Kind<'a> {
    pub fn from_object(object: &'a Value) -> Self {
        let object = Object::new(object);
        Self(object.api_version(), object.kind())
    }

    pub fn group(self) -> &'a str {
        self.0.split_once('/').map_or("", |(group, _)| group)
    }

    pub fn named(self, namespace: &str, name: &str) -> Reference {
        Reference {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            kind: self.1.to_owned(),
            api_version: self.0.to_owned(),
        }
    }
}

impl Reference {
    pub fn to(object: &Value) -> Self {
        let metadata = Object::new(object).metadata();
        Kind::from_object(object).named(metadata.namespace(), metadata.name())
    }

    pub fn kind(&self) -> Kind<'_> {
        Kind(&self.api_version, &self.kind)
    }
}

pub const POD: Kind<'_> = Kind("v1", "Pod");
pub const NODE: Kind<'_> = Kind("v1", "Node");
pub const NAMESPACE: Kind<'_> = Kind("v1", "Namespace");
pub const SERVICE: Kind<'_> = Kind("v1", "Service");
pub const SERVICE_ACCOUNT: Kind<'_> = Kind("v1", "ServiceAccount");
pub const SECRET: Kind<'_> = Kind("v1", "Secret");
pub const CONFIG_MAP: Kind<'_> = Kind("v1", "ConfigMap");
pub const CLAIM: Kind<'_> = Kind("v1", "PersistentVolumeClaim");
pub const VOLUME: Kind<'_> = Kind("v1", "PersistentVolume");
pub const REPLICATION_CONTROLLER: Kind<'_> = Kind("v1", "ReplicationController");
pub const QUOTA: Kind<'_> = Kind("v1", "ResourceQuota");
pub const ENDPOINTS: Kind<'_> = Kind("v1", "Endpoints");
pub const EVENT: Kind<'_> = Kind("v1", "Event");
pub const DEPLOYMENT: Kind<'_> = Kind("apps/v1", "Deployment");
pub const REPLICA_SET: Kind<'_> = Kind("apps/v1", "ReplicaSet");
pub const STATEFUL_SET: Kind<'_> = Kind("apps/v1", "StatefulSet");
pub const DAEMON_SET: Kind<'_> = Kind("apps/v1", "DaemonSet");
pub const CONTROLLER_REVISION: Kind<'_> = Kind("apps/v1", "ControllerRevision");
pub const JOB: Kind<'_> = Kind("batch/v1", "Job");
pub const CRON_JOB: Kind<'_> = Kind("batch/v1", "CronJob");
pub const ENDPOINT_SLICE: Kind<'_> = Kind("discovery.k8s.io/v1", "EndpointSlice");
pub const INGRESS: Kind<'_> = Kind("networking.k8s.io/v1", "Ingress");
pub const INGRESS_CLASS: Kind<'_> = Kind("networking.k8s.io/v1", "IngressClass");
pub const NETWORK_POLICY: Kind<'_> = Kind("networking.k8s.io/v1", "NetworkPolicy");
pub const STORAGE_CLASS: Kind<'_> = Kind("storage.k8s.io/v1", "StorageClass");
pub const VOLUME_ATTACHMENT: Kind<'_> = Kind("storage.k8s.io/v1", "VolumeAttachment");
pub const AUTOSCALER: Kind<'_> = Kind("autoscaling/v2", "HorizontalPodAutoscaler");
pub const DISRUPTION_BUDGET: Kind<'_> = Kind("policy/v1", "PodDisruptionBudget");
pub const ROLE: Kind<'_> = Kind("rbac.authorization.k8s.io/v1", "Role");
pub const CLUSTER_ROLE: Kind<'_> = Kind("rbac.authorization.k8s.io/v1", "ClusterRole");
pub const ROLE_BINDING: Kind<'_> = Kind("rbac.authorization.k8s.io/v1", "RoleBinding");
pub const CLUSTER_ROLE_BINDING: Kind<'_> = Kind("rbac.authorization.k8s.io/v1", "ClusterRoleBinding");
pub const MUTATING_WEBHOOKS: Kind<'_> =
    Kind("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration");
pub const VALIDATING_WEBHOOKS: Kind<'_> = Kind(
    "admissionregistration.k8s.io/v1",
    "ValidatingWebhookConfiguration",
);
pub const API_SERVICE: Kind<'_> = Kind("apiregistration.k8s.io/v1", "APIService");
pub const CRD: Kind<'_> = Kind("apiextensions.k8s.io/v1", "CustomResourceDefinition");
pub const CSR: Kind<'_> = Kind("certificates.k8s.io/v1", "CertificateSigningRequest");
pub const LEASE: Kind<'_> = Kind("coordination.k8s.io/v1", "Lease");
pub const PRIORITY_CLASS: Kind<'_> = Kind("scheduling.k8s.io/v1", "PriorityClass");
pub const RUNTIME_CLASS: Kind<'_> = Kind("node.k8s.io/v1", "RuntimeClass");
pub const RESOURCE_CLAIM: Kind<'_> = Kind("resource.k8s.io/v1", "ResourceClaim");
pub const RESOURCE_CLAIM_TEMPLATE: Kind<'_> = Kind("resource.k8s.io/v1", "ResourceClaimTemplate");
