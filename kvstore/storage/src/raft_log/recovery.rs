//! Reads the files of the log after a start.

use super::failed;
use super::frame::{self, Frame};
use super::index::Index;
use crate::error::StorageError;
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

/// Builds the index from the files. The newest file may end with a write that a crash has interrupted. `expected` is
/// the number of a file that is known to have had durable content.
///
/// # Errors
/// When the disk fails, or data that was once durable is missing.
pub fn recover(files: &dyn LogFiles, expected: Option<u64>) -> Result<Index, StorageError> {
    let mut index = Index::new(files.file_size());
    let mut before: Option<Scanned> = None;
    let mut checksum = 0;
    let list = files.list().map_err(failed("list the Raft log files"))?;
    if let Some(expected) = expected
        && list.last().is_none_or(|(newest, _)| *newest < expected)
    {
        return Err(lost(expected, "is missing"));
    }
    for (position, (number, size)) in list.iter().copied().enumerate() {
        let scanned = read(files, number, size)?;
        let Some((_, first)) = scanned.frames.first() else {
            if expected == Some(number) && !frame::is_damaged(&scanned.bytes, number, 0) {
                return Err(lost(number, "is empty"));
            }
            // The last file may be empty if the member crashed right after creating it.
            if position + 1 == list.len() && !frame::is_damaged(&scanned.bytes, number, 0) {
                files.remove(number).map_err(failed("remove a Raft log file"))?;
                break;
            }
            return Err(damaged(&scanned));
        };
        if let Some(before) = &before {
            if before.number + 1 != number {
                return Err(StorageError::MissingLogFile(before.number + 1));
            }
            // A file is complete before the next one begins, so a broken checksum chain means damage.
            if first.previous != checksum {
                return Err(damaged(before));
            }
        }
        index.enter(number, size);
        for (_, frame) in &scanned.frames {
            let message = LogFrame::decode(frame.message.clone()).map_err(|error| StorageError::Open {
                path: name(number),
                reason: error.to_string(),
            })?;
            index.committed = message.committed.or(index.committed);
            index.apply_frame(&message, frame.length);
            checksum = frame.checksum;
        }
        before = Some(scanned);
    }
    if let Some(newest) = before {
        if frame::is_damaged(&newest.bytes, newest.number, newest.end) {
            return Err(damaged(&newest));
        }
        // If the previous process was killed, its last writes may only be in the page cache.
        files.sync(newest.number).map_err(failed("sync the Raft log"))?;
    }
    index.complete(checksum);
    Ok(index)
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

fn name(number: u64) -> String {
    format!("file {number:016x} of the log")
}

fn lost(number: u64, how: &str) -> StorageError {
    StorageError::LostLog {
        missing: format!("{} {how}", name(number)),
    }
}

fn damaged(file: &Scanned) -> StorageError {
    StorageError::Open {
        path: name(file.number),
        reason: format!(
            "is damaged at byte {}, before records that were written later",
            file.end
        ),
    }
}
