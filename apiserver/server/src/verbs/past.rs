//! Serves the history. Each request is a list with the parameter `history`, so it is authorized, audited and
//! queued as that list is today. A list without the parameter never sees the history.

use super::list::{Listed, list_entries};
use super::selection::{after_conversion, filter};
use super::store_list::StoreList;
use crate::cache::Entry;
use crate::call::{Call, PLAIN, value_response};
use crate::history::{
    ERASED, History, HistoryError, Located, OMITTED, Reader, Searcher, first_readable, is_described,
};
use crate::http::Response;
use crate::state::State;
use crate::store::layout::{ERASURE, LEASES};
use crate::store::{Pager, read_object};
use crate::turns::Lane;
use apiserver_core::authorization::node_name_of;
use apiserver_core::continue_token::ContinueToken;
use apiserver_core::history::{Author, Change, Moment, describe, without_secret_copies};
use apiserver_core::options::ListOptions;
use apiserver_core::request_info::query_value;
use apiserver_core::{ApiError, Reason, Resource};
use bytes::Bytes;
use jsontree::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

const PARAMETER: &str = "history";
/// The number of changed keys that one search of the history finds.
const WINDOW: usize = 20_000;
/// The number of values that are read at a time, from the store and from the history.
const STEP: usize = 500;
/// The size of the values that are read from the history at a time.
const STEP_BYTES: u64 = 8 << 20;
/// The number of changes in a response.
const CHANGES: usize = 200;
/// A text that is greater than any key.
const LAST_KEY: &str = "\u{10ffff}";

impl From<HistoryError> for ApiError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Closed => Self::expired("this API server keeps no history at present"),
            HistoryError::Disk(error) if error.kind() == io::ErrorKind::NotFound => {
                Self::expired("this part of the history has just been dropped")
            }
            error @ HistoryError::Omitted => Self::expired(error.to_string()),
            error @ HistoryError::Busy => Self::too_many_requests(error.to_string(), 1),
            error => Self::internal(format!("failed to read the history: {error}")),
        }
    }
}

pub(crate) fn wants_history(call: &Call) -> bool {
    query_value(call.query(), PARAMETER).is_some()
}

pub(crate) async fn list_history(
    state: &State,
    history: Option<&Arc<History>>,
    resource: &Arc<Resource>,
    call: &Call,
) -> Result<Response, ApiError> {
    // A node may list all pods to enforce NetworkPolicies. It has no use for their past.
    if node_name_of(call.user.subject()).is_some() {
        return Err(ApiError::new(
            403,
            Reason::Forbidden,
            "nodes may not read the history".to_owned(),
        ));
    }
    let options = ListOptions::from_query(call.query())?;
    let namespace = &call.info.namespace;
    let name = &call.info.name;
    let lane = Lane::for_user(state, &call.user).await?;
    let history = history
        .map(|history| history.searcher(lane, &call.user))
        .ok_or(HistoryError::Closed);
    let directory = resource.key_prefix("");
    let document = match query_value(call.query(), PARAMETER).as_deref() {
        Some("objects") => {
            let (revision, _) = position(&options)?;
            if revision != 0 && revision < first_readable(state, &call.user, &directory, namespace).await? {
                return Err(ApiError::expired(
                    "this moment is before the namespace's creation, or before you were allowed to list Secrets",
                ));
            }
            let from_history = async || {
                Past::new(state, history?, resource)
                    .await?
                    .list(call, &options)
                    .await
            };
            // The store has erased values until its compaction, so only the history may answer for them.
            let (erasure, _) = state.store.get(ERASURE).await?;
            let listed = if revision != 0 && erasure.is_some_and(|erasure| revision < erasure.mod_revision) {
                from_history().await?
            } else {
                match list_entries(state, resource, call, &options).await {
                    Err(error) if error.code == 410 => from_history().await?,
                    listed => listed?,
                }
            };
            return super::list_body::respond(state, call, resource, listed).await;
        }
        Some("changes") => {
            // An authorizer may have relied on a selector, so none is accepted that wouldn't be applied.
            if name.is_empty()
                || resource.namespaced && namespace.is_empty()
                || options.field_selector.requirements.len() != 1
                || !options.label_selector.is_empty()
            {
                return Err(ApiError::bad_request(
                    "history=changes needs the object's namespace, and metadata.name as the only selector",
                ));
            }
            let before = number(call, "before")?.unwrap_or(i64::MAX);
            let past = Past::new(state, history?, resource).await?;
            let first = first_readable(state, &call.user, &directory, namespace).await?;
            past.changes(&resource.key(namespace, name), first..before)
                .await?
        }
        Some("moment") => {
            let history = history?;
            let time = number(call, "time")?.unwrap_or(i64::MAX);
            let reader = history.reader().await?;
            let oldest = reader.oldest;
            json!({"oldest": oldest, "moment": history.search(move || reader.moment(time)).await?})
        }
        _ => {
            return Err(ApiError::bad_request(
                "history must be objects, changes or moment",
            ));
        }
    };
    Ok(value_response(200, &document, PLAIN))
}

/// Returns the revision that a list asks for, and the key at which it begins.
fn position(options: &ListOptions) -> Result<(i64, String), ApiError> {
    if options.continue_token.is_empty() {
        return Ok((options.resource_version.parse().unwrap_or(0), String::new()));
    }
    let token = ContinueToken::decode(&options.continue_token).map_err(ApiError::bad_request)?;
    Ok((token.resource_version, token.start_key))
}

fn number(call: &Call, name: &str) -> Result<Option<i64>, ApiError> {
    let parsed = query_value(call.query(), name).map(|text| text.parse());
    parsed
        .transpose()
        .map_err(|_| ApiError::bad_request(format!("{name} must be an integer")))
}

/// The past of one resource. Its keys are relative to `directory`.
struct Past<'a> {
    state: &'a State,
    history: Searcher<'a>,
    resource: &'a Resource,
    reader: Arc<Reader>,
    directory: String,
}

/// Stored values with their revisions, by key.
type Values = BTreeMap<String, (i64, Bytes)>;

impl<'a> Past<'a> {
    async fn new(state: &'a State, history: Searcher<'a>, resource: &'a Resource) -> Result<Self, ApiError> {
        let directory = resource.key_prefix("");
        if directory == LEASES {
            return Err(ApiError::expired("no history of leases is kept"));
        }
        Ok(Self {
            reader: history.reader().await?,
            state,
            history,
            resource,
            directory,
        })
    }

    /// Lists at a compacted revision. The continue tokens are those of any other list.
    async fn list(&self, call: &Call, options: &ListOptions) -> Result<Listed, ApiError> {
        let namespace = &call.info.namespace;
        let name = &call.info.name;
        let state = self.state;
        let resource = self.resource;
        if !after_conversion(resource, options).is_empty() {
            return Err(ApiError::bad_request(
                "the history can't select by fields that need a conversion webhook",
            ));
        }
        let (revision, start) = position(options)?;
        if !(self.reader.oldest.revision..=self.reader.end.revision).contains(&revision) {
            return Err(ApiError::expired("the history doesn't reach back to this moment"));
        }
        let filter = filter(resource, namespace, name, options)?;
        let decoding = state.decoding_of(resource);
        let limit = usize::try_from(options.limit).unwrap_or(usize::MAX);
        let prefix = resource.key_prefix(namespace).split_off(self.directory.len());
        let mut keys = format!("{prefix}{start}")..format!("{prefix}{LAST_KEY}");
        if !name.is_empty() && resource.namespaced != prefix.is_empty() {
            keys = keys.start.max(format!("{prefix}{name}"))..after(&format!("{prefix}{name}"));
        }
        let mut listed = Listed {
            entries: Vec::new(),
            revision,
            continue_token: None,
            remaining: None,
        };
        let mut list = StoreList::begin(state, call, limit).await?;
        let mut pager = Pager::default();
        while !keys.is_empty() {
            let reader = Arc::clone(&self.reader);
            let directory = self.directory.clone();
            let wanted = keys.clone();
            let search = move || reader.first_writes(&directory, &wanted, revision, WINDOW);
            let mut writes = self.history.search(search).await?;
            let window_end = writes.keys().nth(WINDOW - 1).map(|last| after(last));
            let mut window = keys.start..window_end.unwrap_or_else(|| keys.end.clone());
            while !window.is_empty() {
                for (key, (revision, value)) in self.step(&mut pager, &mut window, &mut writes).await? {
                    if value == ERASED || !filter.could_match(&key) {
                        continue;
                    }
                    let value = self.open(&key, &value)?;
                    // An unreadable value is left out, because nobody can repair the past.
                    let decoded = Entry::decode(key, &value, revision, &decoding, None);
                    let Some(entry) = decoded.ok().filter(|entry| filter.matches(entry)) else {
                        continue;
                    };
                    if list.is_full() {
                        let token = ContinueToken {
                            resource_version: listed.revision,
                            start_key: entry.key[prefix.len()..].to_owned(),
                        };
                        listed.continue_token = Some(token.encode());
                        return Ok(listed);
                    }
                    list.add(&entry)?;
                    listed.entries.push(Arc::new(entry));
                }
            }
            keys.start = window.end;
        }
        Ok(listed)
    }

    /// Decrypts a past value. One that is unknown fails the list, which would otherwise show it as absent.
    fn open(&self, key: &str, value: &Bytes) -> Result<Bytes, ApiError> {
        if value == OMITTED {
            return Err(HistoryError::Omitted.into());
        }
        let key = format!("{}{key}", self.directory);
        let opened = self.state.store.codec().open(key.as_bytes(), value);
        opened.map_err(|_| {
            ApiError::expired("this part of the history was encrypted with a key that has been removed")
        })
    }

    /// Takes the first keys off `keys`, and returns their past values: the present ones, with
    /// `writes` undone.
    async fn step(
        &self,
        pager: &mut Pager,
        keys: &mut Range<String>,
        writes: &mut BTreeMap<String, Located>,
    ) -> Result<Values, ApiError> {
        let mut bytes = 0;
        let fitting = writes.values().take(STEP).take_while(|write| {
            bytes += write.record.value_bytes();
            bytes <= STEP_BYTES
        });
        let fitting = fitting.count().max(1);
        let mut end = writes.keys().nth(fitting).unwrap_or(&keys.end).clone();
        let (mut values, more) = self.present(pager, &keys.start, &end).await?;
        if let Some(last) = values.keys().next_back().filter(|_| more) {
            end = after(last);
        }
        let later = writes.split_off(&end);
        let undone = std::mem::replace(writes, later);
        keys.start = end;
        values.retain(|key, _| !undone.contains_key(key));
        let replacing: Vec<_> = undone
            .into_values()
            .filter(|write| write.record.replaced != 0)
            .collect();
        let reader = Arc::clone(&self.reader);
        let load = move || {
            reader.load(replacing, |record, value| {
                values.insert(record.key, (record.replaced, Bytes::copy_from_slice(value)));
            })?;
            Ok(values)
        };
        Ok(self.history.search(load).await?)
    }

    /// Reads the first keys in `[start, end)` from the store, at the revision at which the history ends.
    /// Also returns whether more follow.
    async fn present(&self, pager: &mut Pager, start: &str, end: &str) -> Result<(Values, bool), ApiError> {
        let [start, end] = [start, end].map(|key| format!("{}{key}", self.directory).into_bytes());
        let store = &self.state.store;
        let page = pager
            .read(store, &start, &end, STEP as i64, self.reader.end.revision)
            .await?;
        let more = page.count > page.items.len() as i64;
        let values = page.items.into_iter().map(|stored| {
            let key = String::from_utf8_lossy(&stored.key[self.directory.len()..]).into_owned();
            (key, (stored.mod_revision, stored.value))
        });
        Ok((values.collect(), more))
    }

    /// Describes the latest writes to the object at the store key `key` within `revisions`.
    async fn changes(&self, key: &str, revisions: Range<i64>) -> Result<Value, ApiError> {
        if !is_described(&self.state.store, &self.directory) {
            let name = &self.resource.gvr.resource;
            return Err(ApiError::expired(format!(
                "the history describes no changes of {name}"
            )));
        }
        let key = key[self.directory.len()..].to_owned();
        let (mut values, _) = self.present(&mut Pager::default(), &key, &after(&key)).await?;
        let present = values.remove(&key);
        let reader = Arc::clone(&self.reader);
        let directory = self.directory.clone();
        let search = move || {
            let (mut writes, next) = reader.writes_to(&directory, &key, revisions.end, CHANGES + 1)?;
            writes.retain(|write| write.record.revision >= revisions.start);
            let more = writes.len() > CHANGES;
            writes.drain(..usize::from(more));
            let is_latest = next.is_none();
            writes.extend(next);
            let mut story = Story::default();
            let mut has_gap = false;
            reader.load(writes.into(), |record, value| {
                if value == ERASED {
                    (story, has_gap) = (Story::default(), false);
                    return;
                }
                has_gap |= value == OMITTED;
                story.continues_with((record.replaced != 0).then_some(value));
                let at = Moment {
                    revision: record.revision,
                    time: record.time,
                };
                story.write = Some((at, record.author));
            })?;
            if has_gap {
                return Err(HistoryError::Omitted);
            }
            if is_latest {
                let value = present.as_ref().map(|(_, value)| without_secret_copies(value));
                story.continues_with(value.as_deref());
            }
            story.changes.reverse();
            Ok(json!({"oldest": reader.oldest, "changes": story.changes, "more": more}))
        };
        Ok(self.history.search(search).await?)
    }
}

/// Compares each value of an object with the one before, so that only two are in memory.
#[derive(Default)]
struct Story {
    changes: Vec<Change>,
    /// The last value, and the write that replaced it.
    value: Option<Value>,
    write: Option<(Moment, Option<Author>)>,
}

impl Story {
    fn continues_with(&mut self, stored: Option<&[u8]>) {
        let value = stored.map(|stored| read_object(stored).unwrap_or_else(|_| json!({})));
        let before = std::mem::replace(&mut self.value, value);
        let change = |(at, author)| describe(at, before.as_ref(), self.value.as_ref()).by(author);
        self.changes.extend(self.write.take().map(change));
    }
}

/// Returns the first key after `key`.
fn after(key: &str) -> String {
    format!("{key}\0")
}
