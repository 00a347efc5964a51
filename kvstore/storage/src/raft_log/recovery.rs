//! Reads the files of the log after a start.

use super::failed;
use super::frame::{self, Frame};
use super::index::Index;
use crate::error::StorageError;
use crate::inventory::LOG_NEWEST;
use crate::log_files::LogFiles;
use bytes::Bytes;
use prost::Message as _;
use proto::raftpb::LogFrame;

struct Scanned {
    number: u64,
    bytes: Bytes,
    frames: Vec<(usize, Frame)>,
    end: usize,
}

/// Prepares the files for further writes, after [`scan`] has returned `index` and `empty`.
pub fn prepare(files: &dyn LogFiles, index: &Index, empty: Option<u64>) -> Result<(), StorageError> {
    if let Some(number) = empty {
        files.remove(number).map_err(failed("remove a Raft log file"))?;
    }
    if !index.files().is_empty() {
        // If the previous process was killed, its last writes may only be in the page cache.
        files
            .sync(index.end().file)
            .map_err(failed("sync the Raft log"))?;
    }
    Ok(())
}

/// Builds the index from the files. The newest file may end with a write that a crash has interrupted.
/// `expected` is the number of a file that is known to have had durable content. Changes nothing, and also
/// returns the number of a last file without content.
///
/// # Errors
/// When the disk fails, or data that was once durable is missing.
pub fn scan(files: &dyn LogFiles, expected: Option<u64>) -> Result<(Index, Option<u64>), StorageError> {
    let mut empty = None;
    let mut index = Index::new(files.file_size());
    let mut before: Option<Scanned> = None;
    let mut checksum = 0;
    let list = files.list().map_err(failed("list the Raft log files"))?;
    if let Some(expected) = expected
        && list.last().is_none_or(|(newest, _)| *newest < expected)
    {
        return Err(lost(
            files,
            expected,
            &format!("is missing, although {LOG_NEWEST} names it"),
        ));
    }
    for (position, (number, size)) in list.iter().copied().enumerate() {
        let scanned = read(files, number, size)?;
        let Some((_, first)) = scanned.frames.first() else {
            if expected == Some(number) && !frame::is_damaged(&scanned.bytes, number, 0) {
                return Err(lost(files, number, "is empty"));
            }
            // The last file may be empty if the member crashed right after creating it.
            if position + 1 == list.len() && !frame::is_damaged(&scanned.bytes, number, 0) {
                empty = Some(number);
                break;
            }
            return Err(damaged(files, &scanned));
        };
        if let Some(before) = &before {
            if before.number + 1 != number {
                return Err(StorageError::MissingLogFile(before.number + 1));
            }
            // A file is complete before the next one begins, so a broken checksum chain means damage.
            if first.previous != checksum {
                return Err(damaged(files, before));
            }
        }
        index.enter(number, size);
        for (_, frame) in &scanned.frames {
            let message = LogFrame::decode(frame.message.clone())
                .map_err(|error| StorageError::Damaged(format!("{}: {error}", files.name(number))))?;
            index.committed = message.committed.or(index.committed);
            index.apply_frame(&message, frame.length);
            checksum = frame.checksum;
        }
        before = Some(scanned);
    }
    if let Some(newest) = before
        && frame::is_damaged(&newest.bytes, newest.number, newest.end)
    {
        return Err(damaged(files, &newest));
    }
    index.complete(checksum);
    Ok((index, empty))
}

fn read(files: &dyn LogFiles, number: u64, size: u64) -> Result<Scanned, StorageError> {
    let length = usize::try_from(size).unwrap_or(usize::MAX);
    let bytes = files
        .read(number, 0, length)
        .map_err(failed("read the Raft log"))?;
    let bytes = Bytes::from(bytes);
    let (frames, end) = frame::scan(&bytes, number);
    Ok(Scanned {
        number,
        bytes,
        frames,
        end,
    })
}

pub fn lost(files: &dyn LogFiles, number: u64, how: &str) -> StorageError {
    StorageError::LostLog {
        missing: format!("{} {how}", files.name(number)),
    }
}

fn damaged(files: &dyn LogFiles, file: &Scanned) -> StorageError {
    StorageError::Damaged(format!(
        "{} is damaged at byte {}, before records that were written later",
        files.name(file.number),
        file.end
    ))
}
