//! The files of the history: segments that follow each other without a gap. Only the last one grows.

use super::HistoryError;
use super::erasure::{ERASED, Erasure};
use super::reader::{Frames, Reader};
use apiserver_core::history::{Batch, Moment, Retention};
use std::collections::{BTreeSet, VecDeque};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SUFFIX: &str = ".history";
/// A segment that is being rewritten. It looks like one of another origin, so the next start removes it.
const REWRITTEN: &str = "rewritten-0-0.history";

/// A file with the name `ORIGIN-REVISION-TIME.history`.
#[derive(Clone)]
pub(super) struct Segment {
    pub path: PathBuf,
    /// The segment holds the writes after this moment.
    pub start: Moment,
    pub bytes: u64,
    /// Set before another file takes the path. Readers of this one then stop, because their offsets don't fit it.
    pub is_replaced: Arc<AtomicBool>,
}

/// A clock that leaps by more than the retention would end the whole history. It has this long to be corrected.
pub(super) const CLOCK_GRACE_PERIOD: Duration = Duration::from_mins(15);

pub(super) struct Journal {
    directory: PathBuf,
    /// Stands for the format, the store and the choice of resources. Segments of another origin are useless.
    origin: String,
    segments: VecDeque<Segment>,
    end: Moment,
}

impl Journal {
    /// Opens the history in `directory` for a store that is at `present`, and cuts off a frame
    /// that a crash has torn.
    pub(super) fn open(directory: &Path, origin: &str, present: Moment) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let mut segments = Vec::new();
        for path in files(directory)? {
            match start_of(&path, origin) {
                Some(start) => segments.push(Segment {
                    bytes: path.metadata()?.len(),
                    path,
                    start,
                    is_replaced: Arc::default(),
                }),
                None => std::fs::remove_file(path)?,
            }
        }
        segments.sort_by_key(|segment| segment.start.revision);
        let mut end = present;
        if let Some(last) = segments.last_mut() {
            (end, last.bytes) = Frames::open(last)?.intact();
            OpenOptions::new()
                .write(true)
                .open(&last.path)?
                .set_len(last.bytes)?;
        }
        if end.revision > present.revision {
            // The store was restored from a snapshot, so it will use these revisions for other writes.
            erase(directory)?;
            (segments, end) = (Vec::new(), present);
        }
        Ok(Self {
            directory: directory.to_owned(),
            origin: origin.to_owned(),
            segments: segments.into(),
            end,
        })
    }

    pub(super) fn oldest(&self) -> Moment {
        self.segments.front().map_or(self.end, |first| first.start)
    }

    pub(super) fn end(&self) -> Moment {
        self.end
    }

    pub(super) fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    pub(super) fn reader(&self) -> Reader {
        Reader {
            segments: self.segments.iter().cloned().collect(),
            oldest: self.oldest(),
            end: self.end,
        }
    }

    /// Drops the oldest segments as `retention` demands, and then appends the batch.
    /// Returns the written size. If the batch alone exceeds the budget, the history begins after it.
    pub(super) fn append(&mut self, batch: Batch, retention: Retention, now: i64) -> io::Result<u64> {
        let (end, frame) = match batch.end() {
            Some(end) => (end, batch.into_frame(self.end.revision)),
            None => (self.end, Vec::new()),
        };
        let size = frame.len() as u64;
        let trusts_clock = !self.has_just_leapt(retention, now);
        while let Some(first) = self.segments.front() {
            let has_expired = trusts_clock && retention.has_expired(self.end_of(0), now);
            if self.bytes() + size <= retention.bytes && !has_expired {
                break;
            }
            std::fs::remove_file(&first.path)?;
            self.segments.pop_front();
        }
        let fits = (1..=retention.bytes).contains(&size);
        if fits {
            let segment = self.open_segment(retention, now)?;
            OpenOptions::new()
                .append(true)
                .open(&segment.path)?
                .write_all(&frame)?;
            segment.bytes += size;
        }
        self.end = end;
        Ok(if fits { size } else { 0 })
    }

    /// Rewrites the segments that have earlier values of an object, without those values.
    pub(super) fn erase_values(&mut self, erasure: &Erasure) -> Result<(), HistoryError> {
        let mut affected = BTreeSet::new();
        self.reader()
            .scan(&erasure.directory, erasure.from.saturating_sub(1), |write| {
                affected.extend(erasure.covers(&write.record).then(|| write.segment()));
            })?;
        let temporary = self.directory.join(REWRITTEN);
        for index in affected {
            let segment = &mut self.segments[index];
            // Whatever has this name may be a link, so it is replaced and never opened.
            if let Err(error) = std::fs::remove_file(&temporary)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(error.into());
            }
            let mut file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&temporary)?;
            let mut frames = Frames::open(segment)?;
            while let Some((head, body)) = frames.read_whole()? {
                let is_chosen = |record: &_| erasure.covers(record);
                file.write_all(&head.with_replaced_values(&body, &erasure.directory, is_chosen, ERASED)?)?;
            }
            file.sync_data()?;
            std::mem::take(&mut segment.is_replaced).store(true, Ordering::SeqCst);
            std::fs::rename(&temporary, &segment.path)?;
            segment.bytes = file.metadata()?.len();
            File::open(&self.directory)?.sync_all()?;
        }
        Ok(())
    }

    /// Drops what was recorded since a leap of the clock that has been taken back, so that it can be recorded
    /// again with the right times. Returns whether the rest fits the clock.
    pub(super) fn undo_leap(&mut self, retention: Retention, now: i64) -> io::Result<bool> {
        let leap = self
            .leaps(retention)
            .find(|index| retention.is_ahead(self.end_of(*index), now));
        if let Some(index) = leap {
            self.end = self.segments[index].start;
            for segment in self.segments.drain(index..).rev() {
                std::fs::remove_file(segment.path)?;
            }
        }
        Ok(!retention.is_ahead(self.end, now))
    }

    /// Whether the clock has leapt a short while ago. A long time without power looks the same.
    fn has_just_leapt(&self, retention: Retention, now: i64) -> bool {
        let grace = Retention {
            age: CLOCK_GRACE_PERIOD.min(retention.age),
            ..retention
        };
        retention.has_expired(self.end, now)
            || self
                .leaps(retention)
                .any(|index| !grace.has_expired(self.end_of(index), now))
    }

    /// Returns the segments that span more than the retention. Each has only the first frame after a leap.
    fn leaps(&self, retention: Retention) -> impl Iterator<Item = usize> {
        (0..self.segments.len())
            .filter(move |index| retention.has_expired(self.segments[*index].start, self.end_of(*index).time))
    }

    fn end_of(&self, segment: usize) -> Moment {
        self.segments.get(segment + 1).map_or(self.end, |next| next.start)
    }

    /// Returns the segment for the next frame. Frames aren't synced, because the store still has what a crash
    /// loses. A segment is synced before the next one begins, so that only the last one can be torn.
    fn open_segment(&mut self, retention: Retention, now: i64) -> io::Result<&mut Segment> {
        let last = self.segments.back();
        if last.is_none_or(|last| last.bytes > 0 && retention.closes(last.start, last.bytes, now)) {
            if let Some(last) = last {
                File::open(&last.path)?.sync_data()?;
            }
            let Moment { revision, time } = self.end;
            let path = self
                .directory
                .join(format!("{}-{revision}-{time}{SUFFIX}", self.origin));
            OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)?;
            self.segments.push_back(Segment {
                path,
                start: self.end,
                bytes: 0,
                is_replaced: Arc::default(),
            });
        }
        Ok(self.segments.back_mut().expect("a segment is open"))
    }
}

/// Removes all history from `directory`, and no other files.
pub(super) fn erase(directory: &Path) -> io::Result<()> {
    match files(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        found => found?.into_iter().try_for_each(std::fs::remove_file),
    }
}

fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| parse_name(path).is_some());
    Ok(paths)
}

fn start_of(path: &Path, origin: &str) -> Option<Moment> {
    parse_name(path).and_then(|(its_origin, start)| (its_origin == origin).then_some(start))
}

fn parse_name(path: &Path) -> Option<(&str, Moment)> {
    let (origin, rest) = path
        .file_name()?
        .to_str()?
        .strip_suffix(SUFFIX)?
        .split_once('-')?;
    let (revision, time) = rest.split_once('-')?;
    let revision = revision.parse().ok()?;
    let time = time.parse().ok()?;
    Some((origin, Moment { revision, time }))
}
