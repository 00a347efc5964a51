//! Distributes endpoints over EndpointSlices, changing as few slices as possible. Source:
//! `staging/src/k8s.io/endpointslice/reconciler.go` (1.36).
//!
//! Invariants:
//! - A slice has at most [`SliceTemplate::capacity`] endpoints, all with the same address type and ports.
//! - An endpoint that still exists stays in its slice. A slice that doesn't change isn't written.
//! - An outdated slice is reused before a new one is created, unless its endpoints are needed until others list
//!   them. So clients never see the empty placeholder, which has no ports, next to a slice that has ports.
//! - The slices of an owner that is being deleted stay current, but it gets no new ones.

use super::pods::Port;
use super::trigger_time;
use controllers_runtime::action::{Action, Actions};
use controllers_runtime::object::MetaView;
use jiff::Timestamp;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The address type and ports that all endpoints of a slice share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub address_type: &'static str,
    pub ports: Vec<Port>,
}

/// The metadata that all slices of one owner share.
pub struct SliceTemplate {
    pub namespace: String,
    pub prefix: String,
    pub labels: BTreeMap<String, String>,
    /// `None` leaves the annotations of existing slices as they are.
    pub annotations: Option<BTreeMap<String, String>>,
    /// The time for [`trigger_time::ANNOTATION`]. It is no reason to write a slice.
    pub trigger_time: Option<Timestamp>,
    /// The most endpoints that are put into one slice.
    pub capacity: usize,
    pub is_owner_terminating: bool,
    pub reference: OwnerReference,
}

/// The writes that turn `existing` into `wanted`.
pub fn reconcile(
    slice_template: &SliceTemplate,
    wanted: BTreeMap<Group, Vec<Endpoint>>,
    existing: &[Arc<EndpointSlice>],
) -> Actions {
    let mut by_group: BTreeMap<Group, Vec<&Arc<EndpointSlice>>> = BTreeMap::new();
    let mut gone = Vec::new();
    for slice in existing {
        // The garbage collector deletes the slices of an earlier owner with this name, so don't
        // put endpoints there.
        let is_owned = slice.metadata.is_controlled_by(&slice_template.reference.uid);
        match group_of(slice).filter(|group| is_owned && wanted.contains_key(group)) {
            Some(group) => by_group.entry(group).or_default().push(slice),
            // The owner is being deleted without its dependents.
            None if !is_owned && slice_template.is_owner_terminating => {}
            None => gone.push(Arc::clone(slice)),
        }
    }
    let mut writes = Actions::default();
    for (group, endpoints) in wanted {
        let mine = by_group.remove(&group).unwrap_or_default();
        one_group(slice_template, &group, endpoints, &mine, &mut gone, &mut writes);
    }
    // Add new addresses before removing old slices, so that the Service always has endpoints.
    gone.retain(|slice| !slice.metadata.is_terminating());
    writes.extend(gone.iter().map(|slice| Action::delete(slice.as_ref())));
    writes
}

fn one_group(
    slice_template: &SliceTemplate,
    group: &Group,
    endpoints: Vec<Endpoint>,
    mine: &[&Arc<EndpointSlice>],
    gone: &mut Vec<Arc<EndpointSlice>>,
    actions: &mut Actions,
) {
    let placeholder = endpoints.is_empty();
    // An endpoint has hundreds of bytes, and the map moves its values at each removal.
    let mut missing: BTreeMap<String, Box<Endpoint>> = endpoints
        .into_iter()
        .map(|endpoint| (identity(&endpoint), Box::new(endpoint)))
        .collect();
    let mut kept: Vec<(&Arc<EndpointSlice>, Vec<Endpoint>)> = Vec::new();
    for slice in mine {
        let stay = slice
            .endpoints
            .iter()
            .flatten()
            .filter_map(|endpoint| missing.remove(&identity(endpoint)));
        kept.push((slice, stay.map(|endpoint| *endpoint).collect()));
    }
    // Put new endpoints first into slices that are updated anyway, then into the fullest slices that are
    // still below the size limit, and then into new slices.
    let mut order: Vec<usize> = (0..kept.len()).collect();
    order.sort_by_key(|&at| {
        let (slice, stay) = &kept[at];
        let changes = slice.endpoints.as_deref().unwrap_or_default() != stay.as_slice();
        (!changes, std::cmp::Reverse(stay.len()), at)
    });
    for at in order {
        let stay = &mut kept[at].1;
        while stay.len() < slice_template.capacity
            && let Some((_, endpoint)) = missing.pop_first()
        {
            stay.push(*endpoint);
        }
    }
    let mut nonempty = 0;
    for (slice, endpoints) in kept {
        if actions.is_truncated() {
            return;
        }
        if endpoints.is_empty() && !(placeholder && nonempty == 0) {
            gone.push(Arc::clone(slice));
            continue;
        }
        nonempty += 1;
        actions.extend(update(slice_template, slice, endpoints));
    }
    let mut rest: Vec<Endpoint> = missing.into_values().map(|endpoint| *endpoint).collect();
    while !actions.is_truncated() && (!rest.is_empty() || (placeholder && nonempty == 0)) {
        let later = rest.split_off(rest.len().min(slice_template.capacity));
        let new = new_slice(slice_template, group, std::mem::replace(&mut rest, later));
        actions.extend(put(slice_template, new, gone));
        nonempty += 1;
    }
}

/// Creates a slice, or reuses one that would otherwise be deleted.
fn put(
    slice_template: &SliceTemplate,
    mut new: EndpointSlice,
    gone: &mut Vec<Arc<EndpointSlice>>,
) -> Option<Action> {
    let listed: BTreeSet<_> = new.endpoints.iter().flatten().map(identity).collect();
    // A placeholder means that no endpoint of its address type is wanted.
    let takes_any = listed.is_empty() || slice_template.is_owner_terminating;
    let fits = |old: &Arc<EndpointSlice>| {
        let mut endpoints = old.endpoints.iter().flatten();
        old.address_type == new.address_type
            && old.metadata.is_controlled_by(&slice_template.reference.uid)
            && !old.metadata.is_terminating()
            && (takes_any || endpoints.all(|endpoint| listed.contains(&identity(endpoint))))
    };
    let Some(at) = gone.iter().position(fits) else {
        trigger_time::annotate(&mut new.metadata, slice_template.trigger_time);
        return (!slice_template.is_owner_terminating).then(|| Action::create(&new));
    };
    let mut updated = EndpointSlice::clone(&gone.remove(at));
    updated.metadata.labels = new.metadata.labels;
    if slice_template.annotations.is_some() {
        updated.metadata.annotations = new.metadata.annotations;
    }
    updated.endpoints = new.endpoints;
    updated.ports = new.ports;
    trigger_time::annotate(&mut updated.metadata, slice_template.trigger_time);
    Some(Action::update(&updated))
}

fn update(slice_template: &SliceTemplate, slice: &EndpointSlice, endpoints: Vec<Endpoint>) -> Option<Action> {
    let annotations = match &slice_template.annotations {
        Some(annotations) => Some(annotations).filter(|all| !all.is_empty()),
        None => slice.metadata.annotations.as_ref(),
    };
    if slice.endpoints.as_deref().unwrap_or_default() == endpoints.as_slice()
        && slice.metadata.labels.as_ref() == Some(&slice_template.labels)
        && slice.metadata.annotations.as_ref() == annotations
    {
        return None;
    }
    let mut updated = EndpointSlice {
        metadata: slice.metadata.clone(),
        address_type: slice.address_type.clone(),
        // The field is required, even if it is empty.
        endpoints: Some(endpoints),
        ports: slice.ports.clone(),
    };
    updated.metadata.labels = Some(slice_template.labels.clone());
    updated.metadata.annotations = annotations.cloned();
    trigger_time::annotate(&mut updated.metadata, slice_template.trigger_time);
    Some(Action::update(&updated))
}

fn new_slice(slice_template: &SliceTemplate, group: &Group, endpoints: Vec<Endpoint>) -> EndpointSlice {
    EndpointSlice {
        metadata: ObjectMeta {
            generate_name: Some(slice_template.prefix.clone()),
            namespace: Some(slice_template.namespace.clone()),
            labels: Some(slice_template.labels.clone()),
            annotations: slice_template.annotations.clone().filter(|all| !all.is_empty()),
            owner_references: Some(vec![slice_template.reference.clone()]),
            ..ObjectMeta::default()
        },
        address_type: group.address_type.to_owned(),
        endpoints: Some(endpoints),
        ports: Some(
            group
                .ports
                .iter()
                .map(|port| EndpointPort {
                    name: Some(port.name.clone()),
                    port: Some(port.port),
                    protocol: Some(port.protocol.clone()),
                    app_protocol: port.app_protocol.clone(),
                })
                .collect(),
        ),
    }
}

fn group_of(slice: &EndpointSlice) -> Option<Group> {
    let address_type = ["IPv4", "IPv6"]
        .into_iter()
        .find(|kind| *kind == slice.address_type)?;
    let mut ports: Vec<Port> = slice
        .ports
        .iter()
        .flatten()
        .map(|port| Port {
            name: port.name.clone().unwrap_or_default(),
            port: port.port.unwrap_or(0),
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".into()),
            app_protocol: port.app_protocol.clone(),
        })
        .collect();
    ports.sort();
    Some(Group { address_type, ports })
}

/// A key that identifies an endpoint regardless of its conditions: its addresses and its target's uid.
fn identity(endpoint: &Endpoint) -> String {
    let uid = endpoint
        .target_ref
        .as_ref()
        .and_then(|target| target.uid.as_deref())
        .unwrap_or_default();
    [endpoint.addresses.join(",").as_str(), uid].join(" ")
}
