//! A DaemonSet's pod runs on the node for which it was made, and an update leaves at most `maxUnavailable`
//! nodes without an available pod.
//!
//! Source: `docs/concepts/workloads/controllers/daemonset` ("How Daemon Pods are scheduled") and
//! `docs/tasks/manage-daemon/update-daemon-set` of Kubernetes.

use super::Judged as _;
use super::{Change, Objects, number, text, until_involuntary_disruption};
use crate::fields::is_available;
use chaos_store::Violation;
use serde_json::Value;
use std::collections::BTreeSet;

const DAEMON_SETS: &str = "/registry/apps/daemonsets/daemon-sets/";
const PODS: &str = "/registry/pods/daemon-sets/";
const IMAGE: &str = "/spec/containers/0/image";
const TARGET: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution\
    /nodeSelectorTerms/0/matchFields/0/values/0";

pub(super) fn check(changes: &[Change]) -> Result<(), Violation> {
    for change in changes.iter().filter(|change| change.is_of(PODS)) {
        let Some(pod) = &change.after else { continue };
        let node = text(pod, "/spec/nodeName");
        change.require(
            node.is_empty() || node == text(pod, TARGET),
            "a DaemonSet's pod is bound to its own node",
        )?;
    }
    check_updates(changes)
}

fn check_updates(changes: &[Change]) -> Result<(), Violation> {
    let mut set = &Value::Null;
    let mut pods = Objects::default();
    for change in until_involuntary_disruption(changes, PODS) {
        if change.is_of(DAEMON_SETS) {
            set = change.after.as_ref().unwrap_or(set);
        } else if change.is_of(PODS) {
            pods.apply(change);
            let is_old = |pod: &Value| text(pod, IMAGE) != text(&set["spec"]["template"], IMAGE);
            if change.ends_availability() && change.before.as_ref().is_some_and(is_old) {
                let available = pods.0.values().filter(|pod| is_available(pod));
                let served: BTreeSet<_> = available.map(|pod| text(pod, TARGET)).collect();
                let needed = number(set, "/status/desiredNumberScheduled")
                    - number(set, "/spec/updateStrategy/rollingUpdate/maxUnavailable");
                let holds = served.len() >= usize::try_from(needed).unwrap_or(0);
                change.require(holds, "a DaemonSet's update stays within maxUnavailable")?;
            }
        }
    }
    Ok(())
}
