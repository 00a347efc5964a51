//! Finds the latest changes among the writes to all resources. Everything here blocks.

use super::{HistoryError, Located, OMITTED, Reader};
use crate::store::layout::{EVENTS, PODS, resource_of};
use crate::store::read_object;
use apiserver_core::history::{Author, Record, State};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NAMESPACES: &str = "/registry/namespaces/";

/// Which writes are wanted. An empty text selects all.
#[derive(Debug, Clone, Default)]
pub(super) struct Selection {
    /// Unix milliseconds, both inclusive.
    pub since: i64,
    pub until: i64,
    /// Revisions, both exclusive.
    pub after: i64,
    pub before: i64,
    pub namespace: String,
    pub group: String,
    pub resource: String,
    pub names: BTreeSet<String>,
    pub user: String,
    pub derived: bool,
    pub limit: usize,
}

/// Pairs of a resource's key prefix and a namespace. An empty namespace stands for the whole resource.
pub(super) type Scopes = BTreeMap<String, BTreeSet<String>>;

/// The first revision that a user may read in each of some [`Scopes`].
pub(super) type Reach = BTreeMap<String, BTreeMap<String, i64>>;

/// A write, and the next one to the same key, which holds the value that it wrote.
pub(super) struct Found {
    pub directory: String,
    pub write: Located,
    pub next: Option<Located>,
}

/// Splits the key below a resource's prefix into the namespace and the name.
pub(super) fn split_name(key: &str) -> (&str, &str) {
    key.split_once('/').unwrap_or(("", key))
}

impl Selection {
    pub(super) fn has_resource(&self, directory: &str) -> bool {
        directory != EVENTS
            && (self.resource.is_empty()
                || resource_of(directory)
                    .is_some_and(|found| found.group == self.group && found.resource == self.resource))
    }

    fn has(&self, directory: &str, record: &Record) -> bool {
        let (namespace, name) = split_name(&record.key);
        let user = record.author.as_ref().map_or("", |author| &author.user);
        let impersonator = record.author.as_ref().map_or("", |author| &author.impersonator);
        let is_derived =
            Author::is_component(user) && impersonator.is_empty() || user.is_empty() && directory == PODS;
        !record.only_status
            && (self.derived || !is_derived)
            && record.revision < self.before
            && (self.since..=self.until).contains(&record.time)
            && (self.namespace.is_empty()
                || self.namespace == if directory == NAMESPACES { name } else { namespace })
            && (self.names.is_empty() || self.names.contains(name))
            && (self.user.is_empty() || self.user == user || self.user == impersonator)
    }

    fn start(&self, reader: &Reader) -> Result<i64, HistoryError> {
        Ok(reader
            .moment(self.since.saturating_sub(1))?
            .revision
            .max(self.after))
    }

    /// Returns where the selected writes are, so that the reader's rights can be checked before
    /// any is counted.
    pub(super) fn scopes(&self, reader: &Reader) -> Result<Scopes, HistoryError> {
        let mut scopes = Scopes::new();
        let note = |directory: &str, write: Located| {
            if self.has(directory, &write.record) {
                let namespace = split_name(&write.record.key).0.to_owned();
                scopes.entry(directory.to_owned()).or_default().insert(namespace);
            }
        };
        reader.scan_all(
            |directory| self.has_resource(directory),
            self.start(reader)?,
            note,
        )?;
        Ok(scopes)
    }

    /// Returns the last selected writes within `allowed`, newest first, and whether there are earlier ones.
    /// `None` allows everything.
    pub(super) fn find(
        &self,
        reader: &Reader,
        allowed: Option<&Reach>,
    ) -> Result<(Vec<Found>, bool), HistoryError> {
        let is_wanted = |directory: &str| {
            self.has_resource(directory) && allowed.is_none_or(|scopes| scopes.contains_key(directory))
        };
        let is_allowed = |directory: &str, record: &Record| {
            allowed.is_none_or(|reach| {
                let namespace = split_name(&record.key).0;
                let first = reach
                    .get(directory)
                    .and_then(|firsts| firsts.get("").or(firsts.get(namespace)));
                first.is_some_and(|first| record.revision >= *first)
            })
        };
        let mut found: BTreeMap<i64, Found> = BTreeMap::new();
        let mut more = false;
        reader.scan_all(is_wanted, self.start(reader)?, |directory, write| {
            let record = &write.record;
            let is_same =
                |earlier: &Found| earlier.directory == directory && earlier.write.record.key == record.key;
            if let Some(earlier) = found.get_mut(&record.replaced).filter(|earlier| is_same(earlier)) {
                earlier.next = Some(write.clone());
            }
            if self.has(directory, record) && is_allowed(directory, record) {
                let directory = directory.to_owned();
                found.insert(
                    record.revision,
                    Found {
                        directory,
                        write,
                        next: None,
                    },
                );
                if found.len() > self.limit {
                    found.pop_first();
                    more = true;
                }
            }
        })?;
        Ok((found.into_values().rev().collect(), more))
    }
}

/// Reads the values that these writes replaced, by the revisions of the writes.
pub(super) fn replaced_values(
    reader: &Reader,
    writes: Vec<Located>,
) -> Result<BTreeMap<i64, Vec<u8>>, HistoryError> {
    let mut values = BTreeMap::new();
    let replacing = writes.into_iter().filter(|write| write.record.replaced != 0);
    reader.load(replacing.collect(), |record, value| {
        values.insert(record.revision, value.to_vec());
    })?;
    Ok(values)
}

pub(super) fn state_of(stored: Option<&[u8]>) -> State {
    match stored {
        None => State::Absent,
        Some(OMITTED) => State::Unknown,
        Some(stored) => read_object(stored).map_or(State::Unknown, State::Known),
    }
}
