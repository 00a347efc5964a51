//! Evictions leave as many available pods as their PodDisruptionBudget demands.
//!
//! Source: `docs/concepts/workloads/pods/disruptions` of Kubernetes, "Pod disruption budgets".

use super::Judged as _;
use super::{Change, Objects, until_involuntary_disruption};
use crate::fields::{has_condition, is_available};
use crate::tenants::MIN_AVAILABLE;
use chaos_store::Violation;

const PODS: &str = "/registry/pods/drains/";

pub(super) fn check(changes: &[Change]) -> Result<(), Violation> {
    let mut pods = Objects::default();
    for change in until_involuntary_disruption(changes, PODS).filter(|change| change.is_of(PODS)) {
        pods.apply(change);
        if !change.ends_availability() {
            continue;
        }
        // After a repeated creation, the ReplicaSet deletes its surplus without asking the budget.
        if !change
            .before
            .as_ref()
            .is_some_and(|pod| has_condition(pod, "DisruptionTarget"))
        {
            break;
        }
        let available = pods.0.values().filter(|pod| is_available(pod)).count();
        change.require(available >= MIN_AVAILABLE, "evictions stay within their budget")?;
    }
    Ok(())
}
