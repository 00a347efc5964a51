//! The files of the Raft log on the simulated disk.
//!
//! A crash keeps arbitrary sectors of the unsynced writes, because a disk may write them in any order.
//! As on Linux, a failed sync leaves its writes readable, and no later sync stores them.

use super::{DiskError, MemoryDisk};
use crate::log_files::LogFiles;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

/// A disk writes this many bytes completely or not at all.
const SECTOR: usize = 512;

/// The size of a log file. It is small, so that simulations use many files.
const FILE_SIZE: u64 = 16 << 10;

#[derive(Clone, Default)]
pub struct File {
    content: Vec<u8>,
    durable: Vec<u8>,
    /// The ranges that were written since the last sync.
    unsynced: Vec<Range<usize>>,
}

impl File {
    fn sync(&mut self) {
        self.durable.resize(self.content.len(), 0);
        self.keep(|_| true);
    }

    /// Makes some sectors durable: those for which `survives` returns `true`.
    fn keep(&mut self, survives: impl Fn(usize) -> bool) {
        for range in std::mem::take(&mut self.unsynced) {
            let sectors = range.start / SECTOR..range.end.div_ceil(SECTOR);
            for sector in sectors.filter(|sector| survives(*sector)) {
                let bytes = sector * SECTOR..((sector + 1) * SECTOR).min(self.content.len());
                self.durable[bytes.clone()].copy_from_slice(&self.content[bytes]);
            }
        }
    }
}

#[derive(Clone, Default)]
pub struct Files {
    files: BTreeMap<u64, File>,
    /// The number of the newest file. It is stored with the state, not with the files.
    newest: Option<u64>,
}

impl Files {
    /// Deletes the files. The number of the newest file is kept, because it is stored with the state.
    pub fn lose(&mut self) {
        self.files.clear();
    }

    pub fn unsynced(&self) -> usize {
        self.files.values().map(|file| file.unsynced.len()).sum()
    }

    pub fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.content.len() as u64).sum()
    }

    /// Simulates a power failure. Keeps all unsynced sectors if `everything` is set, and otherwise a
    /// pseudo-random half, which the seed `choice` selects.
    pub fn survive(&mut self, everything: bool, choice: usize) {
        for (number, file) in &mut self.files {
            let number = *number as usize;
            file.keep(|sector| everything || scatter(choice ^ number.rotate_left(20) ^ sector));
        }
    }

    pub fn lose_unsynced(&mut self) {
        for file in self.files.values_mut() {
            file.content.clone_from(&file.durable);
            file.unsynced.clear();
        }
    }
}

/// A pseudo-random bit derived from `number`.
fn scatter(number: usize) -> bool {
    let mixed = (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 29)) & (1 << 20) != 0
}

/// Gives an engine access to the Raft log's files on the simulated disk, until the next simulated boot.
pub struct MemoryFiles {
    pub disk: MemoryDisk,
    pub boot: u64,
}

impl MemoryFiles {
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<u64, File>) -> io::Result<T>) -> io::Result<T> {
        self.access(|all| change(&mut all.files))
    }

    fn access<T>(&self, change: impl FnOnce(&mut Files) -> io::Result<T>) -> io::Result<T> {
        let mut disk_state = self.disk.lock();
        if disk_state.boot != self.boot {
            return Err(io::Error::other("the disk was reopened by a later boot"));
        }
        if disk_state.faults.fails_next() {
            return Err(io::Error::other("simulated failure"));
        }
        change(&mut disk_state.files)
    }
}

fn missing(number: u64) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no file {number}"))
}

impl LogFiles for MemoryFiles {
    fn file_size(&self) -> u64 {
        FILE_SIZE
    }

    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        self.change(|files| {
            Ok(files
                .iter()
                .map(|(number, file)| (*number, file.content.len() as u64))
                .collect())
        })
    }

    fn create(&self, number: u64, size: u64, used: Option<u64>) -> io::Result<()> {
        let room = {
            let disk_state = self.disk.lock();
            let used = disk_state.bytes + disk_state.files.bytes();
            disk_state
                .faults
                .capacity
                .map(|capacity| capacity.saturating_sub(used))
        };
        self.change(|files| {
            let mut file = used.and_then(|used| files.remove(&used)).unwrap_or_default();
            let size = file
                .content
                .len()
                .max(usize::try_from(size).unwrap_or(usize::MAX));
            if room.is_some_and(|room| (size - file.content.len()) as u64 > room) {
                return Err(io::Error::other(DiskError::Full));
            }
            file.content.resize(size, 0);
            file.sync();
            files.insert(number, file);
            Ok(())
        })
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        self.change(|files| files.remove(&number).map(drop).ok_or_else(|| missing(number)))
    }

    fn read(&self, number: u64, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        if self.disk.is_unreadable() {
            return Err(io::Error::other(super::UNREADABLE));
        }
        self.change(|files| {
            let file = files.get(&number).ok_or_else(|| missing(number))?;
            let start = usize::try_from(offset).unwrap_or(usize::MAX);
            let bytes = file.content.get(start..start.saturating_add(length));
            bytes
                .map(<[u8]>::to_vec)
                .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
        })
    }

    fn write(&self, number: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(|files| {
            let file = files.get_mut(&number).ok_or_else(|| missing(number))?;
            let start = usize::try_from(offset).unwrap_or(usize::MAX);
            let range = start..start.saturating_add(bytes.len());
            let place = file.content.get_mut(range.clone());
            place
                .ok_or_else(|| io::Error::from(io::ErrorKind::WriteZero))?
                .copy_from_slice(bytes);
            file.unsynced.push(range);
            Ok(())
        })
    }

    fn sync(&self, number: u64) -> io::Result<()> {
        let (ignored, fails) = {
            let faults = &self.disk.lock().faults;
            (faults.ignores_syncs, faults.syncs_fail)
        };
        self.change(|files| {
            let file = files.get_mut(&number).ok_or_else(|| missing(number))?;
            if fails {
                file.unsynced.clear();
                return Err(io::Error::other(DiskError::Failing));
            }
            if !ignored {
                file.sync();
            }
            Ok(())
        })
    }

    fn record_newest(&self, number: u64) -> io::Result<()> {
        let ignored = self.disk.lock().faults.ignores_syncs;
        self.access(|all| {
            if !ignored {
                all.newest = Some(number);
            }
            Ok(())
        })
    }

    fn recorded_newest(&self) -> io::Result<Option<u64>> {
        self.access(|all| Ok(all.newest))
    }
}
