//! Keeps the history of objects on this server's disk, for longer than the store does.
//!
//! Each server records for itself what the writes in the store replaced (`recorder`), appends
//! that to its files (`journal`), and searches them for requests (`reader`). The rules and the
//! format are in [`apiserver_core::history`]. `verbs::past` serves the past of one resource, and
//! `listing` the changes of all. `erasure` removes the values of one object.
//!
//! The history also begins again when the resources of the `EncryptionConfiguration` change. A new server has
//! none from before it joined. Writes during a restart get the time of the last renewal of a leader's Lease.
//!
//! A write has no user if it went through an API server without a history, or if the
//! store was full. Nor do writes of a status, and those of the control plane and the nodes to pods. Then the
//! field manager comes from the object's `managedFields`.

mod erasure;
mod journal;
mod listing;
mod reader;
mod recorder;
mod rights;
mod search;
mod shares;
#[cfg(test)]
mod tests;

pub(crate) use erasure::ERASED;
pub(crate) use listing::{is_asked, serve};
pub(crate) use reader::{Located, Reader};
pub(crate) use recorder::{is_described, record};
pub(crate) use rights::first_readable;
pub(crate) use shares::OMITTED;

use crate::turns::{Lane, Turns};
use crate::user::UserInfo;
use apiserver_core::history::{Batch, Damaged, Retention};
use erasure::Erasure;
use journal::Journal;
use parking_lot::Mutex;
use shares::Shares;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use support::Env;
use support::metrics::{Exposition, Labels};
use tokio::sync::watch;

/// How many searches of one party may run or wait. An undo asks for many resources at once.
const SEARCHES: usize = 128;

/// Where an API server keeps its history, and how much of it.
#[derive(Debug, Clone)]
pub struct HistorySettings {
    pub directory: PathBuf,
    pub retention: Retention,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum HistoryError {
    #[error("the history isn't being recorded")]
    Closed,
    #[error("too many searches of the history are running for this user")]
    Busy,
    #[error(
        "this part of the history wasn't kept, because its namespace or resource was written too much; select another one"
    )]
    Omitted,
    #[error(transparent)]
    Damaged(#[from] Damaged),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

pub(crate) struct History {
    settings: HistorySettings,
    env: Env,
    /// Only blocking threads take this lock, and before any other.
    journal: Mutex<Option<Journal>>,
    pending: Mutex<Batch>,
    shares: Mutex<Shares>,
    figures: Mutex<Figures>,
    searches: Turns,
    erasing: tokio::sync::Mutex<()>,
    /// The last revision that has been added to the pending records.
    reached: watch::Sender<i64>,
}

/// The history, as one user's request reads it.
#[derive(Clone, Copy)]
pub(crate) struct Searcher<'a> {
    history: &'a Arc<History>,
    lane: Lane,
    user: &'a UserInfo,
}

#[derive(Default, Clone, Copy)]
struct Figures {
    bytes: u64,
    reach_ms: i64,
    recorded_bytes: u64,
    written_bytes: u64,
    failures: u64,
}

impl History {
    pub(crate) fn new(settings: HistorySettings, env: Env) -> Self {
        Self {
            settings,
            env,
            journal: Mutex::default(),
            pending: Mutex::default(),
            shares: Mutex::default(),
            figures: Mutex::default(),
            searches: Turns::new(SEARCHES),
            erasing: tokio::sync::Mutex::default(),
            reached: watch::Sender::new(0),
        }
    }

    pub(crate) fn searcher<'a>(self: &'a Arc<Self>, lane: Lane, user: &'a UserInfo) -> Searcher<'a> {
        Searcher {
            history: self,
            lane,
            user,
        }
    }

    /// Writes the pending records when the server stops. The store may have compacted them by the next start,
    /// as it does in a rotation of keys, and the gap would end the whole history.
    pub(crate) async fn finish(self: Arc<Self>) {
        match blocking(move || self.flush()).await {
            Ok(()) | Err(HistoryError::Closed) => {}
            Err(error) => tracing::warn!(%error, "failed to write the history"),
        }
    }

    /// Writes the pending records, and drops the history that is too old or too large. This blocks.
    /// After a failure, the journal is closed until the recorder opens it again.
    fn flush(&self) -> Result<(), HistoryError> {
        let mut slot = self.journal.lock();
        let mut journal = slot.take().ok_or(HistoryError::Closed)?;
        let batch = std::mem::take(&mut *self.pending.lock());
        let recorded = batch.bytes() as u64;
        let disk = rustix::fs::statvfs(&self.settings.directory).map_err(io::Error::from)?;
        let retention = self.settings.retention.on_disk(
            disk.f_bavail
                .saturating_mul(disk.f_frsize)
                .saturating_add(journal.bytes()),
            disk.f_blocks.saturating_mul(disk.f_frsize),
        );
        let written = journal.append(batch, retention, self.now())?;
        self.shares
            .lock()
            .settle(recorded, written, retention, self.now());
        let mut figures = self.figures.lock();
        figures.bytes = journal.bytes();
        figures.reach_ms = journal.end().time - journal.oldest().time;
        figures.recorded_bytes += recorded;
        figures.written_bytes += written;
        *slot = Some(journal);
        Ok(())
    }

    /// Writes the pending records, and then applies [`Journal::erase_values`]. This blocks.
    fn erase_values(&self, erasure: &Erasure) -> Result<(), HistoryError> {
        self.flush()?;
        self.journal
            .lock()
            .as_mut()
            .ok_or(HistoryError::Closed)?
            .erase_values(erasure)
    }

    /// Applies [`Journal::undo_leap`]. If that succeeds, the pending records go too. This blocks.
    fn undo_leap(&self) -> Result<bool, HistoryError> {
        let mut slot = self.journal.lock();
        let journal = slot.as_mut().ok_or(HistoryError::Closed)?;
        let fits = journal.undo_leap(self.settings.retention, self.now())?;
        if fits {
            *self.pending.lock() = Batch::default();
        }
        Ok(fits)
    }

    fn now(&self) -> i64 {
        self.env.clock.now().as_millisecond()
    }

    pub(crate) fn write_metrics(&self, all: &mut Exposition) {
        let figures = *self.figures.lock();
        let none = Labels::default();
        all.gauge("trireme_history_size_bytes", &none, figures.bytes);
        all.gauge("trireme_history_reach_seconds", &none, figures.reach_ms / 1000);
        all.counter(
            "trireme_history_recorded_bytes_total",
            &none,
            figures.recorded_bytes,
        );
        all.counter(
            "trireme_history_written_bytes_total",
            &none,
            figures.written_bytes,
        );
        all.counter("trireme_history_failures_total", &none, figures.failures);
    }
}

impl Searcher<'_> {
    /// Returns a reader of all that has been recorded so far.
    pub(crate) async fn reader(self) -> Result<Arc<Reader>, HistoryError> {
        let history = Arc::clone(self.history);
        self.search(move || {
            history.flush()?;
            let reader = history.journal.lock().as_ref().map(Journal::reader);
            reader.map(Arc::new).ok_or(HistoryError::Closed)
        })
        .await
    }

    /// Runs the disk work of a request on a thread. It keeps its turn even if the request is abandoned.
    pub(crate) async fn search<T: Send + 'static>(
        self,
        work: impl FnOnce() -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, HistoryError> {
        let turn = self.history.searches.take(self.lane, self.user).await;
        let turn = turn.ok_or(HistoryError::Busy)?;
        blocking(move || {
            let _turn = turn;
            work()
        })
        .await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, HistoryError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}
