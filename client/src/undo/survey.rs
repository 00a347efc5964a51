//! Reads what a plan needs: which objects have changed, and their earlier and present states.

use super::cascade::{self, Collection};
use super::case::{Case, Extent, Role};
use super::manifest::{built_in_kind, is_derived, is_terminating};
use super::plan::Plan;
use super::target::{Point, Target};
use super::{helm, incarnation, stateful_set, volumes};
use crate::history::catalog::{Catalog, Resource};
use crate::history::requests::{self, Query};
use crate::history::words;
use crate::subject::escaped;
use anyhow::{Context as _, ensure};
use apiserver_core::history::{ChangeType, Entry, Listing};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use trireme_host::output::printable;
use trireme_host::requests as api;

const MAX_CHANGES: usize = 200_000;
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The changes of one resource's objects by name, oldest first.
type Stories = BTreeMap<String, Vec<Entry>>;

struct Survey<'a> {
    client: &'a kube::Client,
    catalog: &'a Catalog,
    target: &'a Target,
    /// The point of return.
    revision: i64,
    cases: Vec<Case>,
    kept: Vec<String>,
    lost: Vec<String>,
}

pub async fn plan(client: &kube::Client, catalog: &Catalog, target: &Target) -> anyhow::Result<Plan> {
    let role = if target.scope.resource.is_empty() {
        let name = &target.scope.namespace;
        await_termination(
            client,
            &format!("/api/v1/namespaces/{}", escaped(name)),
            &format!("namespace/{name}"),
        )
        .await?;
        Role::InNamespace
    } else if target.scope.name.is_empty() {
        Role::OfNamedKind
    } else {
        Role::Named
    };
    let mut listing = changes(client, target).await?;
    let before_first = listing.changes.last().map(|first| first.change.at.revision - 1);
    let mut survey = Survey {
        client,
        catalog,
        target,
        revision: target.point.after().or(before_first).unwrap_or_default(),
        cases: Vec::new(),
        kept: Vec::new(),
        lost: Vec::new(),
    };
    // Without the right to list namespaces, a user can still bring back what is in one.
    listing.forbidden.retain(|resource| resource != "namespaces");
    for (collection, stories) in survey.stories(listing) {
        survey.add(&collection, stories, role).await?;
    }
    survey.add_dependents().await?;
    survey.add_needed_claims().await?;
    let mut refused = incarnation::drop_former(client, &mut survey.cases, survey.revision).await?;
    for case in &mut survey.cases {
        catch_up(client, case).await?;
    }
    let mut plan = Plan::new(&survey.cases);
    plan.refused.append(&mut refused);
    plan.kept.append(&mut survey.kept);
    plan.lost.append(&mut survey.lost);
    volumes::settle(client, catalog, &mut plan).await?;
    Ok(plan)
}

/// Lists the changes since the point of return, newest first.
async fn changes(client: &kube::Client, target: &Target) -> anyhow::Result<Listing> {
    let since = target.point.since();
    let after = target.point.after();
    let query = Query {
        since,
        after,
        ..target.scope.clone()
    };
    let listing = requests::changes(client, &query, MAX_CHANGES).await?;
    ensure!(
        listing.before.is_none(),
        "there are more than {MAX_CHANGES} changes since then; undo one kind at a time"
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
pub async fn was_deleted(client: &kube::Client, target: &Target) -> anyhow::Result<bool> {
    let all = changes(client, target).await?.changes;
    let is_deletion = |entry: &Entry| entry.change.r#type == ChangeType::Deleted;
    Ok(!matches!(target.point, Point::Update(_)) && all.iter().any(is_deletion))
}

impl Survey<'_> {
    fn stories(&mut self, listing: Listing) -> BTreeMap<Collection, Stories> {
        if !listing.forbidden.is_empty() {
            let resources = words::some_of(&listing.forbidden);
            self.lost.push(format!(
                "whatever has changed in {resources}: you may not list them"
            ));
        }
        let mut all: BTreeMap<Collection, Stories> = BTreeMap::new();
        for entry in listing.changes.into_iter().rev() {
            let stories = all.entry(Collection::new(&entry)).or_default();
            stories.entry(entry.subject.name.clone()).or_default().push(entry);
        }
        all
    }

    async fn add_dependents(&mut self) -> anyhow::Result<()> {
        // What the contents of a namespace owned was in it too.
        let is_root = |case: &&Case| {
            case.deleted().is_some()
                && !matches!(case.extent, Extent::Fields(_))
                && (case.role != Role::InNamespace || case.namespace.is_empty())
        };
        let roots: Vec<_> = self.cases.iter().filter(is_root).collect();
        let cascade = cascade::find(self.client, self.catalog, &roots, self.revision).await;
        let cascade = cascade.context("failed to find what was deleted with it")?;
        self.lost.extend(cascade.unknown);
        for (collection, names) in cascade.dependents {
            self.add_related(&collection, names, Role::Dependent).await?;
        }
        Ok(())
    }

    async fn add_needed_claims(&mut self) -> anyhow::Result<()> {
        let mut needed: BTreeMap<Collection, BTreeSet<String>> = BTreeMap::new();
        for case in &self.cases {
            for name in stateful_set::returning_claims(case) {
                needed
                    .entry(Collection::core("persistentvolumeclaims", &case.namespace))
                    .or_default()
                    .insert(name);
            }
        }
        for (collection, names) in needed {
            self.add_related(&collection, names, Role::Needed).await?;
        }
        Ok(())
    }

    /// Adds objects that the command doesn't name.
    async fn add_related(
        &mut self,
        collection: &Collection,
        mut names: BTreeSet<String>,
        role: Role,
    ) -> anyhow::Result<()> {
        let resource = collection.resource(self.catalog);
        for case in &mut self.cases {
            let is_here = Some(&case.resource) == resource && case.namespace == collection.namespace;
            if is_here && names.remove(&case.name) && case.role == Role::InNamespace {
                case.role = role;
            }
        }
        if names.is_empty() {
            return Ok(());
        }
        let query = Query {
            after: Some(self.revision),
            namespace: collection.namespace.clone(),
            group: collection.group.clone(),
            resource: collection.plural.clone(),
            derived: true,
            ..Query::default()
        };
        let listing = requests::changes(self.client, &query, MAX_CHANGES).await?;
        let is_allowed = listing.forbidden.is_empty();
        let mut all = self.stories(listing).remove(collection).unwrap_or_default();
        if is_allowed {
            let stories = names
                .into_iter()
                .map(|name| all.remove_entry(&name).unwrap_or((name, Vec::new())));
            self.add(collection, stories.collect(), role).await?;
        }
        Ok(())
    }

    async fn add(&mut self, collection: &Collection, stories: Stories, role: Role) -> anyhow::Result<()> {
        let Collection {
            namespace,
            group,
            plural,
        } = collection;
        let Some(resource) = collection.resource(self.catalog) else {
            let reason =
                format!("its kind is no longer served; `trireme undo crd/{plural}.{group}` brings that back");
            self.give_up(&stories, role, &reason);
            return Ok(());
        };
        let mut open = vec![stories];
        while let Some(stories) = open.pop() {
            match self.read(resource, namespace, &stories, role).await {
                // One missing value fails a whole list, but the other objects can still return.
                Err(error) if api::is_status(&error, 410) => match &mut split(stories)[..] {
                    [only] => self.give_up(
                        only,
                        role,
                        "the history doesn't have its values, or you couldn't read them then",
                    ),
                    parts => open.extend(parts.iter_mut().rev().map(std::mem::take)),
                },
                cases => {
                    let cases = cases.with_context(|| format!("failed to read the earlier {plural}"))?;
                    let (erased, cases): (Vec<_>, Vec<_>) = cases.into_iter().partition(is_erased);
                    let erased = erased.into_iter().map(|case| (case.name, case.story));
                    self.give_up(&erased.collect(), role, "its earlier values were erased");
                    self.cases.extend(cases);
                }
            }
        }
        Ok(())
    }

    /// Names the objects that existed at the point of return.
    fn give_up(&mut self, stories: &Stories, role: Role, reason: &str) {
        let exists = |story: &[Entry]| {
            story
                .last()
                .is_some_and(|last| last.change.r#type != ChangeType::Deleted)
        };
        let living = stories
            .iter()
            .filter(|(_, story)| role != Role::Named && exists(story));
        let releases: BTreeSet<_> = living.filter_map(|(name, _)| helm::release_of(name)).collect();
        let first_changes = stories.values().filter_map(|story| story.first());
        for Entry { subject, .. } in first_changes.filter(|first| first.change.r#type != ChangeType::Created)
        {
            if helm::release_of(&subject.name).is_some_and(|release| releases.contains(release)) {
                self.kept.push(format!("{subject}: {}", helm::LEFT_ALONE));
            } else {
                self.lost.push(format!("{subject}: {reason}"));
            }
        }
    }

    async fn read(
        &self,
        resource: &Resource,
        namespace: &str,
        stories: &Stories,
        role: Role,
    ) -> anyhow::Result<Vec<Case>> {
        // A record of Helm is judged with the others of its release.
        let only_name = stories
            .keys()
            .find(|name| stories.len() == 1 && helm::release_of(name).is_none());
        let only_name = only_name.map_or("", String::as_str);
        let read =
            async |revision| requests::objects(self.client, resource, namespace, only_name, revision).await;
        let earlier = read(Some(self.revision)).await?;
        let present = read(None).await?;
        let mut cases = Vec::new();
        for (name, story) in stories {
            let extent = match &self.target.point {
                Point::Update(_) if role == Role::Named => {
                    let after = read(Some(self.revision + 1)).await?.remove(name);
                    Extent::Fields(after.context("the history lacks the changed object")?)
                }
                Point::Time(_) if role != Role::Needed => Extent::Whole,
                _ => Extent::Nothing,
            };
            let mut label = format!("{}/{name}", resource.kind.to_lowercase());
            if !namespace.is_empty() && namespace != self.target.scope.namespace {
                label += &format!(" -n {namespace}");
            }
            cases.push(Case {
                resource: resource.clone(),
                namespace: namespace.to_owned(),
                name: name.clone(),
                earlier: earlier.get(name).cloned(),
                present: present.get(name).cloned(),
                story: story.clone(),
                is_superseded: helm::is_superseded(name, &earlier, &present),
                label,
                extent,
                role,
            });
        }
        Ok(cases)
    }
}

/// Whether the object existed at the point of return, but a list of that moment leaves it out.
fn is_erased(case: &Case) -> bool {
    let first = case.story.first();
    case.earlier.is_none()
        && first.is_some_and(|first| first.without_values && first.change.r#type != ChangeType::Created)
}

/// Returns a part for each object, and one for all records of Helm, which are judged together.
fn split(stories: Stories) -> Vec<Stories> {
    let mut parts: BTreeMap<Option<String>, Stories> = BTreeMap::new();
    for (name, story) in stories {
        let part = helm::release_of(&name).is_none().then(|| name.clone());
        parts.entry(part).or_default().insert(name, story);
    }
    parts.into_values().collect()
}

/// Adds what has happened to an object beyond its two states.
async fn catch_up(client: &kube::Client, case: &mut Case) -> anyhow::Result<()> {
    let deletion = case.deletions().next().map(|entry| entry.change.at.revision);
    let Some(earlier) = case.earlier.as_mut().filter(|earlier| !is_derived(earlier)) else {
        return Ok(());
    };
    let read = async |revision| {
        let objects = requests::objects(client, &case.resource, &case.namespace, &case.name, revision).await;
        anyhow::Ok(objects?.remove(&case.name))
    };
    match (built_in_kind(earlier), &case.present, deletion) {
        // An owner that returned now would replace the claim with an empty one.
        ("PersistentVolumeClaim", Some(present), _)
            if is_terminating(present) && matches!(case.role, Role::Dependent | Role::Needed) =>
        {
            await_termination(
                client,
                &case.resource.path(&case.namespace, &case.name),
                &case.label,
            )
            .await?;
            case.present = read(None).await?;
        }
        // It may have done its work since the point of return.
        ("Job" | "Pod", None, Some(deletion)) if matches!(case.extent, Extent::Whole) => {
            if let Some(mut last) = read(Some(deletion - 1)).await? {
                earlier["status"] = last["status"].take();
            }
        }
        _ => {}
    }
    Ok(())
}

/// A deletion can't be stopped, and the object can't be created during it.
async fn await_termination(client: &kube::Client, path: &str, label: &str) -> anyhow::Result<()> {
    let attempt = async || match requests::get::<Value>(client, path).await {
        Ok(found) if is_terminating(&found) => Ok(Err(format!(
            "{label} is still being deleted; `trireme why {label}` says what holds it"
        ))),
        Err(error) if !api::is_status(&error, 404) && !api::is_status(&error, 403) => Err(error),
        _ => Ok(Ok(())),
    };
    if attempt().await?.is_err() {
        eprintln!("Waiting until the deletion of {} has finished.", printable(label));
        api::wait_for(TERMINATION_TIMEOUT, &attempt).await?;
    }
    Ok(())
}
