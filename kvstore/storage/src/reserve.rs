//! The file that holds space for the time when the disk is full.
//!
//! Operators keep such files too, so ours begins with a line that says whose it is. Any other file with its name stays as
//! it is, and the store then has no reserve.

use rustix::fs::{FallocateFlags, fallocate};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

pub const RESERVE: &str = "RESERVE";
const HEADER: &[u8] = b"Trireme's store reserves disk space in this file.\n";
/// No reserve is allocated with fewer bytes.
const SMALLEST: u64 = 1 << 20;

/// Whether `dir` has a reserve that a store has made. Space beyond the end of an empty file counts too: it holds no data.
pub fn is_own(dir: &Path) -> bool {
    let path = dir.join(RESERVE);
    let check = || -> io::Result<bool> {
        let found = path.symlink_metadata()?;
        if !found.is_file() || disk::is_mount_point(&path)? {
            return Ok(false);
        }
        if found.len() == 0 {
            return Ok(found.blocks() * 512 >= SMALLEST);
        }
        let mut header = [0; HEADER.len()];
        File::open(&path)?.read_exact(&mut header)?;
        Ok(header == HEADER)
    };
    check().unwrap_or(false)
}

/// Whether something else has the reserve's name.
pub fn is_blocked(dir: &Path) -> bool {
    dir.join(RESERVE).symlink_metadata().is_ok() && !is_own(dir)
}

/// The size of the reserve. A sparse copy or a file with a second name has no space to give.
pub fn held(dir: &Path) -> u64 {
    match dir.join(RESERVE).symlink_metadata() {
        Ok(file) if file.nlink() == 1 && file.blocks() * 512 > file.blksize() && is_own(dir) => {
            file.blocks() * 512
        }
        _ => 0,
    }
}

/// Grows the reserve to `size` bytes.
pub fn grow(dir: &Path, size: u64) -> io::Result<()> {
    if is_blocked(dir) {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    let path = dir.join(RESERVE);
    match path.symlink_metadata() {
        Ok(found) if found.nlink() == 1 => {}
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => disk::write(&path, HEADER, 0o600)?,
    }
    // The file's length stays as it is, so that copies and archives of the directory don't grow.
    Ok(fallocate(open(dir)?, FallocateFlags::KEEP_SIZE, 0, size)?)
}

/// Shrinks the reserve to `kept` bytes.
pub fn shrink(dir: &Path, kept: u64) -> io::Result<()> {
    let held = held(dir);
    if held <= kept {
        return Ok(());
    }
    let file = open(dir)?;
    // Blocks are freed only if the length falls, and can be used again only after a sync.
    file.set_len(held)?;
    file.set_len(kept.max(HEADER.len() as u64))?;
    file.sync_all()
}

fn open(dir: &Path) -> io::Result<File> {
    let file = File::options().write(true).open(dir.join(RESERVE))?;
    if file.metadata()?.len() == 0 {
        file.write_all_at(HEADER, 0)?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::{RESERVE, SMALLEST, grow, held, shrink};
    use std::fs;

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
