//! Serves `/history`: the changes of a namespace or of the cluster, with their authors.
//!
//! A change is shown to whoever may list its resource in its namespace now, as far back as `rights` says.
//! Other writes don't count towards a page, so they leave no trace in the response.

use super::erasure::erase;
use super::rights::{creation_of, may_list};
use super::search::{Found, NAMESPACES, Reach, Scopes, Selection, replaced_values, split_name, state_of};
use super::{History, HistoryError, OMITTED, Reader, Searcher, is_described};
use crate::call::{PLAIN, value_response};
use crate::http::Response;
use crate::state::State;
use crate::store::layout::{AUTHOR, LEASES, resource_of};
use crate::turns::Lane;
use crate::user::UserInfo;
use apiserver_core::authorization::node_name_of;
use apiserver_core::history::{Entry, Listing, Moment, PATH, Subject, without_secret_copies};
use apiserver_core::request_info::{query_value, truthy};
use apiserver_core::{ApiError, Reason, RequestInfo};
use futures::future::try_join_all;
use jsontree::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The number of writes that one request describes.
const DEFAULT_LIMIT: usize = 200;
const MAX_LIMIT: usize = 1000;
/// The number of writes whose values are in memory at a time.
const STEP: usize = 16;
/// A page ends early when its fields have this size.
const PAGE_BYTES: usize = 4 << 20;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether this is a request for changes or for an erasure. The permissions on the objects decide both.
pub(crate) fn is_asked(info: &RequestInfo, user: &UserInfo) -> bool {
    info.path == PATH && matches!(&*info.verb, "get" | "delete") && user.in_group("system:authenticated")
}

pub(crate) async fn serve(
    state: &State,
    history: Option<&Arc<History>>,
    info: &RequestInfo,
    user: &UserInfo,
    query: &str,
) -> Result<Response, ApiError> {
    if node_name_of(user.subject()).is_some() {
        return Err(ApiError::new(
            403,
            Reason::Forbidden,
            "nodes may not read the history".to_owned(),
        ));
    }
    let history = history.filter(|history| !history.settings.retention.is_off());
    let history = history.ok_or(HistoryError::Closed)?;
    match &*info.verb {
        "delete" => erase(state, history, user, query).await,
        _ => list_changes(state, history, user, selection(query)?).await,
    }
}

async fn list_changes(
    state: &State,
    history: &Arc<History>,
    user: &UserInfo,
    selection: Selection,
) -> Result<Response, ApiError> {
    catch_up(state, history).await?;
    let history = history.searcher(Lane::for_user(state, user).await?, user);
    let reader = history.reader().await?;
    let mut listing = Listing {
        oldest: reader.oldest,
        changes: Vec::new(),
        before: None,
        forbidden: Vec::new(),
    };
    let mut scopes = None;
    if !user.in_group("system:masters") {
        let reader = Arc::clone(&reader);
        let wanted = selection.clone();
        let written = history.search(move || wanted.scopes(&reader)).await?;
        scopes = Some(readable(state, user, written).await?);
        listing.forbidden = forbidden(state, user, &selection).await?;
    }
    let searched = Arc::clone(&reader);
    let wanted = selection.clone();
    let (mut found, more) = history
        .search(move || wanted.find(&searched, scopes.as_ref()))
        .await?;
    let mut bytes = 0;
    while !found.is_empty() && bytes < PAGE_BYTES {
        let step: Vec<_> = found.drain(..found.len().min(STEP)).collect();
        listing.before = step.last().map(|last| last.write.record.revision);
        let mut entries = describe(state, history, &reader, step).await?;
        entries.retain(|entry| selection.derived || !entry.derived);
        let fields = entries.iter().flat_map(|entry| &entry.change.fields);
        let texts =
            fields.flat_map(|field| [&field.path].into_iter().chain(&field.before).chain(&field.after));
        bytes += texts.map(String::len).sum::<usize>();
        listing.changes.append(&mut entries);
    }
    listing.before.take_if(|_| !more && found.is_empty());
    Ok(value_response(200, &json!(listing), PLAIN))
}

fn selection(query: &str) -> Result<Selection, ApiError> {
    let text = |name: &str| query_value(query, name).unwrap_or_default();
    let number = |name: &str, default: i64| match query_value(query, name) {
        Some(text) => text
            .parse()
            .map_err(|_| ApiError::bad_request(format!("{name} must be an integer"))),
        None => Ok(default),
    };
    let limit = usize::try_from(number("limit", DEFAULT_LIMIT as i64)?).ok();
    let limit = limit.filter(|limit| (1..=MAX_LIMIT).contains(limit));
    Ok(Selection {
        since: number("since", 0)?,
        until: number("until", i64::MAX)?,
        after: number("after", 0)?,
        before: number("before", i64::MAX)?,
        namespace: text("namespace"),
        group: text("group"),
        resource: text("resource"),
        names: text("name")
            .split('/')
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect(),
        user: text("user"),
        derived: query_value(query, "derived").is_some_and(|value| truthy(&value)),
        limit: limit
            .ok_or_else(|| ApiError::bad_request(format!("limit must be between 1 and {MAX_LIMIT}")))?,
    })
}

/// Waits until the history has the last write with an author.
/// Otherwise, an undo could take an earlier one for the last.
async fn catch_up(state: &State, history: &History) -> Result<(), ApiError> {
    let wanted = state
        .store
        .get(AUTHOR)
        .await?
        .0
        .map_or(0, |note| note.mod_revision);
    let mut reached = history.reached.subscribe();
    let wait = async { reached.wait_for(|reached| *reached >= wanted).await.is_ok() };
    match tokio::time::timeout(CATCH_UP_TIMEOUT, wait).await {
        Ok(true) => Ok(()),
        _ => Err(ApiError::too_many_requests(
            "this API server's history is behind the store",
            5,
        )),
    }
}

/// Returns the scopes that the user may list, and how far back.
async fn readable(state: &State, user: &UserInfo, written: Scopes) -> Result<Reach, ApiError> {
    let mut reach = Reach::new();
    let mut creations = BTreeMap::new();
    for (directory, namespaces) in written {
        if may_list(state, user, &directory, "").await? {
            reach.insert(directory, BTreeMap::from([(String::new(), 0)]));
            continue;
        }
        for namespace in namespaces {
            if namespace.is_empty() || !may_list(state, user, &directory, &namespace).await? {
                continue;
            }
            let first = match creations.get(&namespace) {
                Some(known) => *known,
                None => creation_of(state, &namespace).await?,
            };
            creations.insert(namespace.clone(), first);
            reach
                .entry(directory.clone())
                .or_default()
                .insert(namespace, first);
        }
    }
    Ok(reach)
}

async fn forbidden(state: &State, user: &UserInfo, selection: &Selection) -> Result<Vec<String>, ApiError> {
    let resources: Vec<_> = state.registry().stored().cloned().collect();
    let mut names = BTreeSet::new();
    for resource in resources {
        let directory = resource.key_prefix("");
        let namespace = if resource.namespaced {
            &*selection.namespace
        } else {
            ""
        };
        let is_in_scope = resource.namespaced || selection.namespace.is_empty() || directory == NAMESPACES;
        if is_in_scope
            && directory != LEASES
            && selection.has_resource(&directory)
            && !may_list(state, user, &directory, namespace).await?
        {
            names.insert(resource.gvr.resource.clone());
        }
    }
    Ok(names.into_iter().collect())
}

async fn describe(
    state: &State,
    history: Searcher<'_>,
    reader: &Arc<Reader>,
    found: Vec<Found>,
) -> Result<Vec<Entry>, ApiError> {
    let present = try_join_all(
        found
            .iter()
            .map(|found| still_stored(state, found, reader.end.revision)),
    )
    .await?;
    let subjects: Vec<_> = found.iter().map(|found| subject_of(state, found)).collect();
    let reader = Arc::clone(reader);
    let compare = move || {
        let writes = found
            .iter()
            .flat_map(|found| [&found.write].into_iter().chain(&found.next));
        let values = replaced_values(&reader, writes.cloned().collect())?;
        let all = found.into_iter().zip(subjects).zip(present);
        let entries = all.filter_map(|((found, subject), present)| {
            let record = found.write.record;
            let before = values.get(&record.revision);
            let after = found.next.and_then(|next| values.get(&next.record.revision));
            let [before, after] =
                [before, after.or(present.as_ref())].map(|value| state_of(value.map(Vec::as_slice)));
            let at = Moment {
                revision: record.revision,
                time: record.time,
            };
            Entry::from_change(subject, at, record.author, &before, &after)
        });
        Ok(entries.collect())
    };
    Ok(history.search(compare).await?)
}

/// Returns the value that a write wrote, if the store still had it at the revision `end`.
async fn still_stored(state: &State, found: &Found, end: i64) -> Result<Option<Vec<u8>>, ApiError> {
    if found.next.is_some() {
        return Ok(None);
    }
    let key = format!("{}{}", found.directory, found.write.record.key);
    let page = state
        .store
        .list(key.as_bytes(), format!("{key}\0").as_bytes(), 1, end)
        .await?;
    let stored = page
        .items
        .first()
        .filter(|stored| stored.mod_revision == found.write.record.revision);
    Ok(stored.map(|stored| {
        if is_described(&state.store, &found.directory) {
            without_secret_copies(&stored.value).into_owned()
        } else {
            OMITTED.to_vec()
        }
    }))
}

fn subject_of(state: &State, found: &Found) -> Subject {
    let (namespace, name) = split_name(&found.write.record.key);
    let mut subject = Subject {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..Subject::default()
    };
    if let Some(resource) = resource_of(&found.directory) {
        if let Some(served) = state.registry().versions_of(&resource).first() {
            subject.kind.clone_from(&served.kind);
        }
        (subject.group, subject.resource) = (resource.group, resource.resource);
    }
    subject
}
