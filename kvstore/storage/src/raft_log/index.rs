//! The in-memory index of the log's entries, and the changes that haven't been written yet.

use super::compression;
use super::frame::{self, Position};
use bytes::BytesMut;
use prost::Message as _;
use proto::raftpb::{LogFrame, LogId, Truncation, Vote};
use std::collections::VecDeque;

/// A file and an offset in it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileOffset {
    pub file: u64,
    pub offset: u64,
}

/// The entries of a frame that are still in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    pub first: u64,
    pub last: u64,
    pub file: u64,
    pub offset: u64,
    pub length: usize,
}

impl Part {
    pub fn end(&self) -> FileOffset {
        FileOffset {
            file: self.file,
            offset: self.offset + self.length as u64,
        }
    }
}

/// A file of the log.
#[derive(Debug, Clone, Copy)]
pub struct LogFile {
    pub number: u64,
    pub size: u64,
    /// The highest index of any entry that was written to this file.
    pub highest: u64,
}

/// Encoded frames for one file.
pub struct Chunk {
    pub file: u64,
    /// The size of the file to create before these frames are written; `None` if the file exists.
    pub creates: Option<u64>,
    pub offset: u64,
    pub bytes: BytesMut,
}

#[derive(Default)]
pub struct Index {
    pub last: Option<LogId>,
    pub purged: Option<LogId>,
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    /// See [`super::RaftLog::awaited`].
    pub awaited: Option<LogId>,
    /// Why the log accepts no more changes.
    pub failure: Option<String>,
    /// The locations of all entries, sorted by index.
    parts: VecDeque<Part>,
    files: VecDeque<LogFile>,
    /// The index of the last entry on disk, whether it was purged or not.
    tail: u64,
    /// The id of the last purged entry, as recorded in the log files.
    recorded_purge: Option<LogId>,
    end: u64,
    checksum: u32,
    durable: u64,
    written: FileOffset,
    waiting: Vec<Chunk>,
    file_size: u64,
}

impl Index {
    pub fn new(file_size: u64) -> Self {
        Self {
            file_size,
            ..Self::default()
        }
    }

    /// Applies `message` to the index and queues it for writing.
    pub fn record(&mut self, mut message: LogFrame) {
        message.committed = self.committed;
        let newest = self.files.back().copied();
        let length = frame::framed(message.encoded_len());
        let fits = newest.is_some_and(|file| self.end + length as u64 <= file.size);
        if !fits {
            // A new file repeats the vote and the purge position, because the earlier files will be removed.
            message.vote = self.vote;
            message.awaited = message.awaited.or(self.awaited);
            message.purged = message.purged.or(self.recorded_purge);
            let length = frame::framed(message.encoded_len()) as u64;
            let file = LogFile {
                number: newest.map_or(1, |file| file.number + 1),
                size: self.file_size.max(length),
                highest: 0,
            };
            self.files.push_back(file);
            (self.end, self.durable) = (0, 0);
            self.waiting.push(Chunk {
                file: file.number,
                creates: Some(file.size),
                offset: 0,
                bytes: BytesMut::new(),
            });
        }
        let file = self.files.back().map_or(0, |file| file.number);
        if self.waiting.is_empty() {
            self.waiting.push(Chunk {
                file,
                creates: None,
                offset: self.end,
                bytes: BytesMut::new(),
            });
        }
        let at = Position {
            file,
            previous: self.checksum,
            durable: u32::try_from(self.durable).unwrap_or(u32::MAX),
        };
        let Some(chunk) = self.waiting.last_mut() else {
            return;
        };
        let before = chunk.bytes.len();
        self.checksum = frame::encode(&mut chunk.bytes, &message, at);
        let length = chunk.bytes.len() - before;
        self.apply_frame(&message, length);
    }

    /// Updates the index with a frame of `length` bytes at the end of the newest file.
    pub fn apply_frame(&mut self, message: &LogFrame, length: usize) {
        self.awaited = message.awaited.or(self.awaited);
        if message.restarts {
            self.forget_all();
        }
        if let Some(truncation) = &message.truncation {
            self.forget_after(truncation.last);
        }
        if let Some(purged) = message.purged {
            self.recorded_purge = Some(purged);
            self.purge(purged);
            self.tail = self.tail.max(purged.index);
        }
        if let Some((first, last)) = compression::span(message)
            && let Some(file) = self.files.back_mut()
        {
            file.highest = file.highest.max(last.index);
            self.parts.push_back(Part {
                first: first.index,
                last: last.index,
                file: file.number,
                offset: self.end,
                length,
            });
            self.last = Some(last);
            self.tail = last.index;
        }
        if message.vote.is_some() {
            self.vote = message.vote;
        }
        self.end += length as u64;
    }

    /// Adds the next existing file during recovery.
    pub fn enter(&mut self, number: u64, size: u64) {
        self.files.push_back(LogFile {
            number,
            size,
            highest: 0,
        });
        self.end = 0;
    }

    /// Ends the recovery and marks all frames as written and durable. That is true once `tail` has been written
    /// again, which must precede any change.
    pub fn complete(&mut self, checksum: u32, tail: Option<Chunk>) {
        self.waiting.extend(tail);
        self.checksum = checksum;
        self.durable = self.end;
        self.written = self.end();
    }

    pub fn truncate(&mut self, last: Option<LogId>) {
        self.record(LogFrame {
            truncation: Some(Truncation { last }),
            ..LogFrame::default()
        });
    }

    /// Queues a frame after which the log is that of a new member, but for the vote and `awaited`.
    pub fn restart(&mut self, awaited: LogId) {
        // This comes first, so that the frame repeats nothing of the former log.
        self.forget_all();
        self.record(LogFrame {
            restarts: true,
            awaited: Some(awaited),
            truncation: Some(Truncation { last: None }),
            ..LogFrame::default()
        });
    }

    fn forget_all(&mut self) {
        self.forget_after(None);
        self.purged = None;
        self.recorded_purge = None;
        self.committed = None;
        for file in &mut self.files {
            file.highest = 0;
        }
    }

    fn forget_after(&mut self, last: Option<LogId>) {
        let kept = last.map_or(0, |id| id.index);
        while let Some(part) = self.parts.back_mut()
            && (part.last > kept || last.is_none())
        {
            if part.first > kept || last.is_none() {
                self.parts.pop_back();
            } else {
                part.last = kept;
            }
        }
        self.last = last.filter(|_| !self.parts.is_empty());
        self.tail = self.tail.min(kept);
    }

    /// Removes the entries up to `id` from the index. The files don't change.
    pub fn purge(&mut self, id: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= id.index) {
            return;
        }
        self.purged = Some(id);
        while let Some(part) = self.parts.front_mut()
            && part.first <= id.index
        {
            if part.last <= id.index {
                self.parts.pop_front();
            } else {
                part.first = id.index + 1;
            }
        }
        if self.parts.is_empty() {
            self.last = None;
        }
    }

    /// Queues a frame that records that all entries up to `id` are purged.
    pub fn record_purge(&mut self, id: LogId) {
        if self
            .recorded_purge
            .is_none_or(|recorded| recorded.index < id.index)
        {
            self.record(LogFrame {
                purged: Some(id),
                ..LogFrame::default()
            });
        }
    }

    /// The index of the last entry on disk, or of the last that was removed.
    pub fn tail(&self) -> u64 {
        self.tail
    }

    /// The locations of the entries from `start` (inclusive) to `end` (exclusive), up to about `max_bytes`.
    pub fn parts(&self, start: u64, end: u64, max_bytes: usize) -> Vec<Part> {
        let from = self.parts.partition_point(|part| part.last < start);
        let mut bytes = 0;
        self.parts
            .range(from..)
            .take_while(|part| {
                let wanted = part.first < end && bytes <= max_bytes;
                bytes += part.length;
                wanted
            })
            .cloned()
            .collect()
    }

    pub fn contains(&self, part: &Part) -> bool {
        let at = self.parts.partition_point(|known| known.last < part.last);
        self.parts
            .get(at)
            .is_some_and(|known| (known.file, known.offset) == (part.file, part.offset))
    }

    pub fn end(&self) -> FileOffset {
        FileOffset {
            file: self.files.back().map_or(0, |file| file.number),
            offset: self.end,
        }
    }

    pub fn written(&self) -> FileOffset {
        self.written
    }

    pub fn set_written(&mut self, written: FileOffset) {
        self.written = written;
    }

    pub fn set_durable(&mut self, durable: FileOffset) {
        if durable.file == self.end().file {
            self.durable = durable.offset;
        }
    }

    pub fn take_waiting(&mut self) -> Vec<Chunk> {
        std::mem::take(&mut self.waiting)
    }

    pub fn files(&self) -> &VecDeque<LogFile> {
        &self.files
    }

    /// The index of the first entry.
    pub fn first(&self) -> Option<u64> {
        self.parts.front().map(|part| part.first)
    }

    /// The oldest file, if it isn't the only one.
    pub fn oldest_of_several(&self) -> Option<LogFile> {
        self.files.front().copied().filter(|_| self.files.len() > 1)
    }

    /// Forgets old files that only contain entries up to `purged`, and returns their numbers.
    /// If `one` is set (an injected bug), the oldest file is forgotten whatever it contains.
    pub fn remove_files(&mut self, purged: u64, one: bool) -> Vec<u64> {
        let mut removed = Vec::new();
        while let Some(oldest) = self.oldest_of_several()
            && (oldest.highest <= purged || (one && removed.is_empty()))
        {
            self.files.pop_front();
            removed.push(oldest.number);
        }
        removed
    }
}
