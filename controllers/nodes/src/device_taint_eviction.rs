//! Device taint eviction: evicts pods whose allocated devices have a `NoExecute` taint that the claim doesn't
//! tolerate. Source: `pkg/controller/devicetainteviction/device_taint_eviction.go` (1.36).

use crate::resource_claim::{claim_names, users};
use crate::taint_eviction::{Eviction, evict};
use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult, DeviceTaint, ResourceClaim, ResourceSlice,
};
use kubeclient::Index;
use kuberules::toleration::tolerates_device;
use std::sync::Arc;

const EVICTION: Eviction = Eviction {
    reason: "DeletionByDeviceTaintManager",
    message: "Device Taint manager: deleting due to NoExecute taint",
};
const EVICTS: &str = "NoExecute";

pub struct Observed {
    pub claim: Arc<ResourceClaim>,
    /// The slices of the pools from which the claim has devices.
    pub slices: Vec<Arc<ResourceSlice>>,
    /// The pods in the claim's `reservedFor`.
    pub pods: Vec<Arc<Pod>>,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let runs = |pod: &&Arc<Pod>| !pod_state::node(pod).is_empty() && pod_state::is_active(pod);
    let mut pods = observed.pods.iter().filter(runs).peekable();
    if pods.peek().is_none() {
        return Plan::nothing();
    }
    let results = results(&observed.claim).iter();
    let Some(deadline) = results.filter_map(|device| deadline(device, observed)).min() else {
        return Plan::nothing();
    };
    if let Some(left) = time_left(deadline.duration_since(observed.now)) {
        return Plan::wait(left);
    }
    let mut plan = Plan::nothing();
    plan.actions.sweep(pods.flat_map(|pod| {
        let message = "Marking for deletion".to_owned();
        [
            Action::record(pod.as_ref(), false, "DeviceTaintManagerEviction", message),
            // A batch runs its first action alone, so the pod is deleted only after its status is written.
            Action::Batch(evict(pod, observed.now, &EVICTION)),
        ]
    }));
    plan
}

fn results(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let allocation = claim
        .status
        .as_ref()
        .and_then(|status| status.allocation.as_ref());
    let devices = allocation.and_then(|allocation| allocation.devices.as_ref());
    devices
        .and_then(|devices| devices.results.as_deref())
        .unwrap_or_default()
}

/// When the pods that use this device must be evicted, or `None` if they may keep running.
fn deadline(allocated: &DeviceRequestAllocationResult, observed: &Observed) -> Option<Timestamp> {
    let is_in_pool = |slice: &&Arc<ResourceSlice>| {
        slice.spec.driver == allocated.driver && slice.spec.pool.name == allocated.pool
    };
    let pool = observed.slices.iter().filter(is_in_pool);
    // Ignore slices of older pool generations, which are about to be deleted.
    let newest = pool.clone().map(|slice| slice.spec.pool.generation).max()?;
    let devices = pool
        .filter(|slice| slice.spec.pool.generation == newest)
        .flat_map(|slice| slice.spec.devices.iter().flatten());
    let taints = devices
        .filter(|device| device.name == allocated.device)
        .flat_map(|device| device.taints.iter().flatten());
    let until = |taint: &DeviceTaint| {
        let added = taint.time_added.as_ref().map_or(observed.now, |time| time.0);
        let tolerations = allocated.tolerations.iter().flatten();
        let matching: Vec<_> = tolerations
            .filter(|toleration| tolerates_device(toleration, taint))
            .map(|toleration| toleration.toleration_seconds)
            .collect();
        if matching.contains(&None) {
            return None;
        }
        let seconds = matching.into_iter().flatten().min().unwrap_or_default();
        added.checked_add(SignedDuration::from_secs(seconds.max(0))).ok()
    };
    taints
        .filter(|taint| taint.effect == EVICTS)
        .filter_map(until)
        .min()
}

pub struct DeviceTaintEvictionController {
    claims: Cache<ResourceClaim>,
    claims_by_pool: Index<ResourceClaim>,
    slices: Cache<ResourceSlice>,
    slices_by_pool: Index<ResourceSlice>,
    pods: Cache<Pod>,
}

impl DeviceTaintEvictionController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.cache(),
            claims_by_pool: informers.cache::<ResourceClaim>().index("pool", pools_of_claim),
            slices: informers.cache(),
            slices_by_pool: informers
                .cache::<ResourceSlice>()
                .index("pool", |slice| vec![pool_of_slice(slice)]),
            pods: informers.cache(),
        }
    }
}

fn pool_of_slice(slice: &ResourceSlice) -> String {
    format!("{}/{}", slice.spec.driver, slice.spec.pool.name)
}

fn pools_of_claim(claim: &ResourceClaim) -> Vec<String> {
    let devices = results(claim).iter();
    let mut pools: Vec<_> = devices
        .map(|device| format!("{}/{}", device.driver, device.pool))
        .collect();
    pools.sort();
    pools.dedup();
    pools
}

fn has_evicting_taint(slice: &ResourceSlice) -> bool {
    let devices = slice.spec.devices.iter().flatten();
    let mut taints = devices.flat_map(|device| device.taints.iter().flatten());
    taints.any(|taint| taint.effect == EVICTS)
}

fn binding(pod: &Pod) -> (&str, &str) {
    (pod.metadata.uid(), pod_state::node(pod))
}

/// The work queue holds the keys of ResourceClaims.
impl Controller for DeviceTaintEvictionController {
    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn deletion_log_message(&self) -> Option<&'static str> {
        Some("evicted a pod because its device has a NoExecute taint")
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.claims);
        watches.on(&self.pods, |change| {
            let [old, new] = [&change.old, &change.new].map(|pod| pod.as_deref().map(binding));
            let Some(pod) = change.new.as_ref().filter(|_| old != new) else {
                return Vec::new();
            };
            let claims = claim_names(pod);
            claims
                .map(|name| Key::new(pod.metadata.namespace(), name))
                .collect()
        });
        let claims = self.claims_by_pool.clone();
        let tainted = self.slices.index("tainted-pool", |slice| {
            has_evicting_taint(slice)
                .then(|| pool_of_slice(slice))
                .into_iter()
                .collect::<Vec<_>>()
        });
        // Any change of a pool may decide which of its generations counts.
        watches.related(&self.slices, move |slice| -> Vec<Key> {
            let pool = pool_of_slice(slice);
            if tainted.count(&pool) == 0 {
                return Vec::new();
            }
            let claims = claims.get(&pool);
            claims
                .iter()
                .map(|claim| Key::from_meta(&claim.metadata))
                .collect()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(claim) = self.claims.get(key).filter(|claim| !results(claim).is_empty()) else {
            return Plan::nothing();
        };
        let users = users(&claim);
        let pods = users.filter(|user| user.resource == "pods").filter_map(|user| {
            let pod = self.pods.get(&Key::new(&key.namespace, &user.name))?;
            (pod.metadata.uid() == user.uid).then_some(pod)
        });
        let pools = pools_of_claim(&claim);
        plan(&Observed {
            pods: pods.collect(),
            slices: pools
                .iter()
                .flat_map(|pool| self.slices_by_pool.get(pool))
                .collect(),
            claim,
            now: context.now,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Observed, plan};
    use controllers_runtime::testing::{ago, now, object, pod, story};
    use serde_json::{Value, json};
    use std::time::Duration;

    fn slice(generation: i64, taints: &Value) -> Value {
        json!({"metadata": {"name": generation.to_string()}, "spec": {"driver": "gpu.example.com", "nodeName": "n",
            "pool": {"name": "n", "generation": generation, "resourceSliceCount": 1},
            "devices": [{"name": "d0", "taints": taints}, {"name": "d1"}]}})
    }

    fn observed(device: &str, tolerations: &Value) -> Observed {
        let taint = json!([{"key": "example.com/broken", "effect": "NoExecute", "timeAdded": ago(20)},
            {"key": "example.com/busy", "effect": "NoSchedule", "timeAdded": ago(20)}]);
        let result = json!({"request": "r", "driver": "gpu.example.com", "pool": "n", "device": device, "tolerations": tolerations});
        Observed {
            claim: object(
                json!({"metadata": {"name": "c", "namespace": "default"}, "spec": {},
                "status": {"allocation": {"devices": {"results": [result]}}}}),
            ),
            slices: vec![object(slice(1, &json!([]))), object(slice(2, &taint))],
            pods: vec![
                pod("runs", None, json!({})),
                pod("waits", None, json!({"spec": {"nodeName": ""}})),
            ],
            now: now(),
        }
    }

    #[test]
    fn a_pod_stays_as_long_as_its_claim_tolerates_the_taints_of_its_device() {
        let gone = [
            "event DeviceTaintManagerEviction: Marking for deletion; patch Pod default/runs; delete Pod default/runs",
        ];
        assert_eq!(story(&plan(&observed("d0", &json!([])))), gone);
        assert!(story(&plan(&observed("d1", &json!([])))).is_empty(), "it works");
        let timed = |seconds: i64| json!([{"key": "example.com/broken", "operator": "Exists", "tolerationSeconds": seconds}]);
        let waits = plan(&observed("d0", &timed(30)));
        assert_eq!(waits.requeue_after, Some(Duration::from_secs(10)));
        assert_eq!(story(&plan(&observed("d0", &timed(20)))), gone);
        let forever = plan(&observed("d0", &json!([{"operator": "Exists"}])));
        assert!(story(&forever).is_empty() && forever.requeue_after.is_none());
    }
}
