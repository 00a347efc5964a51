//! Lists and watches a resource, and writes what it receives into a store.
//!
//! Invariant: the store holds every change up to `revision`.
//! So a refresh only has to learn the current revision, and to watch until it has reached that.
//!
//! A namespace that is added is listed beside the running watch. The next watch starts at the
//! older of their two revisions, and each namespace skips the events that it already has. So none
//! misses a change or goes back in time.

use super::error::Error;
use super::kind::Kind;
use super::namespaces::{Namespaces, Narrowing};
use super::progress::Progress;
use super::reader::{Reader, Versioned};
use super::source::{NamespaceList, Source, WATCH_IDLE_TIMEOUT};
use super::table::{Table, key_of};
use super::texts::Texts;
use bytes::BytesMut;
use kube::core::ObjectMeta;
use serde::Deserialize;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use support::Backoff;
use tokio::time::{Instant, sleep, timeout};

/// A refresh lists again if its watch has made no progress for this long.
const CATCH_UP_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A watch that ends sooner than this, and without an event, is started again only after a backoff.
const MIN_WATCH_DURATION: Duration = Duration::from_millis(100);
/// A standby collects the events of a store that has at least this many objects.
pub(super) const LARGE_STORE: usize = 256;
/// A batch of events ends at the first of these limits.
pub(super) const BATCH_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const BATCH_EVENTS: usize = 128;
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct Reflector {
    pub(super) source: Source,
    pub(super) kind: Box<dyn Kind>,
    pub(super) table: Arc<Table>,
    /// `None` if the namespaces never change.
    pub(super) narrowing: Option<Arc<Narrowing>>,
    pub(super) progress: Arc<Progress>,
}

/// Where a reflector stands. It starts anew after a panic.
struct Position {
    /// The revision from which to watch. `None` if a list is needed.
    revision: Option<String>,
    backoff: Backoff,
    /// When the pending refresh began or last made progress.
    catching_up_since: Option<Instant>,
    /// `None` unless watches ask for deltas.
    texts: Option<Texts>,
    /// The namespaces that the store holds.
    namespaces: Namespaces,
    /// The revisions of the namespaces that may be ahead of `revision`.
    ahead: BTreeMap<String, u64>,
}

impl Position {
    /// Whether the store needs an event with this object.
    fn needs(&self, meta: &ObjectMeta) -> bool {
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let is_known = self.ahead.get(namespace).is_some_and(|reached| {
            let revision = meta.resource_version.as_deref().and_then(as_number);
            revision.is_some_and(|revision| revision <= *reached)
        });
        self.namespaces.contains(namespace) && !is_known
    }

    /// Revisions of one resource can be compared as numbers. Any that aren't numbers count as not reached.
    fn has_reached(&self, target: &str) -> bool {
        self.compare(target).is_some_and(Ordering::is_ge)
    }

    fn is_ahead_of(&self, target: &str) -> bool {
        self.compare(target).is_some_and(Ordering::is_gt)
    }

    fn compare(&self, target: &str) -> Option<Ordering> {
        let own: u64 = self.revision.as_deref()?.parse().ok()?;
        Some(own.cmp(&target.parse().ok()?))
    }
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
enum EventKind {
    Added,
    Modified,
    Delta,
    Deleted,
    Bookmark,
    Error,
}

#[derive(Deserialize)]
struct Bookmark {
    metadata: Versioned,
}

impl Reflector {
    /// Runs until the future is dropped.
    pub(super) async fn run(&self, backoff: Backoff) {
        let mut wanted = self.progress.wanted.subscribe();
        let mut position = Position {
            revision: None,
            backoff,
            catching_up_since: None,
            texts: self.source.delivery.has_deltas.then(Texts::default),
            namespaces: Namespaces::All,
            ahead: BTreeMap::new(),
        };
        loop {
            // The number is read first, so that a list or a refresh only satisfies requests made
            // before it began.
            let number = *wanted.borrow_and_update();
            let is_refreshed = *self.progress.done.borrow() >= number;
            let unsettled = self
                .narrowing
                .as_deref()
                .filter(|narrowing| !narrowing.is_settled());
            let result = match position.revision.clone() {
                None => self.list(&mut position, number).await,
                Some(after) if !is_refreshed => match unsettled {
                    // A failing watch must not cancel these lists, and slow lists must not stop the watch.
                    Some(narrowing) => {
                        let lists = tokio::select! {
                            biased;
                            lists = narrowing.list_missing(&self.source) => lists,
                            never = self.keep_watching(&mut position) => match never {},
                        };
                        self.adapt(&mut position, &after, narrowing, lists)
                    }
                    None => self.refresh(&mut position, &after, number).await,
                },
                Some(after) => tokio::select! {
                    biased;
                    Ok(()) = wanted.changed() => Ok(()),
                    (narrowing, lists) = self.next_namespaces() => {
                        self.adapt(&mut position, &after, narrowing, lists)
                    }
                    ended = self.watch(&mut position, &after) => ended,
                },
            };
            if let Err(error) = result {
                self.progress.failed(&error);
                position.revision.take_if(|_| error.needs_list());
                sleep(position.backoff.delay()).await;
            }
        }
    }

    async fn list(&self, position: &mut Position, number: u64) -> Result<(), Error> {
        let narrowing = self.narrowing.as_deref();
        let namespaces = narrowing.map_or(Namespaces::All, Narrowing::held_or_wanted);
        if let Some(narrowing) = narrowing {
            narrowing.requested.lock().clone_from(&namespaces);
        }
        let reader = self.source.list(&namespaces).await?;
        let mut listing = self.table.begin_list();
        if let Some(texts) = &mut position.texts {
            *texts = Texts::default();
        }
        let revision = reader.list(|json| {
            let object = self.kind.decode(json)?;
            if let Some(texts) = &mut position.texts {
                texts.put(key_of(object.meta()), json);
            }
            if namespaces.contains(object.meta().namespace.as_deref().unwrap_or_default()) {
                listing.add(object);
            }
            Ok(())
        });
        let revision = revision.await?;
        match narrowing {
            Some(narrowing) => narrowing.held.send_modify(|held| {
                listing.finish();
                held.clone_from(&namespaces);
            }),
            None => listing.finish(),
        }
        position.namespaces = namespaces;
        position.ahead.clear();
        self.advance(position, revision);
        self.refreshed(position, number);
        Ok(())
    }

    /// Watches again after each end. An expired revision is left to the next ordinary watch.
    async fn keep_watching(&self, position: &mut Position) -> ! {
        loop {
            if let Some(after) = position.revision.clone()
                && let Err(error) = self.watch(position, &after).await
            {
                tracing::debug!(%error, "failed to watch while namespaces are listed");
            }
            tokio::time::sleep(super::MAX_BACKOFF).await;
        }
    }

    /// Waits until the namespaces have to change, and lists new ones.
    async fn next_namespaces(&self) -> (&Narrowing, Vec<NamespaceList>) {
        let Some(narrowing) = self.narrowing.as_deref() else {
            return std::future::pending().await;
        };
        narrowing.unsettled().await;
        (narrowing, narrowing.list_missing(&self.source).await)
    }

    /// Adds the namespaces of `lists`, which were requested after the revision `began`, and drops those that
    /// aren't wanted. If that can't be done, a list of everything is next.
    fn adapt(
        &self,
        position: &mut Position,
        began: &str,
        narrowing: &Narrowing,
        lists: Vec<NamespaceList>,
    ) -> Result<(), Error> {
        let wanted = narrowing.wanted.borrow().clone();
        let reached = position.revision.take().as_deref().and_then(as_number);
        let Namespaces::Only(mut names) = wanted else {
            return Ok(());
        };
        let reached = reached.ok_or(Error::NoResourceVersion)?;
        let mut ahead = BTreeMap::new();
        for name in names.iter().filter(|name| position.namespaces.contains(name)) {
            let earlier = position.ahead.get(name).copied().unwrap_or_default();
            ahead.insert(name.clone(), reached.max(earlier));
        }
        let mut objects = Vec::new();
        for list in lists.into_iter().filter(|list| names.contains(&list.namespace)) {
            let revision = as_number(&list.revision).ok_or(Error::NoResourceVersion)?;
            if Some(revision) < as_number(began) {
                // The store was restored to an earlier revision.
                return Ok(());
            }
            for json in &list.items {
                objects.push(self.kind.decode(json)?);
            }
            ahead.insert(list.namespace, revision);
        }
        names.retain(|name| ahead.contains_key(name));
        narrowing.held.send_modify(|held| {
            for object in objects {
                self.table.put(object);
            }
            self.table.retain_namespaces(&names);
            *held = Namespaces::Only(names.clone());
        });
        position.revision = Some(ahead.values().copied().fold(reached, u64::min).to_string());
        position.namespaces = Namespaces::Only(names);
        position.ahead = ahead;
        Ok(())
    }

    async fn watch(&self, position: &mut Position, after: &str) -> Result<(), Error> {
        let mut reader = self
            .source
            .watch(after, position.texts.is_some(), &position.namespaces)
            .await?;
        let began = Instant::now();
        // Postponing a timer is cheaper than starting one for each line.
        let mut silence = std::pin::pin!(sleep(WATCH_IDLE_TIMEOUT));
        loop {
            let line = tokio::select! {
                biased;
                line = reader.line() => line?,
                () = &mut silence => None,
            };
            let Some(line) = line else { break };
            if self.progress.is_standby.load(SeqCst) && self.table.read(BTreeMap::len) >= LARGE_STORE {
                Box::pin(self.apply_batch(position, &mut reader, line)).await?;
            } else {
                self.apply(position, &line)?;
            }
            silence.as_mut().reset(Instant::now() + WATCH_IDLE_TIMEOUT);
        }
        if began.elapsed() < MIN_WATCH_DURATION && position.revision.as_deref() == Some(after) {
            sleep(position.backoff.delay()).await;
        }
        Ok(())
    }

    /// Applies `first` together with the lines that follow soon. It keeps reading, so the server sees no slow
    /// watcher. If it is cancelled, the position hasn't moved, and the next watch gets these lines again.
    async fn apply_batch(
        &self,
        position: &mut Position,
        reader: &mut Reader,
        first: BytesMut,
    ) -> Result<(), Error> {
        let mut bytes = first.len();
        let mut lines = vec![first];
        let collect = async {
            while lines.len() < BATCH_EVENTS && bytes < BATCH_BYTES {
                let Some(line) = reader.line().await? else { break };
                bytes += line.len();
                lines.push(line);
            }
            Ok::<(), Error>(())
        };
        let collected = timeout(BATCH_TIMEOUT, collect).await;
        for line in lines {
            self.apply(position, &line)?;
        }
        collected.unwrap_or(Ok(()))
    }

    /// Catches up with the current revision. If a watch can't do that, a list is next.
    async fn refresh(&self, position: &mut Position, after: &str, number: u64) -> Result<(), Error> {
        let target = self.source.current_revision().await?;
        if position.is_ahead_of(&target) {
            // The store was restored to an earlier revision.
            position.revision = None;
            return Ok(());
        }
        let since = *position.catching_up_since.get_or_insert_with(Instant::now);
        if !position.has_reached(&target)
            && since.elapsed() < CATCH_UP_IDLE_TIMEOUT
            && target.parse::<u64>().is_ok()
        {
            let watch = self.source.watch_with_bookmark(after, &position.namespaces);
            let started = timeout(CATCH_UP_IDLE_TIMEOUT, watch).await;
            if let Some(mut reader) = started.unwrap_or(Ok(None))? {
                while !position.has_reached(&target) {
                    let Some(line) = timeout(CATCH_UP_IDLE_TIMEOUT, reader.line())
                        .await
                        .unwrap_or(Ok(None))?
                    else {
                        // The refresh starts again, unless it has been silent for too long.
                        sleep(position.backoff.delay()).await;
                        return Ok(());
                    };
                    self.apply(position, &line)?;
                    if position.revision.as_deref() != Some(after) {
                        position.catching_up_since = Some(Instant::now());
                    }
                }
            }
        }
        if position.has_reached(&target) {
            self.refreshed(position, number);
        } else {
            position.revision = None;
        }
        Ok(())
    }

    /// Applies one line of a watch.
    fn apply(&self, position: &mut Position, line: &[u8]) -> Result<(), Error> {
        if line.trim_ascii().is_empty() {
            return Ok(());
        }
        let revision = match written_object(line).map(|json| self.put(position, json)) {
            Some(Ok(revision)) => revision,
            _ => self.apply_event(position, str::from_utf8(line).map_err(|_| Error::Malformed)?)?,
        };
        let revision = revision.filter(|revision| !revision.is_empty());
        self.advance(position, revision.ok_or(Error::NoResourceVersion)?);
        Ok(())
    }

    /// Applies an event, and returns its revision.
    fn apply_event(&self, position: &mut Position, event: &str) -> Result<Option<String>, Error> {
        let members = crate::adapter::members(event).ok_or(Error::Malformed)?;
        let (Some(kind), Some(object)) = (members.get("type"), members.get("object")) else {
            return Err(Error::Malformed);
        };
        Ok(match serde_json::from_str(kind)? {
            EventKind::Error => return Err(serde_json::from_str::<kube::core::Status>(object)?.into()),
            EventKind::Bookmark => serde_json::from_str::<Bookmark>(object)?.metadata.version,
            EventKind::Added | EventKind::Modified => self.put(position, object)?,
            EventKind::Delta => {
                let delta = serde_json::from_str(object)?;
                let Some(json) = position.texts.as_ref().and_then(|texts| texts.expand(&delta)) else {
                    // Servers of different releases may encode an object differently.
                    // That would happen again.
                    position.texts = None;
                    return Err(Error::Malformed);
                };
                self.put(position, &json)?
            }
            EventKind::Deleted => {
                let object = self.kind.decode(object)?;
                let key = key_of(object.meta());
                if let Some(texts) = &mut position.texts {
                    texts.remove(&key);
                }
                if position.needs(object.meta()) {
                    self.table.remove(&key);
                }
                object.meta().resource_version.clone()
            }
        })
    }

    /// Stores an object, and returns its revision.
    fn put(&self, position: &mut Position, json: &str) -> Result<Option<String>, Error> {
        let object = self.kind.decode(json)?;
        if let Some(texts) = &mut position.texts {
            texts.put(key_of(object.meta()), json);
        }
        let revision = object.meta().resource_version.clone();
        if position.needs(object.meta()) {
            self.table.put(object);
        }
        Ok(revision)
    }

    fn advance(&self, position: &mut Position, revision: String) {
        position.revision = Some(revision);
        position.backoff.reset();
        self.progress.succeeded();
    }

    fn refreshed(&self, position: &mut Position, number: u64) {
        position.catching_up_since = None;
        self.progress.done.send_replace(number);
    }
}

/// Cuts the object out of an `ADDED` or `MODIFIED` event in its usual form, so that it is scanned only once.
/// If further members follow the object, the result can't be decoded.
fn written_object(line: &[u8]) -> Option<&str> {
    let starts = [r#"{"type":"MODIFIED","object":"#, r#"{"type":"ADDED","object":"#];
    let rest = starts
        .iter()
        .find_map(|start| line.strip_prefix(start.as_bytes()))?;
    Some(str::from_utf8(rest).ok()?.strip_suffix("}\n")?.trim_ascii())
}

fn as_number(revision: &str) -> Option<u64> {
    revision.parse().ok()
}
