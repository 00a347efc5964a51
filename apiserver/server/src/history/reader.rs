//! Searches the files of the history. There is no index in memory: a search reads the frames' heads, and the
//! indexes of one resource. Everything here blocks.

use super::HistoryError;
use super::journal::Segment;
use apiserver_core::history::{
    Damaged, Head, LENGTH_BYTES, Moment, Record, head_length, open_index, open_values,
};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::Ordering;

/// The history as it was at one time. It holds all writes after `oldest`, up to `end`.
pub(crate) struct Reader {
    pub(super) segments: Vec<Segment>,
    pub oldest: Moment,
    pub end: Moment,
}

/// A record, and where the values of its block are.
#[derive(Clone)]
pub(crate) struct Located {
    pub record: Record,
    values: Place,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    segment: usize,
    offset: u64,
    bytes: u64,
}

impl Located {
    pub(super) fn segment(&self) -> usize {
        self.values.segment
    }
}

impl Reader {
    /// Returns the last moment up to `time`, or the oldest one.
    pub(crate) fn moment(&self, time: i64) -> Result<Moment, HistoryError> {
        let Some(segment) = self.segments.iter().rfind(|segment| segment.start.time <= time) else {
            return Ok(self.oldest);
        };
        let mut frames = Frames::open(segment)?;
        let mut found = segment.start;
        while let Some((head, _)) = frames.read_head()? {
            for moment in head.moments {
                if moment.time > time {
                    return Ok(found);
                }
                found = moment;
            }
        }
        Ok(found)
    }

    /// Finds the first write after `revision` for each of the first `most` keys in `keys` that have one.
    pub(crate) fn first_writes(
        &self,
        directory: &str,
        keys: &Range<String>,
        revision: i64,
        most: usize,
    ) -> Result<BTreeMap<String, Located>, HistoryError> {
        let mut found = BTreeMap::new();
        self.scan(directory, revision, |write| {
            let key = &write.record.key;
            if keys.contains(key) && !found.contains_key(key) {
                found.insert(key.clone(), write);
                // A key that is dropped here can't return, because there are always enough smaller ones.
                if found.len() > most {
                    found.pop_last();
                }
            }
        })?;
        Ok(found)
    }

    /// Finds the last `most` writes to a key before the revision `before`, oldest first, and the
    /// write after them.
    pub(crate) fn writes_to(
        &self,
        directory: &str,
        key: &str,
        before: i64,
        most: usize,
    ) -> Result<(VecDeque<Located>, Option<Located>), HistoryError> {
        let mut writes = VecDeque::new();
        let mut next = None;
        self.scan(directory, self.oldest.revision, |write| {
            if write.record.key != key {
                return;
            }
            if write.record.revision >= before {
                next.get_or_insert(write);
            } else {
                writes.push_back(write);
                if writes.len() > most {
                    writes.pop_front();
                }
            }
        })?;
        Ok((writes, next))
    }

    /// Passes each write to `take` with the value that it replaced, in the order of the files.
    /// The value is empty if the write created the object.
    pub(crate) fn load(
        &self,
        mut writes: Vec<Located>,
        mut take: impl FnMut(Record, &[u8]),
    ) -> Result<(), HistoryError> {
        writes.sort_by_key(|write| (write.values, write.record.revision));
        let mut unpacked = None;
        let mut values = Vec::new();
        for write in writes {
            let place = write.values;
            if unpacked.replace(place) != Some(place) {
                let frames = Frames::open(&self.segments[place.segment])?;
                values = open_values(&frames.read(place.offset, place.bytes)?)?;
            }
            let value = write.record.value(&values)?;
            take(write.record, value);
        }
        Ok(())
    }

    /// Visits the writes to a resource after `revision`, oldest first.
    pub(super) fn scan(
        &self,
        directory: &str,
        revision: i64,
        mut visit: impl FnMut(Located),
    ) -> Result<(), HistoryError> {
        self.scan_all(|other| other == directory, revision, |_, write| visit(write))
    }

    /// Visits the writes after `revision` to the wanted resources. Those to one resource come oldest first.
    pub(super) fn scan_all(
        &self,
        is_wanted: impl Fn(&str) -> bool,
        revision: i64,
        mut visit: impl FnMut(&str, Located),
    ) -> Result<(), HistoryError> {
        for (index, segment) in self.segments.iter().enumerate() {
            let end = self.segments.get(index + 1).map_or(self.end, |next| next.start);
            if end.revision <= revision {
                continue;
            }
            let mut frames = Frames::open(segment)?;
            while let Some((head, mut offset)) = frames.read_head()? {
                for block in &head.blocks {
                    let values = Place {
                        segment: index,
                        offset: offset + block.index_bytes,
                        bytes: block.values_bytes,
                    };
                    if frames.reached.revision > revision && is_wanted(&block.directory) {
                        let records = open_index(&frames.read(offset, block.index_bytes)?)?;
                        let later = records.into_iter().filter(|record| record.revision > revision);
                        later.for_each(|record| visit(&block.directory, Located { record, values }));
                    }
                    offset = values.offset + values.bytes;
                }
            }
            // With a gap, the search would take a later value for the wanted one.
            if frames.reached.revision != end.revision {
                return Err(Damaged.into());
            }
        }
        Ok(())
    }
}

/// Walks through the frames of a segment.
pub(super) struct Frames {
    file: File,
    bytes: u64,
    /// Where the next frame begins.
    offset: u64,
    /// The end of the last frame that was read.
    reached: Moment,
}

impl Frames {
    pub(super) fn open(segment: &Segment) -> io::Result<Self> {
        let file = File::open(&segment.path)?;
        if segment.is_replaced.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Self {
            file,
            bytes: segment.bytes,
            offset: 0,
            reached: segment.start,
        })
    }

    /// Returns the last moment and the size of the segment's undamaged beginning.
    pub(super) fn intact(mut self) -> (Moment, u64) {
        loop {
            let intact = (self.reached, self.offset);
            let Ok(Some((head, mut offset))) = self.read_head() else {
                return intact;
            };
            let sizes = head.blocks.iter();
            for bytes in sizes.flat_map(|block| [block.index_bytes, block.values_bytes]) {
                if !self
                    .read(offset, bytes)
                    .is_ok_and(|piece| open_values(&piece).is_ok())
                {
                    return intact;
                }
                offset += bytes;
            }
        }
    }

    /// Returns the head and the blocks of the next frame.
    pub(super) fn read_whole(&mut self) -> Result<Option<(Head, Vec<u8>)>, HistoryError> {
        let Some((head, offset)) = self.read_head()? else {
            return Ok(None);
        };
        let body = self.read(offset, head.body_bytes())?;
        Ok(Some((head, body)))
    }

    /// Returns the head of the next frame, and the offset of its first block.
    fn read_head(&mut self) -> Result<Option<(Head, u64)>, HistoryError> {
        if self.offset >= self.bytes {
            return Ok(None);
        }
        let start = self.offset + LENGTH_BYTES as u64;
        let length = head_length(&self.read(self.offset, LENGTH_BYTES as u64)?)?;
        let head = Head::open(&self.read(start, length)?)?;
        let end = head.end().filter(|_| head.after == self.reached.revision);
        self.reached = end.ok_or(Damaged)?;
        self.offset = start + length + head.body_bytes();
        Ok(Some((head, start + length)))
    }

    fn read(&self, offset: u64, bytes: u64) -> Result<Vec<u8>, HistoryError> {
        if offset + bytes > self.bytes {
            return Err(Damaged.into());
        }
        let mut piece = vec![0; bytes as usize];
        self.file.read_exact_at(&mut piece, offset)?;
        Ok(piece)
    }
}
