//! ServiceCIDR: marks an IP range as ready, and blocks its deletion while Services have addresses from it.
//! Source: `pkg/controller/servicecidrs/servicecidrs_controller.go` (1.36).
//!
//! Upstream has an IPAddress object for each address in use. Here, the addresses are read from the Services.

use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{ServiceCIDR, ServiceCIDRStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kubeclient::Change;
use std::net::IpAddr;
use std::sync::Arc;

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// API servers may still assign addresses of a range for this long after it was deleted.
const DELETION_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(10);

pub struct Observed {
    pub range: Arc<ServiceCIDR>,
    pub ranges: Vec<Arc<ServiceCIDR>>,
    pub services: Vec<Arc<Service>>,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let range = observed.range.as_ref();
    let meta = &range.metadata;
    let Some(deleted) = &meta.deletion_timestamp else {
        if !meta.has_finalizer(FINALIZER) {
            return vec![Action::add_finalizer(range, FINALIZER)].into();
        }
        return ready(observed, true, "", "Kubernetes Service CIDR is ready");
    };
    if !meta.has_finalizer(FINALIZER) {
        return Plan::nothing();
    }
    if is_needed(observed) {
        let why = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
        return ready(observed, false, "Terminating", why);
    }
    match time_left(DELETION_GRACE_PERIOD - observed.now.duration_since(deleted.0)) {
        Some(left) => Plan::wait(left),
        None => vec![Action::remove_finalizer(range, FINALIZER)].into(),
    }
}

fn ready(observed: &Observed, holds: bool, reason: &str, message: &str) -> Plan {
    let before = observed.range.status.clone().unwrap_or_default();
    let mut conditions = before.conditions.unwrap_or_default();
    let value = if holds { "True" } else { "False" };
    let same = conditions.iter().any(|condition| {
        condition.type_ == "Ready" && condition.status == value && condition.reason == reason
    });
    if same {
        return Plan::nothing();
    }
    conditions.retain(|condition| condition.type_ != "Ready");
    conditions.push(Condition {
        type_: "Ready".to_owned(),
        status: value.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: Time(observed.now),
        observed_generation: None,
    });
    let mut updated = observed.range.as_ref().clone();
    updated.status = Some(ServiceCIDRStatus {
        conditions: Some(conditions),
    });
    vec![Action::update_status(&updated)].into()
}

/// Whether any Service has an address that is in this ServiceCIDR and in no other that stays.
fn is_needed(observed: &Observed) -> bool {
    // Two terminating ranges must not both count on the other, so the one with the first name stays.
    let stays = |other: &ServiceCIDR| {
        let meta = &other.metadata;
        !meta.is_terminating() || (meta.has_finalizer(FINALIZER) && meta.name < observed.range.metadata.name)
    };
    let own = prefixes(&observed.range);
    let others: Vec<Prefix> = observed
        .ranges
        .iter()
        .filter(|other| other.metadata.uid != observed.range.metadata.uid && stays(other))
        .flat_map(|other| prefixes(other))
        .collect();
    let addresses = observed.services.iter().flat_map(|service| cluster_ips(service));
    let mut addresses = addresses.filter_map(|text| text.parse::<IpAddr>().ok());
    let within = |all: &[Prefix], address: IpAddr| all.iter().any(|prefix| prefix.contains(address));
    addresses.any(|address| within(&own, address) && !within(&others, address))
}

fn cluster_ips(service: &Service) -> &[String] {
    let addresses = service.spec.as_ref().and_then(|spec| spec.cluster_ips.as_deref());
    addresses.unwrap_or_default()
}

/// Whether a Service has given up an address, as by its deletion or a change to the type `ExternalName`.
fn frees_address(change: &Change<Service>) -> bool {
    let [old, new] =
        [&change.old, &change.new].map(|service| service.as_deref().map(cluster_ips).unwrap_or_default());
    old.iter().any(|address| !new.contains(address))
}

struct Prefix {
    address: IpAddr,
    length: u32,
}

impl Prefix {
    /// The network's own address and IPv4's broadcast address don't count, because no Service gets them.
    fn contains(&self, other: IpAddr) -> bool {
        let same = |a: u128, b: u128, bits: u32| {
            let hosts = u128::MAX
                .checked_shr(128 - bits.saturating_sub(self.length))
                .unwrap_or(0);
            let host = b & hosts;
            (a | hosts) == (b | hosts) && host != 0 && (bits == 128 || host != hosts)
        };
        match (self.address, other) {
            (IpAddr::V4(a), IpAddr::V4(b)) => same(u32::from(a).into(), u32::from(b).into(), 32),
            (IpAddr::V6(a), IpAddr::V6(b)) => same(a.into(), b.into(), 128),
            _ => false,
        }
    }
}

fn prefixes(range: &ServiceCIDR) -> Vec<Prefix> {
    let cidrs = range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
    cidrs
        .filter_map(|text| {
            let (address, length) = text.split_once('/')?;
            Some(Prefix {
                address: address.parse().ok()?,
                length: length.parse().ok()?,
            })
        })
        .collect()
}

pub struct ServiceCidrController {
    ranges: Cache<ServiceCIDR>,
    services: Cache<Service>,
}

impl ServiceCidrController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            ranges: informers.cache(),
            services: informers.cache(),
        }
    }
}

impl Controller for ServiceCidrController {
    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.ranges);
        let terminating =
            |ranges: &Cache<ServiceCIDR>| ranges.keys_where(|range| range.metadata.is_terminating());
        let ranges = self.ranges.clone();
        watches.on(&self.ranges, move |_| terminating(&ranges));
        let ranges = self.ranges.clone();
        watches.on(&self.services, move |change| {
            if frees_address(change) {
                terminating(&ranges)
            } else {
                Vec::new()
            }
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(range) = self.ranges.get(key) else {
            return Plan::nothing();
        };
        plan(&Observed {
            range,
            ranges: self.ranges.list(),
            services: self.services.list(),
            now: context.now,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Observed, frees_address, plan};
    use controllers_runtime::testing::{ago, now, object, story};
    use k8s_openapi::api::core::v1::Service;
    use k8s_openapi::api::networking::v1::ServiceCIDR;
    use serde_json::{Value, json};
    use std::sync::Arc;
    use std::time::Duration;

    fn range(name: &str, cidr: &str, deleted: Value) -> Arc<ServiceCIDR> {
        object(
            json!({"metadata": {"name": name, "uid": name, "deletionTimestamp": deleted,
            "finalizers": ["networking.k8s.io/service-cidr-finalizer"]}, "spec": {"cidrs": [cidr]}}),
        )
    }

    fn look(
        range: &Arc<ServiceCIDR>,
        others: &[Arc<ServiceCIDR>],
        addresses: &[&str],
    ) -> controllers_runtime::action::Plan {
        let service = |address: &&str| -> Arc<Service> { object(json!({"spec": {"clusterIPs": [address]}})) };
        plan(&Observed {
            range: Arc::clone(range),
            ranges: others.iter().chain([range]).cloned().collect(),
            services: addresses.iter().map(service).collect(),
            now: now(),
        })
    }

    #[test]
    fn a_range_stays_as_long_as_a_service_needs_it() {
        let fresh = range("extra", "10.0.0.0/24", Value::Null);
        assert_eq!(story(&look(&fresh, &[], &[])), ["status ServiceCIDR extra"]);
        let going = range("extra", "10.0.0.0/24", json!(ago(20)));
        assert_eq!(
            story(&look(&going, &[], &["10.0.0.7"])),
            ["status ServiceCIDR extra"]
        );
        let larger = range("all", "10.0.0.0/8", Value::Null);
        let released = ["patch ServiceCIDR extra"];
        assert_eq!(story(&look(&going, &[larger], &["10.0.0.7"])), released);
        assert_eq!(
            story(&look(&going, &[], &["10.0.1.7", "None", "fd00::1"])),
            released
        );
        let just_now = range("extra", "10.0.0.0/24", json!(ago(4)));
        assert_eq!(
            look(&just_now, &[], &[]).requeue_after,
            Some(Duration::from_secs(6))
        );
    }

    #[test]
    fn of_two_terminating_ranges_one_stays_for_the_addresses_in_both() {
        let ranges = ["a", "b"].map(|name| range(name, "10.0.0.0/24", json!(ago(20))));
        let [a, b] = &ranges;
        assert_eq!(story(&look(a, &ranges, &["10.0.0.7"])), ["status ServiceCIDR a"]);
        assert_eq!(story(&look(b, &ranges, &["10.0.0.7"])), ["patch ServiceCIDR b"]);
    }

    #[test]
    fn a_smaller_range_does_not_take_over_its_first_and_last_address() {
        let going = range("large", "10.0.0.0/16", json!(ago(20)));
        let small = [range("small", "10.0.1.0/24", Value::Null)];
        for (address, verb) in [
            ("10.0.1.0", "status"),
            ("10.0.1.1", "patch"),
            ("10.0.1.255", "status"),
        ] {
            assert_eq!(
                story(&look(&going, &small, &[address])),
                [format!("{verb} ServiceCIDR large")]
            );
        }
    }

    #[test]
    fn an_update_can_free_an_address() {
        let frees = |old: Value, new: Value| {
            let [old, new] =
                [old, new].map(|ips| Some(object::<Service>(json!({"spec": {"clusterIPs": ips}}))));
            frees_address(&Change {
                key: String::new(),
                old,
                new,
            })
        };
        assert!(frees(json!(["10.0.0.7", "fd00::7"]), json!(["10.0.0.7"])));
        assert!(!frees(json!(["10.0.0.7"]), json!(["10.0.0.7", "fd00::7"])));
    }
}
