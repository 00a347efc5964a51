//! The Lease object of an election: its content, and the next version to write.

use super::{LeaderElectionConfig, Trouble};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;
use tokio::time::Instant;

/// Annotation with the duration for candidates of our kind in milliseconds, and the holder, such as `1700 HOLDER`. If
/// the holder is another one, a previous holder left it behind, and it is ignored.
const EXACT_DURATION: &str = "trireme/lease-duration-ms";

/// Annotation with the address on which the holder listens as long as it lives, and the holder, such as
/// `10.0.0.1:40123 HOLDER`.
const PRESENCE: &str = "trireme/holder-address";

/// Annotation with the reason why the holder isn't working, and the holder. API servers read it for their health checks.
const TROUBLE: &str = "trireme/holder-trouble";

/// No leader is configured with a longer lease. Honouring one would leave the cluster without a leader for that long.
const MAX_DURATION: Duration = Duration::from_secs(600);
/// Upstream's default, which replaces a duration above the maximum.
const DEFAULT_DURATION: Duration = Duration::from_secs(15);

/// The holder of a lease, and what the lease says about it.
pub(super) struct LeaseRecord<'a> {
    /// Empty when released.
    pub(super) holder: &'a str,
    /// An address that shows whether its process is alive.
    pub(super) presence: Option<SocketAddr>,
    duration: Duration,
}

impl<'a> LeaseRecord<'a> {
    pub(super) fn of(lease: &'a Lease) -> Self {
        let spec = lease.spec.as_ref();
        let seconds = spec.and_then(|spec| spec.lease_duration_seconds).unwrap_or(0);
        let holder = spec
            .and_then(|spec| spec.holder_identity.as_deref())
            .unwrap_or_default();
        let duration = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        let exact = holders(lease, EXACT_DURATION, holder).map(Duration::from_millis);
        let duration = exact.unwrap_or(duration);
        Self {
            holder,
            presence: holders(lease, PRESENCE, holder),
            duration: if duration <= MAX_DURATION {
                duration
            } else {
                DEFAULT_DURATION
            },
        }
    }

    /// When `candidate` may take the lease, which it has seen unchanged since `observed_at`.
    pub(super) fn free_at(&self, observed_at: Instant, candidate: &str) -> Instant {
        if self.holder.is_empty() || self.holder == candidate {
            return observed_at;
        }
        observed_at + self.duration
    }
}

pub(super) fn taken(
    current: Option<&Lease>,
    config: &LeaderElectionConfig,
    (identity, presence): (&str, Option<SocketAddr>),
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
        spec.acquire_time = Some(MicroTime(now));
    }
    spec.holder_identity = Some(identity.to_owned());
    stamp(spec, config.patience, now);
    let exact = format!("{} {identity}", config.lease_duration.as_millis());
    let annotations = lease.metadata.annotations.get_or_insert_default();
    annotations.insert(EXACT_DURATION.to_owned(), exact);
    match presence {
        Some(address) => annotations.insert(PRESENCE.to_owned(), format!("{address} {identity}")),
        None => annotations.remove(PRESENCE),
    };
    lease
}

pub(super) fn renewed(lease: &Lease, config: &LeaderElectionConfig, now: Timestamp) -> Lease {
    let mut lease = lease.clone();
    stamp(lease.spec.get_or_insert_default(), config.patience, now);
    lease
}

pub(super) fn set_trouble(lease: &mut Lease, trouble: Option<Trouble>) {
    let text = trouble.map(|trouble| format!("{trouble} {}", LeaseRecord::of(lease).holder));
    let annotations = lease.metadata.annotations.get_or_insert_default();
    match text {
        Some(text) => annotations.insert(TROUBLE.to_owned(), text),
        None => annotations.remove(TROUBLE),
    };
}

pub(super) fn has_trouble(lease: &Lease) -> bool {
    let annotations = lease.metadata.annotations.as_ref();
    annotations.is_some_and(|annotations| annotations.contains_key(TROUBLE))
}

/// Releases the lease as client-go does: without a holder, and with a duration that ends at once.
pub(super) fn released(lease: &Lease, now: Timestamp) -> Lease {
    let mut lease = lease.clone();
    let spec = lease.spec.get_or_insert_default();
    spec.holder_identity = Some(String::new());
    stamp(spec, Duration::from_secs(1), now);
    lease
}

fn stamp(spec: &mut LeaseSpec, duration: Duration, now: Timestamp) {
    // Rounded to microseconds, as in the serialized form, so that a lease that is read back equals the written one.
    let now = Timestamp::from_microsecond(now.as_microsecond()).unwrap_or(now);
    spec.lease_duration_seconds = Some(whole_seconds(duration));
    spec.renew_time = Some(MicroTime(now));
}

/// Microseconds since 1970, as in the serialized form.
pub(super) fn renewed_at(lease: &Lease) -> Option<i64> {
    let time = lease.spec.as_ref()?.renew_time.as_ref()?;
    Some(time.0.as_microsecond())
}

/// Rounded up: a candidate that waits longer does no harm.
fn whole_seconds(duration: Duration) -> i32 {
    let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    i32::try_from(seconds).unwrap_or(i32::MAX).max(1)
}

/// The value of an annotation, if it belongs to the current holder.
fn holders<T: FromStr>(lease: &Lease, annotation: &str, holder: &str) -> Option<T> {
    let text = lease.metadata.annotations.as_ref()?.get(annotation)?;
    let (value, whose) = text.split_once(' ')?;
    (whose == holder).then(|| value.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::{LeaseRecord, renewed, taken};
    use crate::election::LeaderElectionConfig;
    use jiff::Timestamp;
    use std::net::SocketAddr;
    use std::time::Duration;

    #[test]
    fn candidates_of_our_kind_wait_exactly_as_long_as_the_holder_says() {
        let config = LeaderElectionConfig::new("kube-scheduler", "a");
        let lease = taken(None, &config, ("a_1", None), Timestamp::UNIX_EPOCH);
        let lease = renewed(&lease, &config, Timestamp::UNIX_EPOCH);
        assert_eq!(LeaseRecord::of(&lease).duration, config.lease_duration);
        // Others can't see that an idle leader lives.
        let spec = lease.spec.as_ref().expect("a spec");
        assert_eq!(spec.lease_duration_seconds, Some(10));
    }

    #[test]
    fn an_exact_duration_that_is_not_the_holders_says_nothing() {
        let config = LeaderElectionConfig::new("kube-scheduler", "a");
        let ours = taken(None, &config, ("a_1", None), Timestamp::UNIX_EPOCH);
        let ten_seconds = Duration::from_secs(10);

        let mut other = ours.clone();
        other.spec.as_mut().expect("a spec").holder_identity = Some("b".into());
        assert_eq!(LeaseRecord::of(&other).duration, ten_seconds);

        let mut broken = ours;
        let annotations = broken.metadata.annotations.as_mut().expect("annotations");
        annotations.insert(super::EXACT_DURATION.to_owned(), "soon".to_owned());
        assert_eq!(LeaseRecord::of(&broken).duration, ten_seconds);
    }
    #[test]
    fn only_the_holder_says_where_it_can_be_seen() {
        let config = LeaderElectionConfig::new("kube-scheduler", "a");
        let address = SocketAddr::from(([10, 0, 0, 1], 40_123));
        let mut lease = taken(None, &config, ("a_1", Some(address)), Timestamp::UNIX_EPOCH);
        assert_eq!(LeaseRecord::of(&lease).presence, Some(address));
        lease.spec.as_mut().expect("a spec").holder_identity = Some("b".into());
        assert_eq!(LeaseRecord::of(&lease).presence, None);
        let next = taken(Some(&lease), &config, ("c_1", None), Timestamp::UNIX_EPOCH);
        assert_eq!(LeaseRecord::of(&next).presence, None);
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
            assert_eq!(LeaseRecord::of(&lease).duration, Duration::from_secs(expected));
        }
    }
}
