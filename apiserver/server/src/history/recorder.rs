//! Follows all writes in the store with one watch, and adds what they replaced to the history.
//!
//! The watch includes Leases, which aren't recorded. Their renewals keep its revision ahead of the compaction
//! even if the store sends no progress notifications.

use super::erasure::Erasure;
use super::journal::{CLOCK_GRACE_PERIOD, Journal, erase};
use super::{History, HistoryError, OMITTED, blocking};
use crate::ledger::account_of;
use crate::store::layout::prefix_end;
use crate::store::layout::{AUTHOR, ERASURE, EVENTS, LEASES, REGISTRY, split_key};
use crate::store::{Codec, Replacement, StoreClient, StoreError, StoreWatch};
use apiserver_core::history::{Author, Batch, Moment, is_only_status, without_secret_copies};
use k8s_openapi::api::coordination::v1::Lease;
use sha2::{Digest as _, Sha256};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::Backoff;
use tokio::sync::watch;
use tokio::time::Instant;

/// Changes with the format of the files, so that a release drops the files that it can't read.
const FORMAT: u32 = 1;
/// The pending records are written at this interval, or when they have this size.
const FLUSH_INTERVAL: Duration = Duration::from_secs(10);
const FLUSH_BYTES: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("the clock was set back by more than the history's retention")]
    Clock,
    #[error("a clock that was ahead has been corrected")]
    Correction,
    #[error("the store's revision went back")]
    Rewind,
    #[error("failed to erase an object's past: {0}")]
    Erasure(HistoryError),
    #[error("failed to read a request to erase an object's past: {0}")]
    UnreadableErasure(serde_json::Error),
}

/// Whether the history has the plain values of the objects below a resource's key prefix. Its files aren't
/// encrypted, so it keeps what the store encrypts in that form, and describes no fields of it.
pub(crate) fn is_described(store: &StoreClient, directory: &str) -> bool {
    directory != LEASES && !store.codec().is_confidential(directory)
}

/// Records the history until dropped. If it is turned off, this removes its files.
pub(crate) async fn record(history: &Arc<History>, store: &StoreClient) {
    if history.settings.retention.is_off() {
        drop_all(history).await;
        return std::future::pending().await;
    }
    store.note_authors();
    let random = history.env.random.clone();
    let mut backoff = Backoff::new(Duration::from_millis(100), FLUSH_INTERVAL, random);
    let mut rewinds = store.rewinds();
    loop {
        let began = Instant::now();
        let Err(error) = follow(history, store, &mut rewinds).await;
        let is_lost = match &error {
            Interruption::Store(error) => matches!(error, StoreError::Compacted),
            // The files are gone, or the disk is full.
            Interruption::History(HistoryError::Disk(error)) => {
                use io::ErrorKind::{NotFound, QuotaExceeded, StorageFull};
                matches!(error.kind(), NotFound | QuotaExceeded | StorageFull)
            }
            Interruption::History(_) | Interruption::Correction => false,
            Interruption::Clock
            | Interruption::Rewind
            | Interruption::Erasure(_)
            | Interruption::UnreadableErasure(_) => true,
        };
        if is_lost {
            tracing::warn!(%error, "failed to continue the history; it begins again");
            drop_all(history).await;
        } else if matches!(error, Interruption::History(_)) {
            tracing::warn!(%error, "failed to write the history");
        } else {
            tracing::debug!(%error, "failed to watch the store for the history; resuming");
            // After a failure of this, the next attempt reads the same writes from the store again.
            let _unwritten = flush(history).await;
        }
        history.figures.lock().failures += u64::from(is_lost || matches!(error, Interruption::History(_)));
        if began.elapsed() > FLUSH_INTERVAL {
            backoff.reset();
        }
        tokio::time::sleep(backoff.delay()).await;
    }
}

async fn drop_all(history: &Arc<History>) {
    let history = Arc::clone(history);
    let erased = blocking(move || {
        let mut journal = history.journal.lock();
        *journal = None;
        let mut figures = history.figures.lock();
        (figures.bytes, figures.reach_ms) = (0, 0);
        drop(figures);
        Ok(erase(&history.settings.directory)?)
    });
    if let Err(error) = erased.await {
        tracing::warn!(%error, "failed to remove the history");
    }
}

async fn flush(history: &Arc<History>) -> Result<(), HistoryError> {
    let history = Arc::clone(history);
    blocking(move || history.flush()).await
}

/// Opens the files, and returns the moment at which they end.
async fn open(history: &Arc<History>, store: &StoreClient, present: Moment) -> Result<Moment, HistoryError> {
    let origin = format!("{FORMAT} {:?} {}", store.cluster(), store.codec().confidential());
    let origin = hex::encode(&Sha256::digest(origin)[..8]);
    let history = Arc::clone(history);
    blocking(move || {
        let mut slot = history.journal.lock();
        *slot = None;
        *history.pending.lock() = Batch::default();
        let journal = Journal::open(&history.settings.directory, &origin, present)?;
        Ok(slot.insert(journal).end())
    })
    .await
}

async fn follow(
    history: &Arc<History>,
    store: &StoreClient,
    rewinds: &mut watch::Receiver<u64>,
) -> Result<!, Interruption> {
    let present = Moment {
        revision: store.current_revision().await?,
        time: history.now(),
    };
    let cluster = store.cluster();
    let mut reached = open(history, store, present).await?;
    let start = REGISTRY.as_bytes();
    let end = prefix_end(REGISTRY);
    let mut watch = StoreWatch::open_with_previous(store, start, &end, reached.revision + 1).await?;
    if store.cluster() != cluster {
        return Err(StoreError::Compacted.into());
    }
    history.reached.send_replace(reached.revision);
    let mut flush_at = Instant::now() + FLUSH_INTERVAL;
    let mut ahead_since = None;
    loop {
        if rewinds.borrow_and_update().has_changed() {
            return Err(Interruption::Rewind);
        }
        if let Ok(writes) = tokio::time::timeout_at(flush_at, watch.next_replacements(store)).await {
            // An erasure is alone in its revision.
            for writes in writes?.chunk_by(|_, next| next.key != ERASURE.as_bytes()) {
                let request = writes.first().map_or(Ok(None), Erasure::requested_by);
                if let Some(erasure) = request.map_err(Interruption::UnreadableErasure)? {
                    let history = Arc::clone(history);
                    let erased = blocking(move || history.erase_values(&erasure)).await;
                    erased.map_err(Interruption::Erasure)?;
                }
                reached = add(history, store, writes, reached, present);
            }
            history.reached.send_replace(reached.revision);
        }
        if !history.settings.retention.is_ahead(reached, history.now()) {
            ahead_since = None;
        } else if let Some(since) = ahead_since {
            if Instant::now() >= since + CLOCK_GRACE_PERIOD {
                return Err(Interruption::Clock);
            }
        } else {
            let history = Arc::clone(history);
            if blocking(move || history.undo_leap()).await? {
                return Err(Interruption::Correction);
            }
            // The clock may be the one that is wrong.
            ahead_since = Some(Instant::now());
        }
        if Instant::now() >= flush_at || history.pending.lock().bytes() >= FLUSH_BYTES {
            flush(history).await?;
            flush_at = Instant::now() + FLUSH_INTERVAL;
        }
    }
}

/// Adds whole revisions to the pending batch, and returns the moment of the last one. The writes up to
/// `opened` happened while the recorder was away. The store has no clock, so their times come from the
/// renewals of Leases among them.
fn add(
    history: &History,
    store: &StoreClient,
    writes: &[Replacement],
    mut at: Moment,
    opened: Moment,
) -> Moment {
    let now = history.now();
    let mut batch = history.pending.lock();
    for (index, write) in writes.iter().enumerate() {
        let key = std::str::from_utf8(&write.key).ok().and_then(split_key);
        let time = match key {
            _ if write.revision > opened.revision => Some(now),
            Some((LEASES, name)) if name.starts_with("kube-system/") => renewal(&write.value),
            _ => None,
        };
        at = Moment {
            revision: write.revision,
            time: time.map_or(at.time, |time| time.min(now).max(at.time)),
        };
        if let Some((directory, key)) = key.filter(|(directory, _)| *directory != LEASES) {
            let is_plain = is_described(store, directory);
            let replaced = write.previous.as_ref().map(|(revision, value)| {
                let kept = if is_plain || Codec::is_encrypted(value) {
                    history.shares.lock().charge(account_of(directory, key), value)
                } else {
                    OMITTED
                };
                (*revision, without_secret_copies(kept))
            });
            let replaced = replaced.as_ref().map(|(revision, value)| (*revision, &**value));
            let record = batch.record(directory, key, at, replaced);
            record.author = author_of(write, writes.get(index + 1));
            record.only_status = record.author.is_none()
                && directory != EVENTS
                && (write.previous.as_ref()).is_some_and(|(_, before)| is_only_status(before, &write.value));
        }
        if writes
            .get(index + 1)
            .is_none_or(|next| next.revision > at.revision)
        {
            batch.reach(at);
        }
    }
    at
}

/// The note with the author follows its write, in the same revision.
fn author_of(write: &Replacement, next: Option<&Replacement>) -> Option<Author> {
    let note = next.filter(|next| next.revision == write.revision && next.key == AUTHOR.as_bytes())?;
    serde_json::from_slice(&note.value).ok()
}

fn renewal(lease: &[u8]) -> Option<i64> {
    let lease: Lease = serde_json::from_slice(lease).ok()?;
    Some(lease.spec?.renew_time?.0.as_millisecond())
}
