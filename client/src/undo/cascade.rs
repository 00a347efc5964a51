//! Finds what the garbage collector has deleted with some objects, or is about to.

use super::case::Case;
use super::manifest::{built_in_kind, is_derived, owners, uid};
use crate::history::catalog::{Catalog, Resource};
use crate::history::requests::{self, Query};
use crate::history::words;
use crate::subject::text;
use apiserver_core::history::{ChangeType, Entry};
use jiff::Timestamp;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use trireme_host::requests as api;

const MAX_CHANGES: usize = 200_000;
/// Dependents are sought among the deletions of so long after their owner's.
const WINDOW_MS: i64 = 3_600_000;
/// An object with unknown owners is suspected if a controller deleted it so soon after.
const SUSPICION_MS: i64 = 60_000;
/// The resources that are also searched for dependents that still exist.
const PRECIOUS: [&str; 3] = ["persistentvolumeclaims", "secrets", "configmaps"];

/// The objects of one resource in one namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Collection {
    pub namespace: String,
    pub group: String,
    pub plural: String,
}

impl Collection {
    pub fn new(entry: &Entry) -> Self {
        Self {
            namespace: entry.subject.namespace.clone(),
            group: entry.subject.group.clone(),
            plural: entry.subject.resource.clone(),
        }
    }

    pub fn core(plural: &str, namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            group: String::new(),
            plural: plural.to_owned(),
        }
    }

    pub fn resource<'a>(&self, catalog: &'a Catalog) -> Option<&'a Resource> {
        catalog.find(&self.group, &self.plural)
    }
}

#[derive(Default)]
pub struct Cascade {
    /// The names of those that no controller makes again.
    pub dependents: BTreeMap<Collection, BTreeSet<String>>,
    /// What may have been among them, each with the reason for the doubt.
    pub unknown: Vec<String>,
}

/// `roots` are deleted objects of one resource, and `revision` is the point of return.
pub async fn find(
    client: &kube::Client,
    catalog: &Catalog,
    roots: &[&Case],
    revision: i64,
) -> anyhow::Result<Cascade> {
    let mut cascade = Cascade::default();
    let times: Vec<_> = roots
        .iter()
        .flat_map(|root| root.deletions())
        .map(|entry| entry.change.at.time)
        .collect();
    let (Some(first), Some(last)) = (times.iter().min(), times.iter().max()) else {
        return Ok(cascade);
    };
    let kind = roots[0].deleted().map_or("", built_in_kind);
    let namespaces: BTreeSet<_> = roots.iter().map(|root| root.namespace.as_str()).collect();
    // The present comes first, so that an object that goes meanwhile is in one of the two lists.
    let mut candidates = existing(client, catalog, &namespaces).await?;
    let only_namespace = namespaces.first().copied().filter(|_| namespaces.len() == 1);
    let query = Query {
        after: Some(revision),
        since: Timestamp::from_millisecond(*first).ok(),
        until: Timestamp::from_millisecond(last + WINDOW_MS).ok(),
        namespace: only_namespace.unwrap_or_default().to_owned(),
        derived: true,
        ..Query::default()
    };
    let mut listing = requests::changes(client, &query, MAX_CHANGES).await?;
    if listing.before.is_some() {
        cascade
            .unknown
            .push(format!("what it owned: more than {MAX_CHANGES} changes followed"));
    }
    // A custom resource may own anything. Built-in controllers make their dependents again.
    listing
        .forbidden
        .retain(|resource| kind.is_empty() && resource != "namespaces");
    if !listing.forbidden.is_empty() {
        let resources = words::some_of(&listing.forbidden);
        cascade
            .unknown
            .push(format!("whatever it owned in {resources}: you may not list them"));
    }
    let is_in_reach = |namespace: &str| match kind {
        // Their contents are surveyed anyway.
        "Namespace" | "CustomResourceDefinition" => namespace.is_empty(),
        _ => namespaces.contains("") || namespaces.contains(namespace),
    };
    let mut deletions: BTreeMap<Collection, BTreeMap<&str, &Entry>> = BTreeMap::new();
    for entry in &listing.changes {
        if entry.change.r#type == ChangeType::Deleted && is_in_reach(&entry.subject.namespace) {
            deletions
                .entry(Collection::new(entry))
                .or_default()
                .insert(&entry.subject.name, entry);
        }
    }
    let is_suspect = |entry: &&Entry| {
        let follows = |time: &i64| (0..SUSPICION_MS).contains(&(entry.change.at.time - time));
        (entry.derived || entry.change.user.is_empty()) && times.iter().any(follows)
    };
    for (collection, deleted) in deletions {
        let Some(resource) = collection.resource(catalog) else {
            continue;
        };
        match requests::objects(client, resource, &collection.namespace, "", Some(revision)).await {
            Err(error) if api::is_status(&error, 410) => {
                let reason = "it may have gone with its owner, and the history doesn't have its values";
                let suspects = deleted.into_values().filter(is_suspect);
                cascade
                    .unknown
                    .extend(suspects.map(|entry| format!("{}: {reason}", entry.subject)));
            }
            objects => {
                let objects = objects?
                    .into_iter()
                    .filter(|(name, _)| deleted.contains_key(name.as_str()));
                candidates.extend(objects.map(|(_, object)| (collection.clone(), object)));
            }
        }
    }
    cascade.dependents = descendants(roots.iter().filter_map(|root| root.deleted()), &candidates);
    Ok(cascade)
}

async fn existing(
    client: &kube::Client,
    catalog: &Catalog,
    namespaces: &BTreeSet<&str>,
) -> anyhow::Result<Vec<(Collection, Value)>> {
    let mut all = Vec::new();
    for namespace in namespaces.iter().filter(|namespace| !namespace.is_empty()) {
        for resource in PRECIOUS.iter().filter_map(|plural| catalog.find("", plural)) {
            let objects = match requests::objects(client, resource, namespace, "", None).await {
                // The listing of changes names the resource.
                Err(error) if api::is_status(&error, 403) => continue,
                objects => objects?.into_values(),
            };
            let owned = objects.filter(|object| owners(object).next().is_some());
            all.extend(owned.map(|object| (Collection::core(&resource.plural, namespace), object)));
        }
    }
    Ok(all)
}

fn descendants<'a>(
    roots: impl Iterator<Item = &'a Value>,
    candidates: &'a [(Collection, Value)],
) -> BTreeMap<Collection, BTreeSet<String>> {
    let mut by_owner: BTreeMap<&str, Vec<&(Collection, Value)>> = BTreeMap::new();
    for candidate in candidates {
        for owner in owners(&candidate.1) {
            by_owner.entry(text(&owner["uid"])).or_default().push(candidate);
        }
    }
    let mut found: BTreeMap<Collection, BTreeSet<String>> = BTreeMap::new();
    let mut open: Vec<_> = roots.into_iter().collect();
    while let Some(owner) = open.pop() {
        // Each list is taken once, so a cycle of owners ends.
        for (collection, object) in by_owner.remove(uid(owner)).unwrap_or_default() {
            // An operator's StatefulSet is left to it, but tells which claims are needed.
            if !is_derived(object) || built_in_kind(object) == "StatefulSet" {
                let name = text(&object["metadata"]["name"]).to_owned();
                found.entry(collection.clone()).or_default().insert(name);
            }
            open.push(object);
        }
    }
    found
}
