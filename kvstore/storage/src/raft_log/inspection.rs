//! Checks that the log is whole and fits the state, without changing either.

use super::index::{FileOffset, Index};
use super::recovery::{lost, prepare, scan};
use super::{LogBug, RaftLog, failed, migrations};
use crate::engine::Engine;
use crate::error::StorageError;
use crate::log_files::LogFiles;
use std::sync::Arc;

/// What was read from the files of a log. It holds for as long as the data directory stays locked.
pub struct Inspected {
    index: Index,
    recorded: Option<u64>,
}

impl RaftLog {
    /// Closes a log that [`inspect`] has returned.
    pub fn into_inspected(self) -> Inspected {
        Inspected {
            index: std::mem::take(&mut *self.lock_index()),
            recorded: self.disk().recorded,
        }
    }
}

impl Inspected {
    /// Like [`RaftLog::open`], without reading the files again.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn open(mut self, engine: &Arc<dyn Engine>) -> Result<RaftLog, StorageError> {
        let files = engine.log_files();
        let all = files.list().map_err(failed("list the Raft log files"))?;
        let newest = all.last().map(|(number, _)| *number);
        let empty = newest.filter(|number| *number > self.index.end().file);
        prepare(&*files, &mut self.index, empty)?;
        let log = RaftLog::new(engine, self.index, self.recorded, LogBug::None);
        log.align_with_state()?;
        Ok(log)
    }
}

/// Returns the log for reading; `None` if it still has format 1.
///
/// # Errors
/// [`StorageError::Gap`] if the state is too old for the log; other errors if the log is at fault.
pub fn inspect(engine: &Arc<dyn Engine>) -> Result<Option<RaftLog>, StorageError> {
    let files = engine.log_files();
    if migrations::is_v1(&**engine)? {
        // The conversion removes existing files, so they must hold nothing but an earlier attempt at it.
        let state = migrations::verify(&*engine.view())?;
        let log = scan(&*files, None)?.0.tail();
        return if log > state {
            Err(StorageError::Gap { state, log })
        } else {
            Ok(None)
        };
    }
    let recorded = files
        .recorded_newest()
        .map_err(failed("read the number of the newest Raft log file"))?;
    let (index, _) = scan(&*files, recorded)?;
    check_ends(&*files, &index)?;
    let log = RaftLog::new(engine, index, recorded, LogBug::None);
    log.continued_state()?;
    Ok(Some(log))
}

/// Finds losses at both ends of the log, which the chain of checksums doesn't show.
fn check_ends(files: &dyn LogFiles, index: &Index) -> Result<(), StorageError> {
    if let Some(short) = index.files().iter().find(|file| file.size < files.file_size()) {
        return Err(lost(files, short.number, "is cut short"));
    }
    if let Some((file, offset)) = files
        .noted_end()
        .map_err(failed("read the end of the Raft log"))?
        && index.end() < (FileOffset { file, offset })
    {
        return Err(lost(
            files,
            file,
            &format!("lacks records that were durable, up to byte {offset}"),
        ));
    }
    // A file is removed only after a later one has recorded that its entries are purged.
    let begins_at_purge = index
        .purged
        .is_some_and(|purged| index.first().is_none_or(|first| first <= purged.index + 1));
    let begins_anew = index.awaited.is_some() && index.purged.is_none() && index.first() <= Some(0);
    match index.files().front() {
        Some(oldest) if oldest.number > 1 && !begins_at_purge && !begins_anew => {
            Err(lost(files, oldest.number - 1, "is missing"))
        }
        _ => Ok(()),
    }
}
