//! The binding cycle: reserves a pod's devices, waits for them and for its volumes, then binds the pod.

mod device_claims;
mod error;
mod stage;

pub(crate) use device_claims::{Written, deallocate};
pub(crate) use error::BindError;
pub(crate) use stage::Stage;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use kubeclient::{Leadership, Precompiled, RequestError, Store, Unadapted};
use scheduler_core::{Claim, ClaimAction, NodeInfo, PodInfo, SELECTED_NODE, Volume, VolumeAction};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The initial interval for polling the informer cache until a pod's volumes and devices are ready.
/// The interval doubles after each poll.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of one write, after which the object is read to learn the outcome. It is long because slow
/// webhooks may use the API server's whole request timeout. The client detects a dead server by itself.
pub(crate) const BIND_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between attempts to learn the outcome of a binding.
pub(crate) const READ_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A scheduling decision: a pod, its node, and the writes that its volumes and devices need.
pub(crate) struct Binding {
    pub(crate) pod: Arc<PodInfo>,
    pub(crate) node: String,
    pub(crate) volumes: Vec<VolumeAction>,
    pub(crate) devices: Vec<ClaimAction>,
    pub(crate) volume_timeout: Duration,
    /// `None` if the pod has to wait for neither volumes nor devices.
    pub(crate) stage: Option<Stage>,
}

/// The action for each claim by its key, with the resourceVersion of the claim or volume after the write.
type Requested<'a> = BTreeMap<&'a str, (&'a VolumeAction, u64)>;

/// The result of a binding.
pub(crate) enum Outcome {
    Bound,
    /// The binding definitely failed.
    Failed(BindError),
    /// Leadership was lost before the outcome was known. The new leader takes over.
    Unknown,
}

/// The client and caches that a binding task needs.
#[derive(Clone)]
pub(crate) struct Binder {
    pub(crate) client: Client,
    pub(crate) env: Env,
    pub(crate) leadership: Leadership,
    pub(crate) pods: Store<PodInfo>,
    pub(crate) nodes: Store<Option<NodeInfo>>,
    pub(crate) volumes: Store<PersistentVolume>,
    pub(crate) claims: Store<PersistentVolumeClaim>,
    pub(crate) device_claims: Store<ResourceClaim>,
    /// Limits concurrent bindings. A binding releases its permit while it waits for volumes or devices.
    pub(crate) permits: Arc<Semaphore>,
}

impl Binder {
    /// Binds a pod. Returns only when it is known whether the pod is bound, or when the lease is lost.
    /// Also returns the written device claims.
    pub(crate) async fn bind(
        self,
        binding: Arc<Binding>,
        permit: OwnedSemaphorePermit,
    ) -> (Outcome, Written) {
        let mut written = Written::new();
        if binding.devices.is_empty() && binding.stage.is_none() {
            return (self.bind_pod(&binding, permit).await, written);
        }
        let prepare = self.prepare(&binding, permit, &mut written);
        let prepared = self.leadership.fenced(prepare).await;
        let outcome = match prepared {
            Ok(Ok(permit)) => self.bind_pod(&binding, permit).await,
            Ok(Err(error)) => Outcome::Failed(error),
            Err(_) => Outcome::Unknown,
        };
        if matches!(outcome, Outcome::Failed(_)) {
            let release = self.release_devices(&binding, &mut written);
            if self.leadership.fenced(release).await.is_err() {
                return (Outcome::Unknown, written);
            }
        }
        (outcome, written)
    }

    async fn bind_pod(&self, binding: &Binding, _permit: OwnedSemaphorePermit) -> Outcome {
        let pod = &binding.pod;
        let api: Api<Precompiled<Pod>> = Api::namespaced(self.client.clone(), &pod.namespace);
        let body = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"name": pod.name, "namespace": pod.namespace, "uid": pod.uid},
            "target": {"apiVersion": "v1", "kind": "Node", "name": binding.node},
        });
        let write = async {
            let requests = kube::core::Request::new(api.resource_url());
            let body = serde_json::to_vec(&body).map_err(kube::Error::SerdeError)?;
            let request = requests.create_subresource("binding", &pod.name, &PostParams::default(), body);
            let mut request = request.map_err(kube::Error::BuildRequest)?;
            // Only the status code is read.
            request.extensions_mut().insert(Unadapted);
            self.client.request_text(request).await
        };
        let written = self
            .leadership
            .fenced(tokio::time::timeout(BIND_TIMEOUT, write))
            .await;
        match written {
            Ok(Ok(Ok(_))) => Outcome::Bound,
            // Only a 4xx other than 409 is a definite failure.
            // After other errors, the pod may be bound anyway.
            Ok(Ok(Err(kube::Error::Api(status))))
                if (400..500).contains(&status.code) && status.code != 409 =>
            {
                Outcome::Failed(BindError::Request(RequestError(kube::Error::Api(status))))
            }
            Ok(Ok(Err(error))) => {
                self.read_back(&api, binding, BindError::Request(RequestError(error)))
                    .await
            }
            Ok(Err(_)) => self.read_back(&api, binding, BindError::TimedOut).await,
            Err(_) => Outcome::Unknown,
        }
    }

    async fn read_back(&self, api: &Api<Precompiled<Pod>>, binding: &Binding, error: BindError) -> Outcome {
        loop {
            let read = tokio::time::timeout(BIND_TIMEOUT, api.get_opt(&binding.pod.name));
            match self.leadership.fenced(read).await {
                Ok(Ok(Ok(None))) => return Outcome::Failed(error),
                Ok(Ok(Ok(Some(Precompiled(pod))))) => {
                    let same = pod.metadata.uid.as_deref() == Some(&binding.pod.uid);
                    let node = pod.spec.and_then(|spec| spec.node_name).unwrap_or_default();
                    return if same && node == binding.node {
                        Outcome::Bound
                    } else {
                        Outcome::Failed(error)
                    };
                }
                Ok(_) => tokio::time::sleep(READ_RETRY_INTERVAL).await,
                Err(_) => return Outcome::Unknown,
            }
        }
    }

    /// Reserves devices and requests volumes, then waits until all are ready. The permit is released
    /// meanwhile, because that can be slow.
    async fn prepare(
        &self,
        binding: &Binding,
        permit: OwnedSemaphorePermit,
        written: &mut Written,
    ) -> Result<OwnedSemaphorePermit, BindError> {
        self.reserve_devices(binding, written).await?;
        let Some(stage) = &binding.stage else {
            return Ok(permit);
        };
        let mut requested = Requested::new();
        for action in &binding.volumes {
            let (claim, version) = match action {
                VolumeAction::Provision { claim } => (claim, self.select_node(claim, &binding.node).await?),
                VolumeAction::Reserve { claim, volume } => (claim, self.reserve(claim, volume).await?),
            };
            requested.insert(claim.as_str(), (action, version));
        }
        drop(permit);
        let deadline = Instant::now() + binding.volume_timeout;
        let mut pause = MIN_POLL_INTERVAL;
        loop {
            if stage.is_cancelled() {
                return Err(BindError::Preempted);
            }
            self.check_pod_and_node(binding)?;
            let has_volumes = self.claims_are_bound(binding, &requested)?;
            if self.devices_are_ready(binding, written)? && has_volumes {
                break;
            }
            if Instant::now() >= deadline {
                return Err(if has_volumes {
                    BindError::TimedOut
                } else {
                    BindError::VolumesTimedOut
                });
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_POLL_INTERVAL);
        }
        if !binding.volumes.is_empty() {
            tokio::time::timeout(BIND_TIMEOUT, self.check_node_affinity(binding))
                .await
                .unwrap_or(Err(BindError::VolumesTimedOut))?;
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        if !stage.commit() {
            return Err(BindError::Preempted);
        }
        permit.map_err(|_| BindError::ShuttingDown)
    }

    fn check_pod_and_node(&self, binding: &Binding) -> Result<(), BindError> {
        let pod = &binding.pod;
        let is_live = self
            .pods
            .get(&pod.key)
            .is_some_and(|current| current.uid == pod.uid && !current.terminating);
        if !is_live {
            return Err(BindError::PodTerminating);
        }
        if self.nodes.get(&binding.node).is_none() {
            return Err(BindError::NodeNotFound(binding.node.clone()));
        }
        Ok(())
    }

    /// Whether all of the pod's claims are bound.
    /// Source: `checkBindings` in `volumebinding/binder.go` (1.36).
    ///
    /// # Errors
    /// Fails if a claim is being deleted or has lost its reserved volume, or if the provisioner has rejected
    /// this node.
    fn claims_are_bound(&self, binding: &Binding, requested: &Requested<'_>) -> Result<bool, BindError> {
        let pod = &binding.pod;
        let mut all = true;
        for name in &pod.claims {
            let key = format!("{}/{name}", pod.namespace);
            let Some(current) = self.claims.get(&key) else {
                return Err(BindError::ClaimNotFound(name.clone()));
            };
            let claim = Claim::new(&current);
            if claim.is_bound() {
                continue;
            }
            all = false;
            if claim.is_terminating() {
                return Err(BindError::ClaimTerminating(name.clone()));
            }
            let Some(&(action, written)) = requested.get(key.as_str()) else {
                continue;
            };
            if let VolumeAction::Reserve { volume, .. } = action {
                let is_lost = self.volumes.get(volume).is_none_or(|cached| {
                    version(&cached.metadata) >= written
                        && !Volume::new(&cached).is_reserved_for(&key, &claim)
                });
                if is_lost {
                    return Err(BindError::ReservationLost(volume.clone()));
                }
            } else if version(&current.metadata) >= written && claim.selected_node() != binding.node {
                // A provisioner removes the annotation if it can't create a volume for this node.
                return Err(BindError::NodeRejected(name.clone()));
            }
        }
        Ok(all)
    }

    /// A claim may have got another volume than the planned one, or one in another zone.
    async fn check_node_affinity(&self, binding: &Binding) -> Result<(), BindError> {
        let nodes: Api<Precompiled<Node>> = Api::all(self.client.clone());
        let volumes: Api<Precompiled<PersistentVolume>> = Api::all(self.client.clone());
        let Precompiled(node) = nodes.get(&binding.node).await.map_err(volume_error)?;
        let labels = node.metadata.labels.unwrap_or_default();
        for action in &binding.volumes {
            let (VolumeAction::Provision { claim } | VolumeAction::Reserve { claim, .. }) = action;
            let name = self
                .claims
                .get(claim)
                .and_then(|claim| claim.spec.as_ref()?.volume_name.clone());
            let name = name.ok_or_else(|| BindError::ClaimNotFound(claim.clone()))?;
            let Precompiled(volume) = volumes.get(&name).await.map_err(volume_error)?;
            if !Volume::new(&volume).reaches(&binding.node, &labels) {
                return Err(BindError::VolumeElsewhere(name));
            }
        }
        Ok(())
    }

    /// Requests a volume on `node` and returns the new version of the claim.
    async fn select_node(&self, claim: &str, node: &str) -> Result<u64, BindError> {
        let (namespace, name) = claim.split_once('/').unwrap_or(("", claim));
        let api: Api<Precompiled<PersistentVolumeClaim>> = Api::namespaced(self.client.clone(), namespace);
        let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node}}});
        let written = api
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await;
        written
            .map(|claim| version(&claim.0.metadata))
            .map_err(volume_error)
    }

    /// Reserves the volume for the claim, unless another claim has it by now. Returns the volume's version.
    async fn reserve(&self, claim: &str, volume: &str) -> Result<u64, BindError> {
        let (namespace, name) = claim.split_once('/').unwrap_or(("", claim));
        let uid = self
            .claims
            .get(claim)
            .and_then(|claim| claim.metadata.uid.clone());
        let api: Api<Precompiled<PersistentVolume>> = Api::all(self.client.clone());
        let Precompiled(current) = api.get(volume).await.map_err(volume_error)?;
        let owner = current.spec.and_then(|spec| spec.claim_ref);
        let mut metadata = json!({"resourceVersion": current.metadata.resource_version});
        match owner {
            None => metadata["annotations"] = json!({"pv.kubernetes.io/bound-by-controller": "yes"}),
            Some(owner) => {
                let same = owner.namespace.as_deref() == Some(namespace)
                    && owner.name.as_deref() == Some(name)
                    && (owner.uid.is_none() || owner.uid == uid);
                if !same {
                    return Err(BindError::VolumeTaken(volume.to_owned()));
                }
                if owner.uid.is_some() {
                    return Ok(version(&current.metadata));
                }
            }
        }
        let patch = json!({"metadata": metadata, "spec": {"claimRef": {
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": name, "uid": uid,
        }}});
        api.patch(volume, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .map(|written| version(&written.0.metadata))
            .map_err(volume_error)
    }
}

fn volume_error(error: kube::Error) -> BindError {
    BindError::VolumeRequest(RequestError(error))
}

fn version(meta: &kube::core::ObjectMeta) -> u64 {
    meta.resource_version
        .as_deref()
        .and_then(|version| version.parse().ok())
        .unwrap_or(0)
}
