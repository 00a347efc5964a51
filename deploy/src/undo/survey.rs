//! Reads what a plan needs: which objects have changed, and their earlier and present states.

use super::aim::{Aim, Point};
use super::claims::Volume;
use super::manifest::is_terminating;
use super::plan::{Case, Extent, Plan, Step};
use crate::history::catalog::{Catalog, Resource};
use crate::history::requests::{self, Query};
use crate::history::words;
use crate::subject::escaped;
use anyhow::{Context as _, ensure};
use apiserver_core::history::{ChangeType, Entry, Listing};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use trireme_config::api;

const MOST_CHANGES: usize = 200_000;
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The changes of one resource's objects by name, oldest first.
type Stories<'a> = BTreeMap<&'a str, Vec<&'a Entry>>;

pub async fn plan(client: &kube::Client, catalog: &Catalog, aim: &Aim) -> anyhow::Result<Plan> {
    if aim.scope.resource.is_empty() {
        await_termination(client, &aim.scope.namespace).await?;
    }
    let after = aim.point.after();
    let listing = changes(client, aim).await?;
    let mut plan = Plan::default();
    // Without the right to list namespaces, a user can still bring back what is in one.
    let forbidden = Vec::from_iter(
        listing
            .forbidden
            .into_iter()
            .filter(|resource| resource != "namespaces"),
    );
    if !forbidden.is_empty() {
        plan.lost.push(format!(
            "whatever has changed in {}: you may not list them",
            words::some_of(&forbidden)
        ));
    }
    let Some(first) = listing.changes.last() else {
        return Ok(plan);
    };
    let revision = after.unwrap_or(first.change.at.revision - 1);
    let mut resources: BTreeMap<(&str, &str), Stories<'_>> = BTreeMap::new();
    for entry in listing.changes.iter().rev() {
        let stories = resources
            .entry((&entry.subject.group, &entry.subject.resource))
            .or_default();
        stories.entry(&entry.subject.name).or_default().push(entry);
    }
    for ((group, plural), stories) in resources {
        let Some(resource) = catalog.find(group, plural) else {
            let reason =
                format!("its kind is no longer served; `trireme undo crd/{plural}.{group}` brings that back");
            give_up(&mut plan, &stories, &reason);
            continue;
        };
        match cases(client, resource, aim, revision, &stories).await {
            Ok(cases) => cases.into_iter().for_each(|case| plan.add(case)),
            Err(error) if api::is_status(&error, 410) => {
                give_up(&mut plan, &stories, "the history doesn't have its values")
            }
            Err(error) => return Err(error.context(format!("failed to read the earlier {plural}"))),
        }
    }
    for name in Vec::from_iter(plan.steps.iter().filter_map(Step::volume).map(str::to_owned)) {
        plan.settle_volume(&name, &volume(client, &name).await?);
    }
    plan.sort();
    Ok(plan)
}

/// Lists the changes since the point of return, newest first.
async fn changes(client: &kube::Client, aim: &Aim) -> anyhow::Result<Listing> {
    let since = aim.point.since();
    let after = aim.point.after();
    let query = Query {
        since,
        after,
        ..aim.scope.clone()
    };
    let listing = requests::changes(client, &query, MOST_CHANGES).await?;
    ensure!(
        listing.before.is_none(),
        "there are more than {MOST_CHANGES} changes since then; undo one kind at a time"
    );
    ensure!(
        since.is_none_or(|since| since.as_millisecond() >= listing.oldest.time)
            && after.is_none_or(|after| after >= listing.oldest.revision),
        "this server's history reaches back only to {}",
        words::time(listing.oldest.time + 999)
    );
    Ok(listing)
}

/// Whether the undo takes a deletion back, even if the object has been created again.
pub async fn was_deleted(client: &kube::Client, aim: &Aim) -> anyhow::Result<bool> {
    let all = changes(client, aim).await?.changes;
    let is_deletion = |entry: &Entry| entry.change.r#type == ChangeType::Deleted;
    Ok(!matches!(aim.point, Point::Update(_)) && all.iter().any(is_deletion))
}

/// Plans the return of one resource's objects, with a plan for each namespace.
pub async fn plans(
    client: &kube::Client,
    catalog: &Catalog,
    aim: &Aim,
) -> anyhow::Result<Vec<(String, Plan)>> {
    let listing = changes(client, aim).await?;
    let mut namespaces =
        BTreeSet::from_iter(listing.changes.into_iter().map(|entry| entry.subject.namespace));
    // This plan names what the user may not list.
    namespaces.extend((!listing.forbidden.is_empty()).then(String::new));
    let mut plans = Vec::new();
    let mut aim = aim.clone();
    for namespace in namespaces {
        aim.scope.namespace.clone_from(&namespace);
        plans.push((namespace, plan(client, catalog, &aim).await?));
    }
    Ok(plans)
}

/// Names the objects that existed at the point of return.
fn give_up(plan: &mut Plan, stories: &Stories<'_>, reason: &str) {
    let first_changes = stories.values().filter_map(|story| story.first());
    let existed = first_changes.filter(|first| first.change.r#type != ChangeType::Created);
    plan.lost
        .extend(existed.map(|first| format!("{}: {reason}", first.subject)));
}

async fn cases(
    client: &kube::Client,
    resource: &Resource,
    aim: &Aim,
    revision: i64,
    stories: &Stories<'_>,
) -> anyhow::Result<Vec<Case>> {
    let only_name = stories
        .keys()
        .next()
        .filter(|_| stories.len() == 1)
        .copied()
        .unwrap_or_default();
    let read =
        async |revision| requests::objects(client, resource, &aim.scope.namespace, only_name, revision).await;
    let mut earlier = read(Some(revision)).await?;
    let mut present = read(None).await?;
    let mut cases = Vec::new();
    for (name, story) in stories {
        let (extent, changes) = match &aim.point {
            Point::Deletion(_) => (Extent::Nothing, Vec::new()),
            Point::Update(_) => {
                let after = read(Some(revision + 1)).await?.remove(*name);
                (
                    Extent::Fields(after.context("the history lacks the changed object")?),
                    Vec::new(),
                )
            }
            Point::Time(_) => {
                let of_users = story.iter().filter(|entry| !entry.derived);
                (
                    Extent::Whole,
                    of_users.map(|entry| words::sentence(entry)).collect(),
                )
            }
        };
        cases.push(Case {
            resource: resource.clone(),
            name: (*name).to_owned(),
            earlier: earlier.remove(*name),
            present: present.remove(*name),
            is_named: !aim.scope.name.is_empty(),
            is_confidential: story.iter().any(|entry| entry.without_values),
            extent,
            changes,
        });
    }
    Ok(cases)
}

async fn volume(client: &kube::Client, name: &str) -> anyhow::Result<Volume> {
    match requests::get(client, &format!("/api/v1/persistentvolumes/{}", escaped(name))).await {
        Ok(volume) => Ok(Volume::Found(volume)),
        Err(error) if api::is_status(&error, 404) => Ok(Volume::Gone),
        Err(error) if api::is_status(&error, 403) => Ok(Volume::Unreadable),
        Err(error) => Err(error.context(format!("failed to read the volume {name}"))),
    }
}

/// A deletion can't be stopped, and a namespace takes no objects during it.
async fn await_termination(client: &kube::Client, namespace: &str) -> anyhow::Result<()> {
    let path = format!("/api/v1/namespaces/{}", escaped(namespace));
    let attempt = async || match requests::get::<Value>(client, &path).await {
        Ok(found) if is_terminating(&found) => Ok(Err(format!(
            "the namespace is still being deleted; `trireme why namespace/{namespace}` says what holds it"
        ))),
        Err(error) if !api::is_status(&error, 404) && !api::is_status(&error, 403) => Err(error),
        _ => Ok(Ok(())),
    };
    if attempt().await?.is_err() {
        eprintln!("Waiting until the deletion of the namespace has finished.");
        api::wait_for(TERMINATION_TIMEOUT, &attempt).await?;
    }
    Ok(())
}
