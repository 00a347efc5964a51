//! Whether the scheduler and the controllers have a working leader, on any machine.
//!
//! Their Leases are the one source for health checks, metrics and `componentstatuses`.
//! A leader that holds its lease but can't work gives the reason in an annotation.

use crate::state::State;
use jiff::{SignedDuration, Timestamp};
use jsontree::Value;
use kubeview::View;
use kubeview::coordination_v1::Lease;
use std::ops::RangeInclusive;
use std::time::Duration;
use support::metrics::{Exposition, Labels};

/// The components that elect a leader. Each uses the Lease `kube-system/kube-NAME`.
pub(crate) const COMPONENTS: [&str; 2] = ["scheduler", "controller-manager"];
/// The annotation in which a leader reports why it can't work, as `REASON HOLDER`. It is ignored unless it
/// names the Lease's current holder, because a new leader that runs another release might not remove it.
const DEGRADED_ANNOTATION: &str = "trireme/holder-trouble";
/// A Lease counts as held for `leaseDurationSeconds` after its last renewal, clamped to this range of
/// seconds. A leader whose writes are slow sets a longer duration.
const RENEWED_WITHIN: RangeInclusive<i64> = 15..=180;
/// How long to wait for the Lease cache. Health checks and metrics must respond even if the store
/// is unreachable.
const CACHE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotWorking {
    #[error("failed to read the lease")]
    Unknown,
    #[error("no leader has been elected yet")]
    NoLeader,
    #[error("the leader doesn't renew its lease, or its clock is wrong")]
    NotRenewed,
    #[error("{0}")]
    Reported(String),
}

pub(crate) async fn check(state: &State, component: &str) -> Result<(), NotWorking> {
    let leases = state.filled("coordination.k8s.io", "leases");
    let Ok(Ok(leases)) = tokio::time::timeout(CACHE_TIMEOUT, leases).await else {
        return Err(NotWorking::Unknown);
    };
    if leases.is_stale() {
        return Err(NotWorking::Unknown);
    }
    let lease = leases.get(&format!("kube-system/kube-{component}"));
    check_lease(&lease.ok_or(NotWorking::NoLeader)?.value(), state.now())
}

pub(crate) async fn write_metrics(state: &State, all: &mut Exposition) {
    const NAME: &str = "trireme_leader_working";
    all.describe(NAME, "Whether the component has a leader that works.");
    for component in COMPONENTS {
        let works = u8::from(check(state, component).await.is_ok());
        all.gauge(NAME, &Labels::new(&[("component", component)]), works);
    }
}

fn check_lease(lease: &Value, now: Timestamp) -> Result<(), NotWorking> {
    let lease = Lease::new(lease);
    let holder = lease.spec().holder_identity().unwrap_or("");
    if holder.is_empty() {
        return Err(NotWorking::NoLeader);
    }
    let renewed = lease.spec().renew_time().unwrap_or("").parse::<Timestamp>();
    let seconds = lease.spec().lease_duration_seconds().unwrap_or(0);
    let within = SignedDuration::from_secs(seconds.clamp(*RENEWED_WITHIN.start(), *RENEWED_WITHIN.end()));
    if !renewed.is_ok_and(|at| now.duration_since(at).abs() <= within) {
        return Err(NotWorking::NotRenewed);
    }
    let reported = lease
        .metadata()
        .annotations()
        .get(DEGRADED_ANNOTATION)
        .unwrap_or("");
    match reported.strip_suffix(&format!(" {holder}")) {
        Some(reason) => Err(NotWorking::Reported(reason.to_owned())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{DEGRADED_ANNOTATION, NotWorking, check_lease};
    use jsontree::json;

    #[test]
    fn a_leader_works_while_it_renews_its_lease_and_reports_no_trouble() {
        let now = "2026-01-01T00:00:20Z".parse().expect("a time");
        let recently = "2026-01-01T00:00:10.000000Z";
        for (holder, renewed, expected) in [
            ("a", recently, Ok(())),
            ("b", recently, Err(NotWorking::Reported("it is stuck".to_owned()))),
            ("", recently, Err(NotWorking::NoLeader)),
            ("a", "2026-01-01T00:00:00.000000Z", Err(NotWorking::NotRenewed)),
            ("a", "9000-01-01T00:00:00.000000Z", Err(NotWorking::NotRenewed)),
            ("a", "", Err(NotWorking::NotRenewed)),
        ] {
            let lease = json!({"metadata": {"annotations": {DEGRADED_ANNOTATION: "it is stuck b"}},
                "spec": {"holderIdentity": holder, "renewTime": renewed}});
            assert_eq!(check_lease(&lease, now), expected, "{lease}");
        }
    }
}
