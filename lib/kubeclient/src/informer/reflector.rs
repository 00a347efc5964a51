//! Lists and watches a resource, and writes what it receives into a store.
//!
//! Invariant: the store holds every change up to `revision`. So a refresh only has to learn the current revision, and
//! to watch until it has reached that.

use super::error::Error;
use super::kind::Kind;
use super::progress::Progress;
use super::reader::Versioned;
use super::source::{SILENCE, Source};
use super::table::{Table, key_of};
use super::texts::Texts;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;
use support::Backoff;
use tokio::time::{Instant, sleep, timeout};

/// A refresh lists again if its watch has made no progress for this long.
const CATCH_UP_SILENCE: Duration = Duration::from_secs(5);
/// A watch that ends sooner than this, and without an event, is started again only after a backoff.
const SHORT_WATCH: Duration = Duration::from_millis(100);

pub(super) struct Reflector {
    pub(super) source: Source,
    pub(super) kind: Box<dyn Kind>,
    pub(super) table: Arc<Table>,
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
}

impl Position {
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

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "type")]
    kind: EventKind,
    #[serde(borrow)]
    object: &'a RawValue,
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
        };
        loop {
            // The number is read first, so that a list or a refresh only satisfies requests made before it began.
            let number = *wanted.borrow_and_update();
            let is_refreshed = *self.progress.done.borrow() >= number;
            let result = match position.revision.clone() {
                None => self.list(&mut position, number).await,
                Some(after) if !is_refreshed => self.refresh(&mut position, &after, number).await,
                Some(after) => tokio::select! {
                    biased;
                    Ok(()) = wanted.changed() => Ok(()),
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
        let reader = self.source.list().await?;
        let mut listing = self.table.begin_list();
        if let Some(texts) = &mut position.texts {
            *texts = Texts::default();
        }
        let revision = reader.list(|json| {
            let object = self.kind.decode(json)?;
            if let Some(texts) = &mut position.texts {
                texts.put(key_of(object.meta()), json);
            }
            listing.add(object);
            Ok(())
        });
        let revision = revision.await?;
        listing.finish();
        self.advance(position, revision);
        self.refreshed(position, number);
        Ok(())
    }

    async fn watch(&self, position: &mut Position, after: &str) -> Result<(), Error> {
        let mut reader = self.source.watch(after, position.texts.is_some()).await?;
        let began = Instant::now();
        while let Some(line) = timeout(SILENCE, reader.line()).await.unwrap_or(Ok(None))? {
            self.apply(position, &line)?;
        }
        if began.elapsed() < SHORT_WATCH && position.revision.as_deref() == Some(after) {
            sleep(position.backoff.delay()).await;
        }
        Ok(())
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
            && since.elapsed() < CATCH_UP_SILENCE
            && target.parse::<u64>().is_ok()
        {
            let started = timeout(CATCH_UP_SILENCE, self.source.watch_with_bookmark(after)).await;
            if let Some(mut reader) = started.unwrap_or(Ok(None))? {
                while !position.has_reached(&target) {
                    let Some(line) = timeout(CATCH_UP_SILENCE, reader.line())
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
        let Event { kind, object } = serde_json::from_slice(line)?;
        let revision = match kind {
            EventKind::Error => return Err(serde_json::from_str::<kube::core::Status>(object.get())?.into()),
            EventKind::Bookmark => serde_json::from_str::<Bookmark>(object.get())?.metadata.version,
            EventKind::Added | EventKind::Modified => self.put(position, object.get())?,
            EventKind::Delta => {
                let delta = serde_json::from_str(object.get())?;
                let Some(json) = position.texts.as_ref().and_then(|texts| texts.expand(&delta)) else {
                    // Servers of different releases may encode an object differently. That would happen again.
                    position.texts = None;
                    return Err(Error::Malformed);
                };
                self.put(position, &json)?
            }
            EventKind::Deleted => {
                let object = self.kind.decode(object.get())?;
                let key = key_of(object.meta());
                if let Some(texts) = &mut position.texts {
                    texts.remove(&key);
                }
                self.table.remove(&key);
                object.meta().resource_version.clone()
            }
        };
        let revision = revision.filter(|revision| !revision.is_empty());
        self.advance(position, revision.ok_or(Error::NoResourceVersion)?);
        Ok(())
    }

    /// Stores an object, and returns its revision.
    fn put(&self, position: &mut Position, json: &str) -> Result<Option<String>, Error> {
        let object = self.kind.decode(json)?;
        if let Some(texts) = &mut position.texts {
            texts.put(key_of(object.meta()), json);
        }
        let revision = object.meta().resource_version.clone();
        self.table.put(object);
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
