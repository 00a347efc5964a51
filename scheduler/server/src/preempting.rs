//! Carries out a preemption: victims get a condition with the reason and are deleted with their grace period.

use crate::events::PodEvents;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Client};
use kubeclient::{Leadership, LeadershipLost, Precompiled, RequestError, Store};
use scheduler_core::PodInfo;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::sync::Semaphore;

/// How long to wait for the informer to show the victims as terminating.
/// No other victims are chosen meanwhile.
const SEEN_TIMEOUT: Duration = Duration::from_secs(5);
const SEEN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The client and caches that an eviction task needs.
pub(crate) struct Evictor {
    pub(crate) client: Client,
    pub(crate) env: Env,
    pub(crate) leadership: Leadership,
    pub(crate) events: PodEvents,
    pub(crate) pods: Store<PodInfo>,
    /// Limits concurrent eviction requests.
    pub(crate) permits: Arc<Semaphore>,
}

impl Evictor {
    /// Evicts `victims` from `node` for `pod`, one at a time. Stops if the lease is lost.
    /// Returns whether all of them were seen terminating.
    pub(crate) async fn evict(self, pod: Arc<PodInfo>, node: String, victims: Vec<Arc<PodInfo>>) -> bool {
        for victim in &victims {
            let Ok(_permit) = self.permits.acquire().await else {
                return false;
            };
            let write = remove(&self.client, &self.env, &pod, victim);
            match self.leadership.fenced(write).await {
                Ok(Ok(())) => self.events.preempted(victim, &pod, &node),
                // The victim is gone, or another pod has its name.
                Ok(Err(kube::Error::Api(status))) if status.code == 404 || status.code == 409 => {}
                Ok(Err(error)) => {
                    tracing::warn!(
                        pod = pod.key,
                        victim = victim.key,
                        error = &RequestError(error) as &dyn std::error::Error,
                        "failed to evict a preemption victim; the victims will be chosen again"
                    );
                }
                Err(LeadershipLost) => return false,
            }
        }
        let stays = |victim: &Arc<PodInfo>| {
            self.pods
                .get(&victim.key)
                .is_some_and(|current| current.uid == victim.uid && !current.terminating)
        };
        let seen = async {
            while victims.iter().any(stays) {
                tokio::time::sleep(SEEN_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(SEEN_TIMEOUT, seen).await.is_ok()
    }
}

async fn remove(client: &Client, env: &Env, pod: &PodInfo, victim: &PodInfo) -> Result<(), kube::Error> {
    let api: Api<Precompiled<Pod>> = Api::namespaced(client.clone(), &victim.namespace);
    let now = jiff::Timestamp::from_second(env.clock.now().as_second()).unwrap_or_default();
    let patch = json!({"metadata": {"uid": victim.uid}, "status": {"conditions": [{
        "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
        "message": format!("{}: preempting to accommodate a higher priority pod", pod.scheduler_name),
        "lastTransitionTime": now.to_string(), "observedGeneration": victim.generation,
    }]}});
    api.patch_status(&victim.name, &PatchParams::default(), &Patch::Strategic(patch))
        .await?;
    let params = DeleteParams {
        preconditions: Some(Preconditions {
            uid: Some(victim.uid.clone()),
            resource_version: None,
        }),
        ..DeleteParams::default()
    };
    api.delete(&victim.name, &params).await.map(drop)
}
