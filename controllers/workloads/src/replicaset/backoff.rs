//! The delay before pods are created after nodes have rejected earlier ones.
//! It follows from the rejected pods alone, so it outlasts a change of leaders, and deleting them ends it.

use controllers_runtime::action::time_left;
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The delay begins with a second.
const MAX_DOUBLINGS: usize = 6;
/// The ages in seconds at which a pod counts. The API server's clock may be a little ahead.
const RECENT: Range<i64> = -60..900;

/// Returns the time until the owner may create pods, or `None` if it may now.
pub(super) fn remaining(owner: &ObjectMeta, pods: &[Arc<Pod>], now: Timestamp) -> Option<Duration> {
    // Creation times are whole seconds, so the pods of one batch count once.
    let attempts: BTreeSet<Timestamp> = pods
        .iter()
        .filter(|pod| pod_state::is_rejected(pod) && pod.metadata.is_controlled_by(owner.uid()))
        .map(|pod| pod.metadata.created_at())
        .filter(|created| RECENT.contains(&now.duration_since(*created).as_secs()))
        .collect();
    let waited = now.duration_since(*attempts.last()?);
    time_left(SignedDuration::from_secs(1 << (attempts.len() - 1).min(MAX_DOUBLINGS)) - waited)
}
