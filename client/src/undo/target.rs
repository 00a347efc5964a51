//! Which objects an undo concerns, and to which point they return.

use super::managers::FOLLOW_UP;
use crate::history::requests::{self, Query};
use crate::history::words;
use crate::subject::Subject;
use anyhow::{Context as _, bail, ensure};
use apiserver_core::history::{ChangeType, Entry};
use jiff::{SignedDuration, Timestamp};
use trireme_host::output::printable;

/// The last change is sought among so many, which include those of controllers.
const MAX_CHANGES: usize = 5000;

#[derive(Clone)]
pub struct Target {
    /// Selects the objects. It has no resource if it stands for a namespace with all that is in it.
    pub scope: Query,
    pub point: Point,
}

#[derive(Clone)]
pub enum Point {
    /// What is missing returns as it was before this deletion. What exists stays as it is.
    Deletion(Entry),
    /// The fields that this update changed return.
    Update(Entry),
    /// Everything returns to this time.
    Time(Timestamp),
}

impl Point {
    /// Returns the last revision that stays, if a change marks the point.
    pub fn after(&self) -> Option<i64> {
        match self {
            Self::Deletion(entry) | Self::Update(entry) => Some(entry.change.at.revision - 1),
            Self::Time(_) => None,
        }
    }

    /// Returns the first moment that is undone, if a time marks the point.
    pub fn since(&self) -> Option<Timestamp> {
        match self {
            Self::Time(time) => Some(*time + SignedDuration::from_millis(1)),
            Self::Deletion(_) | Self::Update(_) => None,
        }
    }
}

fn scope(group: &str, resource: &str, namespace: &str, name: &str) -> Query {
    Query {
        group: group.to_owned(),
        resource: resource.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        derived: true,
        ..Query::default()
    }
}

fn is_namespace(scope: &Query) -> bool {
    scope.group.is_empty() && scope.resource == "namespaces"
}

/// Lets a namespace stand for its contents too.
fn widened(object: Query) -> Query {
    if is_namespace(&object) {
        scope("", "", &object.name, "")
    } else {
        object
    }
}

impl Target {
    pub fn from_time(subject: &Subject, time: Timestamp) -> anyhow::Result<Self> {
        let scope = scope(
            &subject.group,
            &subject.resource,
            &subject.namespace,
            &subject.name,
        );
        ensure!(
            !is_namespace(&scope) || !scope.name.is_empty(),
            "name one namespace, such as `namespace/shop`"
        );
        Ok(Self {
            scope: widened(scope),
            point: Point::Time(time),
        })
    }

    pub fn from_change(entry: Entry) -> anyhow::Result<Self> {
        let subject = &entry.subject;
        let scope = scope(
            &subject.group,
            &subject.resource,
            &subject.namespace,
            &subject.name,
        );
        Ok(match entry.change.r#type {
            ChangeType::Created => bail!(
                "{}, and undo deletes nothing; use `kubectl delete`",
                words::sentence(&entry)
            ),
            ChangeType::Updated => Self {
                scope,
                point: Point::Update(entry),
            },
            ChangeType::Deleted => Self {
                scope: widened(scope),
                point: Point::Deletion(entry),
            },
        })
    }

    pub async fn from_last_change(client: &kube::Client, subject: &Subject) -> anyhow::Result<Self> {
        let query = scope(
            &subject.group,
            &subject.resource,
            &subject.namespace,
            &subject.name,
        );
        let listing = requests::changes(client, &query, MAX_CHANGES).await?;
        ensure!(
            listing.forbidden.is_empty(),
            "you may not list {}, so you can't read their history",
            subject.resource
        );
        let last = last_change(&listing.changes).with_context(|| {
            let since = words::time(listing.oldest.time);
            format!("no user has changed {subject} since {since}, when this server's history begins")
        })?;
        Self::from_change(last.clone())
    }

    /// If this concerns one CRD, returns the same target for its custom resources.
    pub fn for_custom_resources(&self) -> Option<Self> {
        let is_definition =
            self.scope.group == "apiextensions.k8s.io" && self.scope.resource == "customresourcedefinitions";
        let (plural, group) = self.scope.name.split_once('.').filter(|_| is_definition)?;
        Some(Self {
            scope: scope(group, plural, "", ""),
            point: self.point.clone(),
        })
    }

    pub fn headline(&self) -> String {
        match &self.point {
            Point::Deletion(entry) | Point::Update(entry) => {
                format!(
                    "To undo: {}, at {}",
                    words::sentence(entry),
                    words::time(entry.change.at.time)
                )
            }
            Point::Time(time) => printable(&format!(
                "To undo: all changes since {}",
                words::time(time.as_millisecond())
            )),
        }
    }
}

/// Picks from an object's changes, which come newest first. If the object was deleted, that is the request
/// for its deletion, whoever made it. So it is if it has only been created again, so that a repeated undo
/// goes on with its work.
fn last_change(changes: &[Entry]) -> Option<&Entry> {
    let is = |entry: &Entry, r#type| entry.change.r#type == r#type;
    let mut rest = changes
        .iter()
        .filter(|entry| !entry.derived || !is(entry, ChangeType::Updated))
        .filter(|entry| !entry.change.managers.contains(FOLLOW_UP))
        .peekable();
    let created = rest.next_if(|entry| is(entry, ChangeType::Created));
    let deleted = std::iter::from_fn(|| rest.next_if(|entry| is(entry, ChangeType::Deleted))).last();
    deleted.or(created).or(rest.next())
}

#[cfg(test)]
mod tests {
    use super::{Entry, last_change};
    use serde_json::json;

    /// Each letter is a change, newest first: created, updated or deleted. Those of controllers are small.
    fn picked(story: &str) -> Option<i64> {
        let entry = |(place, letter): (usize, char)| -> Entry {
            let r#type = ["Created", "Updated", "Deleted"]
                .into_iter()
                .find(|name| name.starts_with(letter.to_ascii_uppercase()));
            let entry = json!({
                "revision": place, "time": 0, "type": r#type, "managers": [], "onlyStatus": false, "fields": [],
                "omittedFields": 0, "derived": letter.is_lowercase(), "withoutValues": false,
            });
            serde_json::from_value(entry).unwrap()
        };
        last_change(&story.chars().enumerate().map(entry).collect::<Vec<_>>())
            .map(|entry| entry.change.at.revision)
    }

    #[test]
    fn the_last_change_is_a_users_or_the_start_of_a_deletion() {
        for (story, place) in [
            ("uuUUC", Some(2)),
            ("duDUC", Some(2)),
            ("dudUC", Some(2)),
            ("uCdDC", Some(3)),
            ("UCdDC", Some(0)),
            ("DCDC", Some(0)),
            ("uC", Some(1)),
            ("uu", None),
        ] {
            assert_eq!(picked(story), place, "{story}");
        }
    }
}
