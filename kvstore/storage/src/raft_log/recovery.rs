//! Reads the files of the log after a start.

use super::failed;
use super::frame::{self, Frame};
use super::index::{Chunk, Index};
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

impl Scanned {
    /// The frames that no later frame shows to have been durable. They are kept in memory until they are
    /// written again, because the page cache may drop them at any time.
    fn doubtful_tail(&self) -> Chunk {
        let durable = self
            .frames
            .last()
            .map_or(0, |(at, last)| (last.durable as usize).min(*at));
        // The padding of the last frame may be missing from a file that is cut short.
        let end = self.end.min(self.bytes.len());
        Chunk {
            file: self.number,
            creates: None,
            offset: durable as u64,
            bytes: self.bytes[durable..end].into(),
        }
    }
}

/// Prepares the files for further writes, after [`scan`] has returned `index` and `empty`.
pub fn prepare(files: &dyn LogFiles, index: &mut Index, empty: Option<u64>) -> Result<(), StorageError> {
    if let Some(number) = empty {
        files.remove(number).map_err(failed("remove a Raft log file"))?;
    }
    // The last writes of the previous process may only be in the page cache. A sync alone isn't enough: if one
    // has failed, Linux keeps those pages readable but marks them as clean, and never writes them.
    for tail in index.take_waiting() {
        files
            .write(tail.file, tail.offset, &tail.bytes)
            .map_err(failed("write the Raft log"))?;
        files.sync(tail.file).map_err(failed("sync the Raft log"))?;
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
    if let Some(newest) = &before
        && frame::is_damaged(&newest.bytes, newest.number, newest.end)
    {
        return Err(damaged(files, newest));
    }
    index.complete(checksum, before.map(|newest| newest.doubtful_tail()));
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
