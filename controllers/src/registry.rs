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
    DefaultClassController, EphemeralVolumeController, FolderProvisioner, VolumeBinder, VolumeExpander,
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
    let mut chosen = Chosen {
        config,
        all: Vec::new(),
    };
    chosen.add("replicaset-controller", || {
        Arc::new(ReplicaSetController::new(informers))
    });
    chosen.add("replicationcontroller-controller", || {
        Arc::new(ReplicationControllerController::new(informers))
    });
    chosen.add("deployment-controller", || {
        Arc::new(DeploymentController::new(informers, env.sabotage))
    });
    chosen.add("namespace-controller", || {
        Arc::new(NamespaceController::new(informers))
    });
    chosen.add("serviceaccount-controller", || {
        Arc::new(ServiceAccountController::new(informers))
    });
    if let Some(root_ca_pem) = &config.root_ca_pem {
        chosen.add("root-ca-certificate-publisher-controller", || {
            Arc::new(RootCaPublisher::new(informers, root_ca_pem))
        });
    }
    let monitor = Arc::new(Monitor::new(client.clone(), env.clone()));
    chosen.add("garbage-collector-controller", || {
        Arc::new(GarbageCollector::new(&monitor, env))
    });
    chosen.add("resourcequota-controller", || {
        Arc::new(QuotaController::new(informers, &monitor))
    });
    chosen.add("pod-garbage-collector-controller", || {
        Arc::new(PodGcController::new(
            informers,
            config.terminated_pod_gc_threshold,
        ))
    });
    chosen.add("endpoints-controller", || {
        Arc::new(EndpointsController::new(informers))
    });
    chosen.add("endpointslice-controller", || {
        Arc::new(EndpointSliceController::new(informers))
    });
    chosen.add("endpointslice-mirroring-controller", || {
        Arc::new(EndpointSliceMirroringController::new(informers))
    });
    if let Some(cidr) = &config.cluster_cidr {
        match ClusterRange::parse(cidr, config.node_cidr_mask_size) {
            Ok(range) => {
                chosen.add("node-ipam-controller", || {
                    Arc::new(NodeIpamController::new(informers, range))
                });
            }
            Err(error) => tracing::error!(
                error = &error as &dyn std::error::Error,
                "invalid pod CIDR; node IPAM is off"
            ),
        }
    }
    chosen.add("node-lifecycle-controller", || {
        Arc::new(NodeLifecycleController::new(informers, config.node))
    });
    chosen.add("taint-eviction-controller", || {
        Arc::new(TaintEvictionController::new(informers))
    });
    chosen.add("device-taint-eviction-controller", || {
        Arc::new(DeviceTaintEvictionController::new(informers))
    });
    chosen.add("job-controller", || Arc::new(JobController::new(informers)));
    chosen.add("cronjob-controller", || {
        Arc::new(CronJobController::new(informers))
    });
    chosen.add("ttl-after-finished-controller", || {
        Arc::new(TtlAfterFinishedController::new(informers))
    });
    chosen.add("daemonset-controller", || {
        Arc::new(DaemonSetController::new(informers))
    });
    chosen.add("statefulset-controller", || {
        Arc::new(StatefulSetController::new(informers))
    });
    chosen.add("certificatesigningrequest-approving-controller", || {
        Arc::new(CsrApprovingController::new(informers, &config.api_server_names))
    });
    if let Some(signing) = &config.signing {
        match CsrSigningController::new(informers, signing) {
            Ok(signer) => chosen.add("certificatesigningrequest-signing-controller", || {
                Arc::new(signer)
            }),
            Err(error) => tracing::error!(
                error = &error as &dyn std::error::Error,
                "failed to load the signing CA; CSRs won't be signed"
            ),
        }
    }
    chosen.add("certificatesigningrequest-cleaner-controller", || {
        Arc::new(CsrCleanerController::new(informers))
    });
    chosen.add("token-cleaner-controller", || {
        Arc::new(TokenCleaner::new(informers))
    });
    chosen.add("clusterrole-aggregation-controller", || {
        Arc::new(ClusterRoleAggregation::new(informers))
    });
    chosen.add("horizontal-pod-autoscaler-controller", || {
        Arc::new(AutoscalingController::new(informers, &monitor))
    });
    chosen.add("service-cidr-controller", || {
        Arc::new(ServiceCidrController::new(informers))
    });
    chosen.add("service-lb-controller", || {
        Arc::new(LoadBalancerController::new(informers))
    });
    chosen.add("disruption-controller", || {
        Arc::new(DisruptionController::new(informers))
    });
    chosen.add("persistentvolume-binder-controller", || {
        Arc::new(VolumeBinder::new(informers))
    });
    chosen.add("persistentvolume-expander-controller", || {
        Arc::new(VolumeExpander::new(informers))
    });
    chosen.add("persistentvolume-attach-detach-controller", || {
        Arc::new(AttachmentController::new(informers))
    });
    chosen.add("attached-volumes-controller", || {
        Arc::new(AttachedVolumes::new(informers))
    });
    chosen.add("persistentvolumeclaim-protection-controller", || {
        Arc::new(ClaimProtection::new(informers))
    });
    chosen.add("persistentvolume-protection-controller", || {
        Arc::new(VolumeProtection::new(informers))
    });
    chosen.add("volumeattributesclass-protection-controller", || {
        Arc::new(AttributesClassProtection::new(informers))
    });
    chosen.add("ephemeral-volume-controller", || {
        Arc::new(EphemeralVolumeController::new(informers))
    });
    chosen.add("resourceclaim-controller", || {
        Arc::new(ResourceClaimController::new(informers))
    });
    chosen.add("folder-provisioner-controller", || {
        Arc::new(FolderProvisioner::new(informers))
    });
    chosen.add("default-storage-class-controller", || {
        Arc::new(DefaultClassController::new(informers))
    });
    chosen.all
}

struct Chosen<'a> {
    config: &'a Config,
    all: Vec<Arc<dyn Controller>>,
}

impl Chosen<'_> {
    /// Creates the controller unless it is disabled. A disabled controller starts no informers.
    fn add(&mut self, name: &'static str, make: impl FnOnce() -> Arc<dyn Controller>) {
        if self.config.enables(name, true) {
            let controller = make();
            debug_assert_eq!(controller.name(), name, "registered under another name");
            self.all.push(controller);
        }
    }
}
