//! The newest version of a live key is stored twice, in `History` and in `Live`.
//! This module finds the former and derives the latter, so that a snapshot carries the value once.

use crate::encoding::{self, Kind};
use crate::read::{Cursor, Read, ReadError, Space};
use bytes::Bytes;

/// Recognizes the newest versions among the records of `History`, without reading other values.
pub struct NewestVersions<'a>(Box<dyn Cursor + 'a>);

impl<'a> NewestVersions<'a> {
    pub fn new(view: &'a dyn Read) -> Self {
        Self(view.cursor(Space::Keys))
    }

    /// Whether the record of `History` with this key and value is the newest version of a live key.
    pub fn contains(&mut self, position: &[u8], value: &Bytes) -> Result<bool, ReadError> {
        let (Ok(position), Ok((key, _))) = (encoding::parse_history_key(position), live_record(value)) else {
            return Ok(false);
        };
        self.0.seek(&encoding::key_versions(&key).0)?;
        Ok(self.0.entry().is_some_and(|(version, event)| {
            version == encoding::version_key(&key, position.revision)
                && event == encoding::version_value(Kind::Put, position.sub)
        }))
    }
}

/// The key and value in `Live` of the version that has `value` in `History`.
pub fn live_record(value: &Bytes) -> Result<(Bytes, Bytes), ReadError> {
    let record = value.slice_ref(encoding::history_record(value)?);
    Ok((encoding::parse_kv(Space::History, record.clone())?.key, record))
}
