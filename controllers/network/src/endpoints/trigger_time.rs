//! The annotation with the time of the change that caused a write of endpoints. Proxies measure their latency
//! from it. Source: `staging/src/k8s.io/endpointslice/util/trigger_time_tracker.go` (1.36).
//!
//! Upstream remembers the pods of its last sync. Here, the stored endpoints tell which pods have changed.

use controllers_runtime::pod_state;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeSet;
use std::sync::Arc;

pub const ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";

/// An endpoint's pod, and whether it is listed as ready.
pub type Listed<'a> = (Option<&'a ObjectReference>, bool);

/// Returns the Service's creation time if nothing is stored for it. Otherwise returns the earliest transition
/// of `Ready` among the pods that are new or have changed their readiness.
pub fn compute<'a>(
    service: &Service,
    pods: &[Arc<Pod>],
    stored: Option<impl Iterator<Item = Listed<'a>>>,
    wanted: impl Iterator<Item = Listed<'a>>,
) -> Option<Timestamp> {
    let Some(stored) = stored else {
        return service.metadata.creation_timestamp.as_ref().map(|time| time.0);
    };
    let by_uid = |(pod, is_ready): Listed<'a>| Some((pod?.uid.as_deref()?, is_ready));
    let stored: BTreeSet<_> = stored.filter_map(by_uid).collect();
    let changed = wanted.filter_map(by_uid).filter(|pod| !stored.contains(pod));
    let changed: BTreeSet<&str> = changed.map(|(uid, _)| uid).collect();
    pods.iter()
        .filter(|pod| {
            pod.metadata
                .uid
                .as_deref()
                .is_some_and(|uid| changed.contains(uid))
        })
        .filter_map(|pod| {
            Some(
                pod_state::condition(pod, "Ready")?
                    .last_transition_time
                    .as_ref()?
                    .0,
            )
        })
        .min()
}

/// Sets the annotation on an object that is being written, or removes it if the write has no such cause.
pub fn annotate(metadata: &mut ObjectMeta, time: Option<Timestamp>) {
    let mut annotations = metadata.annotations.take().unwrap_or_default();
    annotations.remove(ANNOTATION);
    annotations.extend(time.map(|time| (ANNOTATION.to_owned(), time.to_string())));
    metadata.annotations = Some(annotations).filter(|all| !all.is_empty());
}
