//! Lists objects. Lists are served from the watch cache, or from the store for revisions older than the
//! cache's history. Events are listed from the store unless a watch has filled their cache.

use super::selection::{after_conversion, filter, narrow};
use super::store_list::StoreList;
use crate::cache::{Entry, Filter, Page, WatchCache};
use crate::call::Call;
use crate::http::Response;
use crate::objects::all_to_served_version;
use crate::state::State;
use crate::store::{Defect, Pager, StoreError};
use apiserver_core::continue_token::ContinueToken;
use apiserver_core::options::ListOptions;
use apiserver_core::resource_version::{ReadAt, for_list};
use apiserver_core::{ApiError, Resource};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::meta_v1::ListMeta;
use std::sync::Arc;

/// The most keys in one store read. With selectors, many keys may have to be read for a few matches.
const STORE_PAGE: i64 = 500;

/// The result of a list.
pub(super) struct Listed {
    pub entries: Vec<Arc<Entry>>,
    pub revision: i64,
    pub continue_token: Option<String>,
    pub remaining: Option<i64>,
}

impl Listed {
    pub(super) fn metadata(&self) -> Value {
        let mut metadata = json!({"resourceVersion": self.revision.to_string()});
        if let Some(token) = &self.continue_token {
            ListMeta::edit(&mut metadata).continue_().set(token.as_str());
        }
        if let Some(remaining) = self.remaining {
            ListMeta::edit(&mut metadata)
                .remaining_item_count()
                .set(remaining);
        }
        metadata
    }
}

pub(crate) async fn list(state: &State, resource: &Arc<Resource>, call: &Call) -> Result<Response, ApiError> {
    let options = ListOptions::from_query(call.query())?;
    let listed = list_entries(state, resource, call, &options).await?;
    super::list_body::respond(state, call, resource, listed).await
}

pub(super) async fn list_entries(
    state: &State,
    resource: &Resource,
    call: &Call,
    options: &ListOptions,
) -> Result<Listed, ApiError> {
    let mut listed = select_entries(state, resource, call, options).await?;
    let selector = after_conversion(resource, options);
    if !selector.is_empty() {
        // These selectors are applied after pagination, so a page may have fewer objects than the limit.
        let values = listed.entries.iter().map(|entry| entry.value()).collect();
        let mut converted = all_to_served_version(state, values, resource).await?.into_iter();
        listed.entries.retain(|_| {
            converted
                .next()
                .is_some_and(|value| selector.matches(&value, &resource.field_rule))
        });
        listed.remaining = None;
    }
    Ok(listed)
}

async fn select_entries(
    state: &State,
    resource: &Resource,
    call: &Call,
    options: &ListOptions,
) -> Result<Listed, ApiError> {
    let namespace = &call.info.namespace;
    let name = &call.info.name;
    let mut filter = filter(resource, namespace, name, options)?;
    narrow(&mut filter, call, resource);
    let limit = usize::try_from(options.limit).unwrap_or(usize::MAX);
    let prefix = resource.key_prefix(namespace);
    if !options.continue_token.is_empty() {
        let token = ContinueToken::decode(&options.continue_token).map_err(ApiError::bad_request)?;
        // A resourceVersion of -1 in the token means that the first page's revision was compacted.
        // The list then continues at the current revision.
        let revision = token.resource_version.max(0);
        return at_revision(state, resource, call, &filter, &token.start_key, revision, limit).await;
    }
    match (for_list(options)?, cache_for_lists(state, resource)) {
        (ReadAt::Exact(revision), _) => {
            let revision = i64::try_from(revision).unwrap_or(i64::MAX);
            at_revision(state, resource, call, &filter, "", revision, limit).await
        }
        (ReadAt::MostRecent, Some(cache)) => {
            state.caches.fresh(&cache).await?;
            from_cache(&cache, &filter, &prefix, limit)
        }
        (ReadAt::Any, Some(cache)) => {
            state.caches.serving(&cache).await?;
            // With `resourceVersion=0`, the whole list is served from the cache and the limit is ignored.
            from_cache(&cache, &filter, &prefix, 0)
        }
        (ReadAt::NotOlderThan(revision), Some(cache)) => {
            let revision = i64::try_from(revision).unwrap_or(i64::MAX);
            state.caches.reached(&cache, revision).await?;
            from_cache(&cache, &filter, &prefix, limit)
        }
        (at, None) => {
            let listed = from_store(state, resource, call, &filter, "", 0, limit).await?;
            let current = u64::try_from(listed.revision).unwrap_or(0);
            match at {
                ReadAt::NotOlderThan(wanted) if wanted > current => {
                    Err(ApiError::resource_version_too_large(wanted, current))
                }
                _ => Ok(listed),
            }
        }
    }
}

/// Returns the cache that serves the lists of `resource`, or `None` if they read the store.
///
/// A cluster has several times as many Events as pods, and upstream caches none.
/// So `kubectl describe` or the deletion of a namespace must not load all of them into memory.
fn cache_for_lists(state: &State, resource: &Resource) -> Option<Arc<WatchCache>> {
    if !resource.is_events() {
        return Some(state.cache_of(resource));
    }
    let cache = state.caches.running(&resource.key_prefix(""));
    cache.filter(|cache| cache.revision() > 0)
}

fn from_cache(cache: &WatchCache, filter: &Filter, prefix: &str, limit: usize) -> Result<Listed, ApiError> {
    let page = cache.page(filter, "", limit, 0)?;
    Ok(listed(cache, filter, prefix, page))
}

fn listed(cache: &WatchCache, filter: &Filter, prefix: &str, page: Page) -> Listed {
    let last = page.entries.last().filter(|_| page.remaining > 0);
    let continue_token = last.map(|entry| {
        ContinueToken {
            resource_version: page.revision,
            start_key: after(&cache.prefix, prefix, &entry.key),
        }
        .encode()
    });
    Listed {
        // With a selector, the number of remaining matches is unknown. Upstream omits it too.
        remaining: (continue_token.is_some() && !filter.selects())
            .then(|| i64::try_from(page.remaining).unwrap_or(i64::MAX)),
        continue_token,
        entries: page.entries,
        revision: page.revision,
    }
}

/// Lists at a given revision: from the cache if its history reaches back that far, otherwise from the store.
/// Compacted revisions are rejected even if the cache has them, so that a continue token is valid on all
/// replicas or on none.
async fn at_revision(
    state: &State,
    resource: &Resource,
    call: &Call,
    filter: &Filter,
    start: &str,
    revision: i64,
    limit: usize,
) -> Result<Listed, ApiError> {
    let prefix = &resource.key_prefix(&call.info.namespace);
    if revision > 0
        && revision >= state.store.compacted()
        && let Some(cache) = cache_for_lists(state, resource)
    {
        // The previous page may have come from a replica whose cache was ahead of ours.
        let there = state.caches.ready(&cache).await.is_ok()
            && cache
                .wait_until(revision, state.caches.wait_timeout())
                .await
                .is_ok();
        let first = format!("{prefix}{start}");
        let first = first.strip_prefix(&cache.prefix).unwrap_or_default();
        if there && let Ok(page) = cache.page(filter, first, limit, revision) {
            return Ok(listed(&cache, filter, prefix, page));
        }
    }
    from_store(state, resource, call, filter, start, revision, limit).await
}

/// Returns the first key after `key`, relative to the listed prefix.
fn after(cache_prefix: &str, prefix: &str, key: &str) -> String {
    let full = format!("{cache_prefix}{key}\0");
    full.strip_prefix(prefix).unwrap_or(&full).to_owned()
}

async fn from_store(
    state: &State,
    resource: &Resource,
    call: &Call,
    filter: &Filter,
    start: &str,
    revision: i64,
    limit: usize,
) -> Result<Listed, ApiError> {
    let mut list = StoreList::begin(state, call, limit).await?;
    let mut pager = Pager::default();
    let prefix = &resource.key_prefix(&call.info.namespace);
    let all = resource.key_prefix("");
    let decoding = state.decoding_of(resource);
    let end = crate::store::layout::prefix_end(prefix);
    let mut next = format!("{prefix}{start}").into_bytes();
    let mut pinned = revision;
    let mut entries = Vec::new();
    loop {
        let want = match (limit, filter.selects()) {
            (0, _) | (_, true) => STORE_PAGE,
            (limit, false) => i64::try_from(limit - entries.len())
                .unwrap_or(STORE_PAGE)
                .min(STORE_PAGE),
        };
        let page = pager
            .read(&state.store, &next, &end, want, pinned)
            .await
            .map_err(|error| list_error(error, pinned, start))?;
        if pinned == 0 {
            pinned = page.revision;
        }
        let mut left = page.count - i64::try_from(page.items.len()).unwrap_or(0);
        let count = page.items.len();
        for (index, stored) in page.items.iter().enumerate() {
            next = [&stored.key[..], b"\0"].concat();
            let key = String::from_utf8_lossy(&stored.key);
            let key = key.strip_prefix(&all).unwrap_or(&key).to_owned();
            if !filter.could_match(&key) {
                continue;
            }
            let entry = Entry::decode(key, &stored.value, stored.mod_revision, &decoding, None).map_err(
                |defect| match defect {
                    // A rotation rewrites only present values, and then drops the key of the earlier ones.
                    Defect::Encrypted if revision > 0 && super::wants_history(call) => {
                        ApiError::expired(defect.at(&stored.key).to_string())
                    }
                    _ => defect.at(&stored.key).into(),
                },
            )?;
            if filter.matches(&entry) {
                list.add(&entry)?;
                entries.push(Arc::new(entry));
            }
            if list.is_full() {
                left += i64::try_from(count - index - 1).unwrap_or(0);
                break;
            }
        }
        if left <= 0 || count == 0 {
            return Ok(Listed {
                entries,
                revision: pinned,
                continue_token: None,
                remaining: None,
            });
        }
        if list.is_full() {
            let start_key = String::from_utf8_lossy(&next);
            let start_key = start_key.strip_prefix(prefix).unwrap_or(&start_key).to_owned();
            return Ok(Listed {
                entries,
                revision: pinned,
                continue_token: Some(
                    ContinueToken {
                        resource_version: pinned,
                        start_key,
                    }
                    .encode(),
                ),
                remaining: (!filter.selects()).then_some(left),
            });
        }
    }
}

fn list_error(error: StoreError, revision: i64, start: &str) -> ApiError {
    match error {
        // The error carries a continue token with which the client can finish the list inconsistently.
        StoreError::Compacted if !start.is_empty() => {
            let token = ContinueToken {
                resource_version: -1,
                start_key: start.to_owned(),
            };
            ApiError::expired_continue(token.encode())
        }
        StoreError::Compacted => ApiError::expired_list(),
        StoreError::Future => ApiError::resource_version_too_large(u64::try_from(revision).unwrap_or(0), 0),
        other => other.into(),
    }
}
