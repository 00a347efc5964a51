//! Parses and serializes `metadata.managedFields`, and caps the number of entries.
//!
//! Follows `managedfields/internal/{managedfields,capmanagers}.go`.

use std::collections::BTreeMap;

use jsontree::Value;
use kubeview::meta_v1::ManagedFieldsEntry;
use kubeview::{Object, View};

use super::Writer;
use super::field_set::FieldSet;

/// Update managers beyond this number are merged into one entry (`DefaultMaxUpdateManagers`).
const MAX_UPDATE_MANAGERS: usize = 10;
const OLD_MANAGERS: &str = "ancient-changes";

/// Identifies a `managedFields` entry. For `Apply` operations, the API version isn't part of the identity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ManagerKey {
    pub manager: String,
    /// Either `Apply` or `Update`.
    pub operation: String,
    /// Empty for `Apply` operations.
    pub api_version: String,
    pub subresource: String,
}

impl ManagerKey {
    pub(super) fn updater(writer: &Writer<'_>) -> Self {
        Self {
            manager: name(writer.manager),
            operation: "Update".to_owned(),
            api_version: writer.api_version.to_owned(),
            subresource: writer.subresource.to_owned(),
        }
    }

    pub(super) fn applier(writer: &Writer<'_>) -> Self {
        Self {
            manager: name(writer.manager),
            operation: "Apply".to_owned(),
            api_version: String::new(),
            subresource: writer.subresource.to_owned(),
        }
    }
}

fn name(manager: &str) -> String {
    if manager.is_empty() {
        "unknown".to_owned()
    } else {
        manager.to_owned()
    }
}

/// The fields that one manager owns.
#[derive(Clone, Debug)]
pub(super) struct ManagerEntry {
    pub set: FieldSet,
    pub api_version: String,
    pub time: Option<String>,
}

/// The parsed `managedFields` of an object.
#[derive(Clone, Debug, Default)]
pub(super) struct ManagedFields {
    pub entries: BTreeMap<ManagerKey, ManagerEntry>,
}

/// The reason why an entry of `managedFields` can't be parsed. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidEntry {
    #[error("operation must be `Apply` or `Update`")]
    Operation,
    #[error("apiVersion must not be empty")]
    NoApiVersion,
    #[error("missing fieldsType in managed fields entry {0}")]
    NoFieldsType(usize),
    #[error("invalid fieldsType {1:?} in managed fields entry {0}")]
    FieldsType(usize, String),
    #[error("error decoding set of managed fields entry {0}")]
    Fields(usize),
}

impl ManagedFields {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Parses the object's `metadata.managedFields`.
    pub(super) fn read(object: &Value) -> Result<Self, InvalidEntry> {
        Self::from_entries(Object::new(object).metadata().managed_fields().as_slice())
    }

    /// Like [`Self::from_entries`], but leaves the field sets unparsed.
    pub(super) fn from_stored(entries: &[Value]) -> Result<Self, InvalidEntry> {
        Self::parse(entries, FieldSet::from_stored)
    }

    pub(super) fn from_entries(entries: &[Value]) -> Result<Self, InvalidEntry> {
        Self::parse(entries, FieldSet::from_value)
    }

    pub(super) fn parse(
        entries: &[Value],
        read: impl Fn(&Value) -> Option<FieldSet>,
    ) -> Result<Self, InvalidEntry> {
        let mut managed = Self::default();
        for (i, entry) in entries.iter().map(ManagedFieldsEntry::new).enumerate() {
            let version_in_key = match entry.operation() {
                "Apply" => "",
                "Update" => entry.api_version(),
                _ => return Err(InvalidEntry::Operation),
            };
            if entry.api_version().is_empty() {
                return Err(InvalidEntry::NoApiVersion);
            }
            match entry.fields_type() {
                "FieldsV1" => {}
                "" => return Err(InvalidEntry::NoFieldsType(i)),
                other => return Err(InvalidEntry::FieldsType(i, other.to_owned())),
            }
            let set = match entry.fields_v1() {
                None => FieldSet::default(),
                Some(fields) => read(fields).ok_or(InvalidEntry::Fields(i))?,
            };
            let key = ManagerKey {
                manager: entry.manager().to_owned(),
                operation: entry.operation().to_owned(),
                api_version: version_in_key.to_owned(),
                subresource: entry.subresource().to_owned(),
            };
            let api_version = entry.api_version().to_owned();
            let time = entry.time().map(str::to_owned);
            managed.entries.insert(
                key,
                ManagerEntry {
                    set,
                    api_version,
                    time,
                },
            );
        }
        Ok(managed)
    }

    /// Writes the entries to `metadata.managedFields`: `Apply` entries first, then sorted by time and name.
    pub(super) fn write(self, object: &mut Value) {
        if self.is_empty() {
            super::take_managed_fields(object);
            return;
        }
        let mut list: Vec<_> = self
            .entries
            .into_iter()
            .map(|(key, owned)| entry(key, owned))
            .collect();
        list.sort_by(|a, b| order(a).cmp(&order(b)));
        Object::edit(object).metadata().managed_fields().set(list);
    }

    /// Adapts the entries to a schema in which fields have become atomic since they were written.
    /// With `along`, only the fields on those paths are adapted.
    pub(super) fn reconcile(&mut self, node: super::typed::Node<'_>, along: Option<&FieldSet>) {
        for owned in self.entries.values_mut() {
            let along = along.unwrap_or(&owned.set).clone();
            owned.set.collapse_atomics(node, &along);
        }
    }

    /// Sets an entry's timestamp if the object changed or the entry is new.
    pub(super) fn set_time(&mut self, key: &ManagerKey, now: &str, changed: bool) {
        if let Some(owned) = self.entries.get_mut(key)
            && (changed || owned.time.is_none())
        {
            owned.time = Some(now.to_owned());
        }
    }

    /// Merges the oldest update managers of each API version into one entry until the limit is met.
    pub(super) fn cap_update_managers(&mut self) {
        if self.entries.len() <= MAX_UPDATE_MANAGERS {
            return;
        }
        let mut updaters: Vec<(Option<String>, ManagerKey)> = self
            .entries
            .iter()
            .filter(|(key, _)| key.operation == "Update")
            .map(|(key, owned)| (owned.time.clone(), key.clone()))
            .collect();
        let mut count = updaters.len();
        updaters.sort();
        let mut first_of: BTreeMap<String, ManagerKey> = BTreeMap::new();
        for (time, key) in updaters {
            if count <= MAX_UPDATE_MANAGERS {
                return;
            }
            let version = key.api_version.clone();
            let Some(first) = first_of.get(&version).cloned() else {
                first_of.insert(version, key);
                continue;
            };
            let bucket = ManagerKey {
                manager: OLD_MANAGERS.to_owned(),
                operation: "Update".to_owned(),
                api_version: version,
                subresource: String::new(),
            };
            if key == bucket {
                continue;
            }
            if !self.entries.contains_key(&bucket)
                && let Some(owned) = self.entries.remove(&first)
            {
                self.entries.insert(bucket.clone(), owned);
            }
            if let (Some(folded), Some(into)) = (self.entries.remove(&key), self.entries.get_mut(&bucket)) {
                into.set.extend(folded.set);
                into.time = time;
                count -= 1;
            }
        }
    }
}

fn order(entry: &Value) -> impl Ord {
    let entry = ManagedFieldsEntry::new(entry);
    (
        entry.operation(),
        // Upstream records no time for these, so they come first.
        entry.time().filter(|_| entry.subresource() != "scale"),
        entry.manager(),
        entry.api_version(),
        entry.subresource(),
    )
}

fn entry(key: ManagerKey, owned: ManagerEntry) -> Value {
    let subresource = Some(key.subresource).filter(|name| !name.is_empty());
    let fields: [(_, Value); 7] = [
        (ManagedFieldsEntry::API_VERSION, owned.api_version.into()),
        (ManagedFieldsEntry::FIELDS_TYPE, "FieldsV1".into()),
        (ManagedFieldsEntry::FIELDS_V1, owned.set.into_value()),
        (ManagedFieldsEntry::MANAGER, key.manager.into()),
        (ManagedFieldsEntry::OPERATION, key.operation.into()),
        (ManagedFieldsEntry::SUBRESOURCE, subresource.into()),
        (ManagedFieldsEntry::TIME, owned.time.into()),
    ];
    let present = fields.into_iter().filter(|(_, value)| !value.is_null());
    present.map(|(field, value)| (field.name(), value)).collect()
}
