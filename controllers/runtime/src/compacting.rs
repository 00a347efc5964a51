//! The compact form of a cached pod: the fields in which replicas differ, and a pointer to a
//! shared pod with the rest.
//!
//! Nothing is lost, because the rest is only shared if it is equal. Controllers never see this form; see
//! [`Store::compact_beyond`].

use crate::object::MetaView as _;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodIP};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kubeclient::Store;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::mem::swap;
use std::sync::{Arc, Weak};

/// How many pods stay whole. They take about 60 MB.
const WHOLE_PODS: usize = 10_000;
/// A pod gets this label from its node.
const ZONE: &str = "topology.kubernetes.io/zone";

/// Whether the cache may compact this pod. Whoever keeps such a pod for long prevents the saving. The pods of
/// StatefulSets, DaemonSets and indexed Jobs differ in their specs, so they would share nothing.
pub fn is_replica(meta: &ObjectMeta) -> bool {
    meta.controller()
        .is_some_and(|owner| matches!(owner.kind.as_str(), "ReplicaSet" | "ReplicationController"))
}

pub(crate) fn enable(pods: &Store<Pod>) {
    let bases = Mutex::new(Bases::default());
    pods.compact_beyond(WHOLE_PODS, move |pod: &Pod| {
        let compact = is_replica(&pod.metadata).then(|| bases.lock().compact(pod))?;
        Some(move || compact.expand())
    });
}

struct CompactPod {
    base: Arc<Pod>,
    own: Own,
}

impl CompactPod {
    fn expand(&self) -> Pod {
        let mut pod = Pod::clone(&self.base);
        self.own.clone().exchange(&mut pod);
        pod
    }
}

/// The fields in which the replicas of one owner usually differ.
#[derive(Clone, Default)]
struct Own {
    name: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    created: Option<Time>,
    zone: String,
    node: Option<String>,
    host_ip: Option<String>,
    pod_ip: Option<String>,
    pod_ips: Option<Vec<PodIP>>,
    started: Option<Time>,
    containers: Option<Vec<ContainerStatus>>,
    init_containers: Option<Vec<ContainerStatus>>,
    /// The `lastTransitionTime` of each condition.
    transitions: Vec<Option<Time>>,
}

impl Own {
    /// Swaps these fields with those of the pod. A second call undoes the first.
    fn exchange(&mut self, pod: &mut Pod) {
        let meta = &mut pod.metadata;
        swap(&mut self.name, &mut meta.name);
        swap(&mut self.uid, &mut meta.uid);
        swap(&mut self.resource_version, &mut meta.resource_version);
        swap(&mut self.created, &mut meta.creation_timestamp);
        if let Some(zone) = meta.labels.as_mut().and_then(|labels| labels.get_mut(ZONE)) {
            swap(&mut self.zone, zone);
        }
        if let Some(spec) = &mut pod.spec {
            swap(&mut self.node, &mut spec.node_name);
        }
        let Some(status) = &mut pod.status else { return };
        swap(&mut self.host_ip, &mut status.host_ip);
        swap(&mut self.pod_ip, &mut status.pod_ip);
        swap(&mut self.pod_ips, &mut status.pod_ips);
        swap(&mut self.started, &mut status.start_time);
        swap(&mut self.containers, &mut status.container_statuses);
        swap(&mut self.init_containers, &mut status.init_container_statuses);
        if let Some(conditions) = &mut status.conditions {
            self.transitions.resize(conditions.len(), None);
            for (time, condition) in self.transitions.iter_mut().zip(conditions) {
                swap(time, &mut condition.last_transition_time);
            }
        }
    }
}

/// The shared pods, by a hash of the parts that usually tell them apart.
#[derive(Default)]
struct Bases {
    known: BTreeMap<u64, Weak<Pod>>,
    /// Unused pods are forgotten when `known` has grown to this size.
    sweep_at: usize,
}

impl Bases {
    fn compact(&mut self, pod: &Pod) -> CompactPod {
        let mut rest = pod.clone();
        let mut own = Own::default();
        own.exchange(&mut rest);
        let known = self.known.entry(fingerprint(&rest)).or_default();
        let equal = known.upgrade().filter(|base| **base == rest);
        let base = equal.unwrap_or_else(|| Arc::new(rest));
        *known = Arc::downgrade(&base);
        if self.known.len() >= self.sweep_at {
            self.known.retain(|_, known| known.strong_count() > 0);
            self.sweep_at = self.known.len() * 2;
        }
        CompactPod { base, own }
    }
}

fn fingerprint(pod: &Pod) -> u64 {
    let owner = pod.metadata.controller().map(|owner| &owner.uid);
    let conditions = crate::pod_state::conditions(pod).iter();
    let conditions: Vec<_> = conditions
        .map(|condition| (&condition.type_, &condition.status))
        .collect();
    BuildHasherDefault::<DefaultHasher>::default().hash_one((owner, &pod.metadata.labels, conditions))
}

#[cfg(test)]
mod tests {
    use super::{Bases, CompactPod, Pod, WHOLE_PODS, ZONE, enable};
    use crate::testing::{ago, merged, owned_by, pod};
    use kubeclient::Writer;
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn replica(number: i64, over: Value) -> Pod {
        let text = number.to_string();
        let time = ago(number);
        let own = json!({
            "metadata": {"resourceVersion": text, "creationTimestamp": time, "labels": {ZONE: text}},
            "spec": {"nodeName": text},
            "status": {"hostIP": text, "podIP": text, "podIPs": [{"ip": text}], "startTime": time,
                "containerStatuses": [{"name": "c", "restartCount": number}],
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": time}]},
        });
        let owner = owned_by("apps/v1", "ReplicaSet", "web");
        Pod::clone(&pod(&text, Some(owner), merged(own, over)))
    }

    #[test]
    fn replicas_share_what_is_equal_and_lose_nothing() {
        for (over, is_shared) in [
            (json!({}), true),
            (json!({"spec": {"priority": 1}}), false),
            (json!({"metadata": {"labels": null}}), false),
            (json!({"status": {"phase": "Failed"}}), false),
        ] {
            let mut bases = Bases::default();
            let pods = [replica(1, json!({})), replica(2, over)];
            let first = bases.compact(&pods[0]);
            let second = bases.compact(&pods[1]);
            assert_eq!(Arc::ptr_eq(&first.base, &second.base), is_shared);
            assert_eq!([first.expand(), second.expand()], pods);
        }
        assert!(size_of::<CompactPod>() <= 320);
    }

    #[test]
    fn unused_bases_are_forgotten() {
        let mut bases = Bases::default();
        for number in 0..100_i64 {
            bases.compact(&replica(
                number,
                json!({"metadata": {"labels": {"app": number.to_string()}}}),
            ));
        }
        assert!(bases.known.len() < 10);
    }

    #[test]
    fn a_large_cache_frees_an_old_replica_and_restores_it() {
        let writer = Writer::<Pod>::default();
        let first = replica(1, json!({}));
        enable(writer.store());
        writer.apply(first.clone());
        let whole = Arc::downgrade(&writer.store().get("default/1").unwrap());
        for number in 0..WHOLE_PODS {
            let mut other = Pod::default();
            other.metadata.name = Some(number.to_string());
            writer.apply(other);
        }
        assert_eq!(whole.strong_count(), 0);
        assert_eq!(writer.store().get("default/1").as_deref(), Some(&first));
    }
}
