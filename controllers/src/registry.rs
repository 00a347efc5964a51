//! Creates the controllers that the configuration enables.

use crate::autoscaling::AutoscalingController;
use crate::clusterrole_aggregation::ClusterRoleAggregation;
use crate::config::Config;
use crate::cronjob::CronJobController;
use crate::csr::{CsrApprovingController, CsrCleanerController, CsrSigningController};
use crate::daemonset::DaemonSetController;
use crate::deployment::DeploymentController;
use crate::device_taint_eviction::DeviceTaintEvictionController;
use crate::disruption::DisruptionController;
use crate::endpoints::{EndpointSliceController, EndpointSliceMirroringController, EndpointsController};
use crate::garbage_collector::{GarbageCollector, Monitor};
use crate::job::{JobController, TtlAfterFinishedController};
use crate::load_balancer::LoadBalancerController;
use crate::namespace::NamespaceController;
use crate::node_ipam::{ClusterRange, NodeIpamController};
use crate::node_lifecycle::NodeLifecycleController;
use crate::pod_gc::PodGcController;
use crate::quota::QuotaController;
use crate::replicaset::{ReplicaSetController, ReplicationControllerController};
use crate::resource_claim::ResourceClaimController;
use crate::root_ca::RootCaPublisher;
use crate::runner::{Controller, Informers};
use crate::service_cidr::ServiceCidrController;
use crate::serviceaccount::ServiceAccountController;
use crate::statefulset::StatefulSetController;
use crate::taint_eviction::TaintEvictionController;
use crate::token_cleaner::TokenCleaner;
use crate::volumes::{
    AttachedVolumes, AttachmentController, AttributesClassProtection, ClaimProtection,
    DefaultClassController, DirectoryProvisioner, EphemeralVolumeController, VolumeBinder, VolumeExpander,
    VolumeProtection,
};
use std::sync::Arc;
use support::Env;

pub(crate) fn controllers(
    config: &Config,
    env: &Env,
    client: &kube::Client,
    informers: &Informers,
) -> Vec<Arc<dyn Controller>> {
    let mut enabled = EnabledControllers {
        config,
        all: Vec::new(),
    };
    enabled.add("replicaset-controller", || {
        Arc::new(ReplicaSetController::new(informers))
    });
    enabled.add("replicationcontroller-controller", || {
        Arc::new(ReplicationControllerController::new(informers))
    });
    enabled.add("deployment-controller", || {
        Arc::new(DeploymentController::new(informers, env.injected_bug))
    });
    enabled.add("namespace-controller", || {
        Arc::new(NamespaceController::new(informers))
    });
    enabled.add("serviceaccount-controller", || {
        Arc::new(ServiceAccountController::new(informers))
    });
    if let Some(root_ca_pem) = &config.root_ca_pem {
        enabled.add("root-ca-certificate-publisher-controller", || {
            Arc::new(RootCaPublisher::new(informers, root_ca_pem))
        });
    }
    let monitor = Arc::new(Monitor::new(client.clone(), env.clone()));
    enabled.add("garbage-collector-controller", || {
        Arc::new(GarbageCollector::new(&monitor, env))
    });
    enabled.add("resourcequota-controller", || {
        Arc::new(QuotaController::new(informers, &monitor))
    });
    enabled.add("pod-garbage-collector-controller", || {
        Arc::new(PodGcController::new(
            informers,
            config.terminated_pod_gc_threshold,
        ))
    });
    enabled.add("endpoints-controller", || {
        Arc::new(EndpointsController::new(informers))
    });
    enabled.add("endpointslice-controller", || {
        Arc::new(EndpointSliceController::new(informers))
    });
    enabled.add("endpointslice-mirroring-controller", || {
        Arc::new(EndpointSliceMirroringController::new(informers))
    });
    if let Some(cidr) = &config.cluster_cidr {
        match ClusterRange::parse(cidr, config.node_cidr_mask_size) {
            Ok(range) => {
                enabled.add("node-ipam-controller", || {
                    Arc::new(NodeIpamController::new(informers, range))
                });
            }
            Err(error) => tracing::error!(
                error = &error as &dyn std::error::Error,
                "invalid pod CIDR; node IPAM is off"
            ),
        }
    }
    enabled.add("node-lifecycle-controller", || {
        Arc::new(NodeLifecycleController::new(informers, config.node))
    });
    enabled.add("taint-eviction-controller", || {
        Arc::new(TaintEvictionController::new(informers))
    });
    enabled.add("device-taint-eviction-controller", || {
        Arc::new(DeviceTaintEvictionController::new(informers))
    });
    enabled.add("job-controller", || Arc::new(JobController::new(informers)));
    enabled.add("cronjob-controller", || {
        Arc::new(CronJobController::new(informers))
    });
    enabled.add("ttl-after-finished-controller", || {
        Arc::new(TtlAfterFinishedController::new(informers))
    });
    enabled.add("daemonset-controller", || {
        Arc::new(DaemonSetController::new(informers))
    });
    enabled.add("statefulset-controller", || {
        Arc::new(StatefulSetController::new(informers))
    });
    enabled.add("certificatesigningrequest-approving-controller", || {
        Arc::new(CsrApprovingController::new(informers, &config.api_server_names))
    });
    if let Some(signing) = &config.signing {
        match CsrSigningController::new(informers, signing) {
            Ok(signer) => enabled.add("certificatesigningrequest-signing-controller", || {
                Arc::new(signer)
            }),
            Err(error) => tracing::error!(
                error = &error as &dyn std::error::Error,
                "failed to load the signing CA; CSRs won't be signed"
            ),
        }
    }
    enabled.add("certificatesigningrequest-cleaner-controller", || {
        Arc::new(CsrCleanerController::new(informers))
    });
    enabled.add("token-cleaner-controller", || {
        Arc::new(TokenCleaner::new(informers))
    });
    enabled.add("clusterrole-aggregation-controller", || {
        Arc::new(ClusterRoleAggregation::new(informers))
    });
    enabled.add("horizontal-pod-autoscaler-controller", || {
        Arc::new(AutoscalingController::new(informers, &monitor))
    });
    enabled.add("service-cidr-controller", || {
        Arc::new(ServiceCidrController::new(informers))
    });
    enabled.add("service-lb-controller", || {
        Arc::new(LoadBalancerController::new(informers))
    });
    enabled.add("disruption-controller", || {
        Arc::new(DisruptionController::new(informers))
    });
    enabled.add("persistentvolume-binder-controller", || {
        Arc::new(VolumeBinder::new(informers))
    });
    enabled.add("persistentvolume-expander-controller", || {
        Arc::new(VolumeExpander::new(informers))
    });
    enabled.add("persistentvolume-attach-detach-controller", || {
        Arc::new(AttachmentController::new(informers))
    });
    enabled.add("attached-volumes-controller", || {
        Arc::new(AttachedVolumes::new(informers))
    });
    enabled.add("persistentvolumeclaim-protection-controller", || {
        Arc::new(ClaimProtection::new(informers))
    });
    enabled.add("persistentvolume-protection-controller", || {
        Arc::new(VolumeProtection::new(informers))
    });
    enabled.add("volumeattributesclass-protection-controller", || {
        Arc::new(AttributesClassProtection::new(informers))
    });
    enabled.add("ephemeral-volume-controller", || {
        Arc::new(EphemeralVolumeController::new(informers))
    });
    enabled.add("resourceclaim-controller", || {
        Arc::new(ResourceClaimController::new(informers))
    });
    enabled.add("folder-provisioner-controller", || {
        Arc::new(DirectoryProvisioner::new(informers))
    });
    enabled.add("default-storage-class-controller", || {
        Arc::new(DefaultClassController::new(informers))
    });
    enabled.all
}

struct EnabledControllers<'a> {
    config: &'a Config,
    all: Vec<Arc<dyn Controller>>,
}

impl EnabledControllers<'_> {
    /// Creates the controller unless it is disabled. A disabled controller starts no informers.
    fn add(&mut self, name: &'static str, make: impl FnOnce() -> Arc<dyn Controller>) {
        if self.config.enables(name, true) {
            let controller = make();
            debug_assert_eq!(controller.name(), name, "registered under another name");
            self.all.push(controller);
        }
    }
}
