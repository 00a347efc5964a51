//! Reads all blocks of the tables, which makes RocksDB verify their checksums.
//!
//! A damaged Bloom filter isn't reported, because RocksDB then reads without it. For some damage to a table's
//! metadata, RocksDB names only the manifest that lists the table.

use super::scan::READAHEAD;
use super::side;
use rocksdb::{DB, ReadOptions};

/// An iterator keeps replaced files on the disk, so each reads only this much.
const SLICE_BYTES: usize = 16 << 20;

/// Calls `keep_going` after each slice, and returns `false` if that ends the work.
pub fn scrub(db: &DB, keep_going: &mut dyn FnMut() -> bool) -> Result<bool, rocksdb::Error> {
    for family in side::families().iter().filter_map(|(_, name)| db.cf_handle(name)) {
        let mut next = Some(Vec::new());
        while let Some(start) = next {
            let mut options = ReadOptions::default();
            options.fill_cache(false);
            options.set_readahead_size(READAHEAD);
            let mut records = db.raw_iterator_cf_opt(family, options);
            records.seek(start);
            let mut bytes = 0;
            while let Some((key, value)) = records.item().filter(|_| bytes < SLICE_BYTES) {
                bytes += key.len() + value.len();
                records.next();
            }
            records.status()?;
            next = records.key().map(<[u8]>::to_vec);
            drop(records);
            if next.is_some() && !keep_going() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
