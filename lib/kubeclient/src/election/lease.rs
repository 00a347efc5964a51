//! Reads the Lease of an election and builds its next versions.

use super::LeaderElectionConfig;
use super::candidacy::Report;
use http::HeaderValue;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use std::str::FromStr;
use std::time::Duration;

/// The annotation with the exact lease duration in milliseconds and the holder, such as `1700 HOLDER`.
/// The annotation is ignored if it names a previous holder.
const EXACT_DURATION: &str = "trireme/lease-duration-ms";

/// The annotation that identifies a lease holder running an older Trireme release. Such holders renew only
/// every 3 s while idle and don't fence their writes, so the longer duration in `spec` applies to them.
const PRESENCE: &str = "trireme/holder-address";

/// The annotation with the reason why the leader can't work, followed by the leader's name.
/// API servers read it for their health checks.
const DEGRADED_ANNOTATION: &str = "trireme/holder-trouble";

/// The annotation with which a stalled leader lets any working standby take the lease at once: `true HOLDER`.
const OFFERED: &str = "trireme/lease-offered";

/// The longest lease duration that is honoured. No leader is configured with more, and a bogus value would
/// block elections.
const MAX_DURATION: Duration = Duration::from_secs(600);
/// Upstream's default lease duration. It applies when a lease states a duration above `MAX_DURATION`.
const DEFAULT_DURATION: Duration = Duration::from_secs(15);

/// The minimum `leaseDurationSeconds`. Upstream's candidates and monitoring tools read that field, and don't
/// expect much shorter durations.
const MIN_PUBLIC_DURATION: Duration = Duration::from_secs(10);

/// The holder and the effective duration of a lease.
pub struct LeaseRecord<'a> {
    /// The holder's identity. Empty if the lease was released.
    pub holder: &'a str,
    /// How long candidates wait for a renewal. This is often less than `leaseDurationSeconds`.
    pub duration: Duration,
}

impl<'a> LeaseRecord<'a> {
    pub fn from_lease(lease: &'a Lease) -> Self {
        let spec = lease.spec.as_ref();
        let seconds = spec.and_then(|spec| spec.lease_duration_seconds).unwrap_or(0);
        let holder = spec
            .and_then(|spec| spec.holder_identity.as_deref())
            .unwrap_or_default();
        let exact = holders(lease, EXACT_DURATION, holder).map(Duration::from_millis);
        let duration = exact
            .filter(|_| holders::<String>(lease, PRESENCE, holder).is_none())
            .unwrap_or(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
        Self {
            holder,
            duration: if duration <= MAX_DURATION {
                duration
            } else {
                DEFAULT_DURATION
            },
        }
    }

    /// How long `candidate` must see the lease unchanged before it may take it.
    pub(super) fn wait_of(&self, candidate: &str) -> Duration {
        if self.holder.is_empty() || self.holder == candidate {
            return Duration::ZERO;
        }
        self.duration
    }
}

/// Returns the lease as acquired by `identity`. This begins a new term, even if the holder stays the same.
pub(super) fn taken(
    current: Option<&Lease>,
    config: &LeaderElectionConfig,
    identity: &str,
    duration: Duration,
    now: Timestamp,
) -> Lease {
    let mut lease = current.cloned().unwrap_or_else(|| Lease {
        metadata: ObjectMeta {
            namespace: Some(config.namespace.clone()),
            name: Some(config.name.clone()),
            ..ObjectMeta::default()
        },
        spec: None,
    });
    let spec = lease.spec.get_or_insert_default();
    if spec.holder_identity.as_deref() != Some(identity) {
        // The first holder doesn't count as a transition.
        let transitions = current.map_or(0, |_| {
            spec.lease_transitions.unwrap_or(0).max(0).saturating_add(1)
        });
        spec.lease_transitions = Some(transitions);
    }
    spec.holder_identity = Some(identity.to_owned());
    spec.acquire_time = Some(micro_time(now));
    lease
        .metadata
        .annotations
        .get_or_insert_default()
        .remove(PRESENCE);
    renewed(&lease, duration, now)
}

pub(super) fn renewed(lease: &Lease, duration: Duration, now: Timestamp) -> Lease {
    let exact = format!(
        "{} {}",
        duration.as_millis(),
        LeaseRecord::from_lease(lease).holder
    );
    let mut lease = lease.clone();
    stamp(
        lease.spec.get_or_insert_default(),
        duration.max(MIN_PUBLIC_DURATION),
        now,
    );
    let annotations = lease.metadata.annotations.get_or_insert_default();
    annotations.insert(EXACT_DURATION.to_owned(), exact);
    lease
}

pub(super) fn is_same_term(one: &Lease, other: &Lease) -> bool {
    let term = |lease: &Lease| {
        let spec = lease.spec.clone().unwrap_or_default();
        (spec.holder_identity, spec.acquire_time)
    };
    term(one) == term(other)
}

/// Returns the value of the fencing header for the term of `lease`.
pub(super) fn fence(lease: &Lease, config: &LeaderElectionConfig) -> Option<HeaderValue> {
    let acquired = serde_json::to_value(lease.spec.as_ref()?.acquire_time.as_ref()?).ok()?;
    let acquired = acquired.as_str()?;
    let holder = LeaseRecord::from_lease(lease).holder;
    let fence = format!("{}/{} {acquired} {holder}", config.namespace, config.name);
    HeaderValue::from_bytes(fence.as_bytes()).ok()
}

pub(super) fn set_report(lease: &mut Lease, report: &Report) {
    let holder = LeaseRecord::from_lease(lease).holder;
    let degraded = report
        .degraded
        .as_ref()
        .map(|reason| format!("{reason} {holder}"));
    let offered = report.offers_lease.then(|| format!("true {holder}"));
    let annotations = lease.metadata.annotations.get_or_insert_default();
    for (name, text) in [(DEGRADED_ANNOTATION, degraded), (OFFERED, offered)] {
        match text {
            Some(text) => annotations.insert(name.to_owned(), text),
            None => annotations.remove(name),
        };
    }
}

pub(super) fn is_degraded(lease: &Lease) -> bool {
    holders::<String>(lease, DEGRADED_ANNOTATION, LeaseRecord::from_lease(lease).holder).is_some()
}

pub(super) fn is_offered(lease: &Lease) -> bool {
    holders(lease, OFFERED, LeaseRecord::from_lease(lease).holder) == Some(true)
}

/// Returns the lease in its released state, as in client-go: it has no holder, and it expires at once.
pub(super) fn released(lease: &Lease, now: Timestamp) -> Lease {
    let mut lease = lease.clone();
    let spec = lease.spec.get_or_insert_default();
    spec.holder_identity = Some(String::new());
    stamp(spec, Duration::from_secs(1), now);
    lease
}

fn stamp(spec: &mut LeaseSpec, duration: Duration, now: Timestamp) {
    spec.lease_duration_seconds = Some(whole_seconds(duration));
    spec.renew_time = Some(micro_time(now));
}

/// Truncates a time to microseconds, so that a lease that is read back equals the written one.
fn micro_time(time: Timestamp) -> MicroTime {
    MicroTime(Timestamp::from_microsecond(time.as_microsecond()).unwrap_or(time))
}

/// Returns the lease's `renewTime` in microseconds since 1970.
pub(super) fn renewed_at(lease: &Lease) -> Option<i64> {
    let time = lease.spec.as_ref()?.renew_time.as_ref()?;
    Some(time.0.as_microsecond())
}

/// Rounds a duration up to whole seconds, because it is safe for a candidate to wait longer, but not shorter.
fn whole_seconds(duration: Duration) -> i32 {
    let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    i32::try_from(seconds).unwrap_or(i32::MAX).max(1)
}

/// Parses an annotation of the form `VALUE HOLDER`, if it names the current holder.
fn holders<T: FromStr>(lease: &Lease, annotation: &str, holder: &str) -> Option<T> {
    let text = lease.metadata.annotations.as_ref()?.get(annotation)?;
    text.strip_suffix(holder)?.strip_suffix(' ')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{EXACT_DURATION, Lease, LeaseRecord, PRESENCE, is_same_term, renewed, taken};
    use crate::election::LeaderElectionConfig;
    use jiff::Timestamp;
    use std::time::Duration;

    const EXACT: Duration = Duration::from_millis(1700);

    fn take(current: Option<&Lease>, second: i64) -> Lease {
        let config = LeaderElectionConfig::new("kube-scheduler", "a");
        taken(current, &config, "a_1", EXACT, Timestamp::constant(second, 0))
    }

    #[test]
    fn candidates_of_our_kind_wait_exactly_as_long_as_the_holder_says() {
        let slow = Duration::from_millis(30_750);
        for (duration, seconds) in [(EXACT, 10), (slow, 31)] {
            let lease = renewed(&take(None, 0), duration, Timestamp::UNIX_EPOCH);
            assert_eq!(LeaseRecord::from_lease(&lease).duration, duration);
            assert_eq!(lease.spec.expect("a spec").lease_duration_seconds, Some(seconds));
        }
    }

    #[test]
    fn the_exact_duration_counts_only_if_a_holder_with_fences_has_written_it() {
        let mut other = take(None, 0);
        other.spec.as_mut().expect("a spec").holder_identity = Some("b".into());
        let annotated = |name: &str, value: &str| {
            let mut lease = take(None, 0);
            let annotations = lease.metadata.annotations.as_mut().expect("annotations");
            annotations.insert(name.to_owned(), value.to_owned());
            lease
        };
        for lease in [
            other,
            annotated(EXACT_DURATION, "soon"),
            annotated(PRESENCE, "10.0.0.1:4000 a_1"),
        ] {
            assert_eq!(LeaseRecord::from_lease(&lease).duration, Duration::from_secs(10));
        }
    }

    #[test]
    fn a_renewal_continues_a_term_and_the_same_holder_can_begin_another() {
        let first = take(None, 0);
        assert!(is_same_term(
            &first,
            &renewed(&first, EXACT, Timestamp::constant(1, 0))
        ));
        assert!(!is_same_term(&first, &take(Some(&first), 1)));
    }

    #[test]
    fn an_absurd_duration_counts_as_the_default() {
        for (seconds, exact, expected) in [
            (137, "", 137),
            (i32::MAX, "", 15),
            (i32::MIN, "", 0),
            (10, "18446744073709551615 a", 15),
        ] {
            let lease = serde_json::json!({"metadata": {"annotations": {super::EXACT_DURATION: exact}},
                "spec": {"holderIdentity": "a", "leaseDurationSeconds": seconds}});
            let lease = serde_json::from_value(lease).expect("a lease");
            assert_eq!(
                LeaseRecord::from_lease(&lease).duration,
                Duration::from_secs(expected)
            );
        }
    }
}
