//! The file that holds space for the time when the disk is full.
//!
//! Operators keep such files too, so ours begins with a line that says whose it is.
//! Any other file with its name stays as it is, and the store then has no reserve.

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

pub const RESERVE: &str = "RESERVE";
const HEADER: &[u8] = b"Trireme's store reserves disk space in this file.\n";
/// No reserve is allocated with fewer bytes.
const SMALLEST: u64 = 1 << 20;

/// An open file that a store has made. Checks and changes use this one descriptor, so a file that takes the
/// name in between is never changed.
struct Reserve(File);

impl Reserve {
    /// Fails with `AlreadyExists` if something else has the name.
    fn open(dir: &Path, access: OFlags) -> io::Result<Self> {
        let path = dir.join(RESERVE);
        // Merely opening a device or a pipe has effects.
        let named = path.symlink_metadata()?;
        if !named.is_file() || disk::is_mount_point(&path)? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(open(&path, flags, Mode::empty())?);
        let found = file.metadata()?;
        let mut header = [0; HEADER.len()];
        let is_marked = match found.len() {
            // Space beyond the end of an empty file holds no data.
            0 => found.blocks() * 512 >= SMALLEST,
            _ => file.read_exact_at(&mut header, 0).is_ok() && header == HEADER,
        };
        if !is_marked || (found.dev(), found.ino()) != (named.dev(), named.ino()) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        Ok(Self(file))
    }

    /// A sparse copy or a file with a second name has no space to give.
    fn held(&self) -> u64 {
        match self.0.metadata() {
            Ok(file) if file.nlink() == 1 && file.blocks() * 512 > file.blksize() => file.blocks() * 512,
            _ => 0,
        }
    }

    fn mark(&self) -> io::Result<()> {
        if self.0.metadata()?.len() == 0 {
            self.0.write_all_at(HEADER, 0)?;
        }
        Ok(())
    }

    fn shrink(&self, kept: u64) -> io::Result<()> {
        let held = self.held();
        if held <= kept {
            return Ok(());
        }
        self.mark()?;
        // Blocks are freed only if the length falls, and can be used again only after a sync.
        self.0.set_len(held)?;
        self.0.set_len(kept.max(HEADER.len() as u64))?;
        self.0.sync_all()
    }
}

/// Whether `dir` has a reserve that a store has made.
pub fn is_own(dir: &Path) -> bool {
    Reserve::open(dir, OFlags::RDONLY).is_ok()
}

/// Whether something else has the reserve's name.
pub fn is_blocked(dir: &Path) -> bool {
    dir.join(RESERVE).symlink_metadata().is_ok() && !is_own(dir)
}

/// The size of the reserve.
pub fn held(dir: &Path) -> u64 {
    Reserve::open(dir, OFlags::RDONLY).map_or(0, |reserve| reserve.held())
}

/// Grows the reserve to `size` bytes.
pub fn grow(dir: &Path, size: u64) -> io::Result<()> {
    // A foreign file isn't even opened for writing.
    match Reserve::open(dir, OFlags::RDONLY) {
        Ok(found) if found.0.metadata()?.nlink() == 1 => {}
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => disk::write(&dir.join(RESERVE), HEADER, 0o600)?,
    }
    let reserve = Reserve::open(dir, OFlags::RDWR)?;
    reserve.mark()?;
    // The file's length stays as it is, so that copies and archives of the directory don't grow.
    Ok(fallocate(&reserve.0, FallocateFlags::KEEP_SIZE, 0, size)?)
}

/// Shrinks the reserve to `kept` bytes.
pub fn shrink(dir: &Path, kept: u64) -> io::Result<()> {
    if held(dir) <= kept {
        return Ok(());
    }
    Reserve::open(dir, OFlags::RDWR)?.shrink(kept)
}

#[cfg(test)]
mod tests {
    use super::{OFlags, RESERVE, Reserve, SMALLEST, grow, held, shrink};
    use std::fs;

    #[test]
    fn a_file_that_takes_the_name_after_the_check_stays_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(RESERVE);
        grow(dir.path(), SMALLEST).unwrap();
        let checked = Reserve::open(dir.path(), OFlags::RDWR).unwrap();
        fs::rename(&path, dir.path().join("moved")).unwrap();
        fs::write(&path, [7; 500]).unwrap();
        checked.shrink(0).unwrap();
        assert_eq!(checked.held(), 0);
        assert_eq!(fs::read(&path).unwrap(), [7; 500]);
    }

    #[test]
    fn only_a_reserve_of_our_own_changes_its_size() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        for _round in 0..2 {
            grow(dir, SMALLEST).unwrap();
            assert!(held(dir) >= SMALLEST);
            shrink(dir, 0).unwrap();
            assert!(held(dir) < SMALLEST / 2);
        }
        for foreign in [Vec::new(), b"notes".to_vec(), vec![0; 2 << 20]] {
            fs::write(dir.join(RESERVE), &foreign).unwrap();
            grow(dir, SMALLEST).unwrap_err();
            shrink(dir, 0).unwrap();
            assert!(fs::read(dir.join(RESERVE)).unwrap() == foreign);
        }
    }
}
