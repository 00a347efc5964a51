//! EndpointSlice mirroring: creates slices for the Endpoints of Services without a selector.
//! Source: `pkg/controller/endpointslicemirroring` (1.36).

use super::pods::{canonical, is_ipv6};
use super::service_slices::{MANAGED_BY, SERVICE_NAME};
use super::slices::{Group, SliceTemplate, reconcile};
use super::subsets::{Subset, repack};
use super::{services_of_slice, trigger_time};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, controller_reference};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Labeled, Watches};
use k8s_openapi::api::core::v1::{EndpointAddress, Endpoints, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};
use std::collections::BTreeMap;
use std::sync::Arc;

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
/// The most addresses that are mirrored per subset. They share one slice.
/// Upstream's `--mirroring-max-endpoints-per-subset`.
const CAPACITY: usize = 1000;

pub struct Observed {
    pub key: Key,
    pub service: Option<Arc<Service>>,
    pub endpoints: Option<Arc<Endpoints>>,
    /// The slices that are labelled with the Service's name.
    pub slices: Vec<Arc<EndpointSlice>>,
}

pub fn plan(observed: &Observed) -> Plan {
    let mine: Vec<Arc<EndpointSlice>> = observed
        .slices
        .iter()
        .filter(|slice| {
            slice.metadata.label(SERVICE_NAME) == Some(&observed.key.name)
                && slice.metadata.label(MANAGED_BY) == Some(MANAGER)
        })
        .cloned()
        .collect();
    let Some(endpoints) = observed.endpoints.as_deref().filter(|_| is_mirrored(observed)) else {
        let left = mine.iter().filter(|slice| !slice.metadata.is_terminating());
        let deletions = left.map(|slice| Action::delete(slice.as_ref()));
        return deletions.into_iter().collect::<Vec<_>>().into();
    };
    let mut groups: BTreeMap<Group, Vec<Endpoint>> = BTreeMap::new();
    let mut skipped = 0;
    for subset in repack(
        endpoints
            .subsets
            .iter()
            .flatten()
            .map(Subset::from_stored)
            .collect(),
    ) {
        skipped += subset.addresses.len().saturating_sub(CAPACITY);
        mirror(subset, &mut groups);
    }
    let mut actions = reconcile(&slice_template(endpoints), groups, &mine);
    if skipped > 0 && !actions.is_empty() {
        let message = format!(
            "A max of {CAPACITY} addresses can be mirrored to EndpointSlices per Endpoints subset. \
             {skipped} addresses were skipped"
        );
        actions.push(Action::record(
            endpoints,
            true,
            "TooManyAddressesToMirror",
            message,
        ));
    }
    actions.into()
}

/// Whether users maintain the Service's Endpoints.
fn is_manual(service: &Service) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_none_or(BTreeMap::is_empty)
}

fn is_mirrored(observed: &Observed) -> bool {
    let manual = observed.service.as_deref().is_some_and(is_manual);
    let wanted = observed.endpoints.as_ref().is_some_and(|endpoints| {
        let meta = &endpoints.metadata;
        meta.label(SKIP) != Some("true") && meta.annotation(LEADER).is_none()
    });
    manual && wanted
}

fn mirror(mut subset: Subset, groups: &mut BTreeMap<Group, Vec<Endpoint>>) {
    // Ready addresses go first.
    subset.addresses.sort_by_key(|entry| !entry.1);
    subset.addresses.truncate(CAPACITY);
    for (address_type, is_six) in [("IPv4", false), ("IPv6", true)] {
        let addresses = subset
            .addresses
            .iter()
            .filter(|entry| is_ipv6(&entry.0.ip) == is_six);
        let endpoints: Vec<_> = addresses.map(|entry| endpoint(&entry.0, entry.1)).collect();
        if endpoints.is_empty() {
            continue;
        }
        let group = Group {
            address_type,
            ports: subset.ports.clone(),
        };
        groups.entry(group).or_default().extend(endpoints);
    }
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![canonical(&address.ip)],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            ..EndpointConditions::default()
        }),
        hostname: address.hostname.clone().filter(|name| !name.is_empty()),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}

fn slice_template(endpoints: &Endpoints) -> SliceTemplate {
    let mut labels = endpoints.metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.into(), endpoints.metadata.name().into());
    labels.insert(MANAGED_BY.into(), MANAGER.into());
    let mut annotations = endpoints.metadata.annotations.clone().unwrap_or_default();
    annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    annotations.remove(trigger_time::ANNOTATION);
    SliceTemplate {
        namespace: endpoints.metadata.namespace().to_owned(),
        prefix: format!("{}-", endpoints.metadata.name()),
        labels,
        annotations: Some(annotations),
        trigger_time: None,
        capacity: CAPACITY,
        is_owner_terminating: endpoints.metadata.is_terminating(),
        reference: controller_reference::<Endpoints>(&endpoints.metadata),
    }
}

pub struct EndpointSliceMirroringController {
    services: Cache<Service>,
    endpoints: Cache<Endpoints>,
    slices: Cache<EndpointSlice>,
    labeled_slices: Labeled<EndpointSlice>,
}

impl EndpointSliceMirroringController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            services: informers.cache(),
            endpoints: informers.cache(),
            slices: informers.cache(),
            labeled_slices: Labeled::new(&informers.cache()),
        }
    }
}

impl Controller for EndpointSliceMirroringController {
    fn name(&self) -> &'static str {
        "endpointslice-mirroring-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.services);
        let services = self.services.clone();
        watches.related(&self.endpoints, move |endpoints| {
            let key = Key::from_meta(&endpoints.metadata);
            services
                .get(&key)
                .is_none_or(|service| is_manual(&service))
                .then_some(key)
        });
        watches.on(&self.slices, |change| services_of_slice(change, MANAGER));
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        plan(&Observed {
            key: key.clone(),
            service: self.services.get(key),
            endpoints: self.endpoints.get(key),
            slices: self
                .labeled_slices
                .with_label(&key.namespace, SERVICE_NAME, &key.name),
        })
    }
}
