//! State files.
//!
//! A checksum tells a damaged file from an absent one, so that damage is never taken for a first start.
//!
//! A checkpoint is JSON, followed by one line with its CRC-32C. That line has a space for each 0 bit and a
//! tab for each 1 bit. So every JSON reader skips it. Stored files may lack the line, and are then
//! read unchecked.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

/// The checksum's bits, and a line break on each side.
const TRAILER_BYTES: usize = u32::BITS as usize + 2;

/// A file that holds one `T`.
#[derive(Debug, Clone)]
pub struct Checkpoint<T> {
    path: PathBuf,
    remedy: String,
    mode: u32,
    content: PhantomData<fn() -> T>,
}

/// Why a checkpoint can't be used. It never quotes the content, which may be secret.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("failed to read {path}: {error}; check the disk and the file's permissions")]
    Read { path: PathBuf, error: io::Error },
    #[error("{path} is damaged ({reason}); {remedy}")]
    Damaged {
        path: PathBuf,
        reason: String,
        remedy: String,
    },
    #[error("failed to write {path}: {error}")]
    Write { path: PathBuf, error: io::Error },
}

impl From<CheckpointError> for io::Error {
    fn from(failure: CheckpointError) -> Self {
        let kind = match &failure {
            CheckpointError::Read { error, .. } | CheckpointError::Write { error, .. } => error.kind(),
            CheckpointError::Damaged { .. } => io::ErrorKind::InvalidData,
        };
        Self::new(kind, failure)
    }
}

impl<T> Checkpoint<T> {
    /// `remedy` tells an operator what to do if the file is damaged. Only the owner can read the file.
    pub fn new(path: impl Into<PathBuf>, remedy: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            remedy: remedy.into(),
            mode: 0o600,
            content: PhantomData,
        }
    }

    #[must_use]
    pub fn with_mode(self, mode: u32) -> Self {
        Self { mode, ..self }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl<T: DeserializeOwned> Checkpoint<T> {
    /// Returns `None` only if the file doesn't exist.
    pub fn load(&self) -> Result<Option<T>, CheckpointError> {
        let read = crate::read(&self.path).map_err(|error| CheckpointError::Read {
            path: self.path.clone(),
            error,
        });
        read?.map(|bytes| self.decode(&bytes)).transpose()
    }

    /// Checks and parses the file's content, for callers that read through a simulation seam.
    pub fn decode(&self, bytes: &[u8]) -> Result<T, CheckpointError> {
        let damaged = |reason: String| CheckpointError::Damaged {
            path: self.path.clone(),
            reason,
            remedy: self.remedy.clone(),
        };
        if let Some((json, last)) = bytes.split_last_chunk::<TRAILER_BYTES>()
            && last.iter().all(u8::is_ascii_whitespace)
            && *last != trailer(json)
        {
            return Err(damaged("its checksum is wrong".to_owned()));
        }
        // `from_slice` would compile a second decoder of each Kubernetes kind in the file.
        let text = str::from_utf8(bytes).map_err(|_| damaged("it isn't UTF-8".to_owned()))?;
        serde_json::from_str(text).map_err(|error| {
            damaged(if error.is_eof() {
                "it ends early".to_owned()
            } else {
                format!("line {}, column {} is invalid", error.line(), error.column())
            })
        })
    }
}

impl<T: Serialize> Checkpoint<T> {
    /// Replaces the file atomically and durably.
    pub fn save(&self, value: &T) -> Result<(), CheckpointError> {
        crate::write(&self.path, &self.encode(value)?, self.mode).map_err(|error| self.unwritten(error))
    }

    /// Returns the file's content, for callers that write through a simulation seam.
    pub fn encode(&self, value: &T) -> Result<Vec<u8>, CheckpointError> {
        let mut bytes = serde_json::to_vec_pretty(value).map_err(|error| self.unwritten(error.into()))?;
        bytes.extend(trailer(&bytes));
        Ok(bytes)
    }

    fn unwritten(&self, error: io::Error) -> CheckpointError {
        CheckpointError::Write {
            path: self.path.clone(),
            error,
        }
    }
}

fn trailer(json: &[u8]) -> [u8; TRAILER_BYTES] {
    let checksum = crc32c::crc32c(json);
    let mut line = [b'\n'; TRAILER_BYTES];
    for (bit, place) in (0..u32::BITS).zip(&mut line[1..]) {
        *place = if checksum >> bit & 1 == 0 { b' ' } else { b'\t' };
    }
    line
}

#[cfg(test)]
mod tests {
    use super::Checkpoint;
    use std::collections::BTreeMap;

    type Ranges = BTreeMap<String, u32>;

    fn ranges() -> Ranges {
        [("web".to_owned(), 65_536)].into()
    }

    #[test]
    fn no_cut_and_no_flipped_bit_gives_another_value() {
        let checkpoint = Checkpoint::new("state", "restore it");
        let bytes = checkpoint.encode(&ranges()).unwrap();
        let cut = (0..bytes.len()).map(|length| bytes[..length].to_vec());
        let flipped = (0..bytes.len() * 8).map(|bit| {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        for damaged in cut.chain(flipped) {
            match checkpoint.decode(&damaged).map_err(|error| error.to_string()) {
                Ok(value) => assert_eq!(value, ranges()),
                Err(text) => assert!(text.starts_with("state is damaged") && text.ends_with("restore it")),
            }
        }
    }

    #[test]
    fn absent_and_empty_differ_and_plain_json_is_compatible_both_ways() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::<Ranges>::new(directory.path().join("state"), "restore it");
        assert_eq!(checkpoint.load().unwrap(), None);
        std::fs::write(checkpoint.path(), "").unwrap();
        assert!(checkpoint.load().is_err());
        std::fs::write(checkpoint.path(), r#"{"web":65536}"#).unwrap();
        assert_eq!(checkpoint.load().unwrap(), Some(ranges()));
        checkpoint.save(&ranges()).unwrap();
        assert_eq!(checkpoint.load().unwrap(), Some(ranges()));
        let saved = std::fs::read(checkpoint.path()).unwrap();
        assert_eq!(serde_json::from_slice::<Ranges>(&saved).unwrap(), ranges());
    }
}
