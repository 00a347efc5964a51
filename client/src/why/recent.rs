//! What changed last in the objects that a problem is about, and in the cluster's settings.

use crate::cluster::{Cluster, Revision};
use crate::history::requests::{self, Query};
use crate::history::words;
use apiserver_core::history::{ChangeType, Entry};
use diagnosis_core::{Problem, Reference, Scope};
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Without a quorum, the history has no answer, and the diagnosis is needed most.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const LOOKBACK_PERIOD: SignedDuration = SignedDuration::from_hours(24);
/// An older change is shown only if it has deleted an object that is still missing.
const RECENT_PERIOD: SignedDuration = SignedDuration::from_hours(1);
/// The changes of so many problems are read, and so many are shown for each.
const MAX_PROBLEMS: usize = 20;
const MAX_SHOWN: usize = 3;
const MAX_READ: usize = 200;

fn involved(problem: &Problem) -> impl Iterator<Item = &Reference> {
    problem.about.iter().chain(&problem.depends_on)
}

/// Returns the changes newest first. A diagnosis is complete without them, so a server that has
/// no history adds none.
pub async fn changes(client: &kube::Client, problems: &[Problem]) -> Vec<Entry> {
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for object in problems.iter().take(MAX_PROBLEMS).flat_map(involved) {
        names.entry(&object.namespace).or_default().insert(&object.name);
    }
    let mut changes = BTreeMap::new();
    let deadline = Instant::now() + READ_TIMEOUT;
    for (namespace, names) in names {
        let query = Query {
            since: Some(Timestamp::now() - LOOKBACK_PERIOD),
            namespace: namespace.to_owned(),
            name: names.into_iter().collect::<Vec<_>>().join("/"),
            ..Query::default()
        };
        if let Ok(Ok(listing)) = timeout_at(deadline, requests::changes(client, &query, MAX_READ)).await {
            changes.extend(
                listing
                    .changes
                    .into_iter()
                    .map(|entry| (entry.change.at.revision, entry)),
            );
        }
    }
    changes.into_values().rev().collect()
}

/// Returns the last revisions of the settings, if the cluster has a problem and the user may read them.
pub async fn revisions(cluster: &dyn Cluster, problems: &[Problem]) -> Vec<Revision> {
    if problems.iter().all(|problem| problem.scope != Scope::Cluster) {
        return Vec::new();
    }
    let read = timeout(READ_TIMEOUT, cluster.revisions()).await;
    read.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns the changes that may have caused a problem, newest first.
fn related<'a>(problem: &Problem, changes: &'a [Entry], now: Timestamp) -> Vec<&'a Entry> {
    let is_involved = |Entry { subject, .. }: &&Entry| {
        involved(problem).any(|object| {
            object.kind == subject.kind
                && object.namespace == subject.namespace
                && object.name == subject.name
        })
    };
    let mut seen = BTreeSet::new();
    let mut shown = Vec::new();
    for entry in changes.iter().filter(is_involved) {
        let Entry { subject, change, .. } = entry;
        let is_last = seen.insert((&subject.kind, &subject.namespace, &subject.name));
        let is_recent = change.at.time >= (now - RECENT_PERIOD).as_millisecond();
        let may_be_cause = match change.r#type {
            ChangeType::Deleted => is_last,
            ChangeType::Updated => is_recent && !change.only_status,
            // Every object was created once. That is news only if nothing has happened since.
            ChangeType::Created => is_recent && is_last && shown.is_empty() && subject.kind != "Node",
        };
        shown.extend(may_be_cause.then_some(entry));
    }
    shown
}

/// Returns the lines below a problem's details.
pub fn lines(problem: &Problem, changes: &[Entry], revisions: &[Revision], now: Timestamp) -> Vec<String> {
    let object_changes = related(problem, changes, now).into_iter().take(MAX_SHOWN);
    let object_changes = object_changes.map(|entry| (entry.change.at.time, words::sentence(entry)));
    let may_be_cause = |changed: &&Revision| {
        problem.scope == Scope::Cluster && changed.time >= (now - RECENT_PERIOD).as_second()
    };
    let setting_changes = revisions.iter().filter(may_be_cause).map(|changed| {
        let keys = changed
            .keys
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(", ");
        let sentence = format!("revision {} of the settings changed {keys}", changed.revision);
        (changed.time.saturating_mul(1000), sentence)
    });
    let mut label = "changed:";
    let line = |(time, sentence): (i64, String)| {
        let age = words::age(now.as_millisecond() - time);
        format!("  {:<9} {age} ago, {sentence}", std::mem::take(&mut label))
    };
    setting_changes.chain(object_changes).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::{Timestamp, lines, related};
    use serde_json::json;

    #[test]
    fn a_problem_of_the_cluster_shows_the_last_hours_revisions() {
        let shown = |scope: &str, now| {
            let revision =
                serde_json::from_value(json!({"revision": 11, "time": 0, "keys": ["eviction-hard"]}));
            let problem = serde_json::from_value(json!({"scope": scope})).unwrap();
            lines(
                &problem,
                &[],
                &[revision.unwrap()],
                Timestamp::from_second(now).unwrap(),
            )
        };
        assert_eq!(
            shown("cluster", 300),
            ["  changed:  5m ago, revision 11 of the settings changed eviction-hard"]
        );
        assert!(shown("workload", 300).is_empty() && shown("cluster", 4000).is_empty());
    }

    #[test]
    fn old_and_superseded_changes_are_left_out() {
        // Each change has a kind, a type and an age in minutes. Returns the ages of those that are shown.
        let shown = |changes: &[(&str, &str, i64)]| {
            let object = |kind: &str| json!({"kind": kind, "name": "web"});
            let problem =
                json!({"about": object("Deployment"), "dependsOn": [object("Secret"), object("Node")]});
            let changes: Vec<_> = changes.iter().map(|(kind, what, age)| {
                let entry = json!({
                    "kind": kind, "name": "web", "namespace": "", "revision": age, "time": -60_000 * age, "type": what,
                    "managers": [], "onlyStatus": false, "fields": [], "omittedFields": 0,
                    "derived": false, "withoutValues": false,
                });
                serde_json::from_value(entry).unwrap()
            }).collect();
            let related = related(
                &serde_json::from_value(problem).unwrap(),
                &changes,
                Timestamp::UNIX_EPOCH,
            );
            related
                .iter()
                .map(|entry| entry.change.at.revision)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            shown(&[
                ("Deployment", "Updated", 1),
                ("Secret", "Created", 9),
                ("Deployment", "Updated", 90)
            ]),
            [1]
        );
        assert_eq!(
            shown(&[
                ("Node", "Created", 1),
                ("Secret", "Created", 2),
                ("Secret", "Deleted", 3)
            ]),
            [2]
        );
        assert_eq!(
            shown(&[("Deployment", "Created", 90), ("Secret", "Deleted", 300)]),
            [300]
        );
    }

    #[test]
    fn a_problem_shows_the_changes_of_its_object_and_of_what_that_needs() {
        let object = |kind: &str| json!({"kind": kind, "namespace": "shop", "name": "web"});
        let problem = json!({"about": object("Deployment"), "dependsOn": [object("ConfigMap")]});
        let changes = ["ConfigMap", "Service"].map(|kind| {
            let entry = json!({
                "kind": kind, "namespace": "shop", "name": "web", "revision": 7, "time": 0, "type": "Deleted",
                "user": "alice", "managers": ["kubectl"], "onlyStatus": false, "fields": [], "omittedFields": 0,
                "derived": false, "withoutValues": false,
            });
            serde_json::from_value(entry).unwrap()
        });
        assert_eq!(
            lines(
                &serde_json::from_value(problem).unwrap(),
                &changes,
                &[],
                Timestamp::from_second(300).unwrap()
            ),
            ["  changed:  5m ago, alice (kubectl) deleted configmap/web [change 7]"]
        );
    }
}
