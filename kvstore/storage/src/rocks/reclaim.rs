//! Reclaims the disk space of deleted records.
//!
//! RocksDB does this by itself: it marks files with many deletions for compaction when it writes them. This module is
//! for users who can't wait. It rewrites the files that contain deletions, one range at a time, at the speed of its own
//! thread. Reads and writes continue.

use rocksdb::{CompactOptions, DB};
use std::collections::BTreeSet;

/// Files with less than one deletion in this many records are skipped, because rewriting them costs more than it
/// saves.
const MIN_DELETION_RATIO: u64 = 20;

/// A range of keys of one column family.
type Piece = (String, Vec<u8>, Vec<u8>);

/// Rewrites the files that contain many deletions, until `keep_going` returns `false`.
pub fn reclaim(db: &DB, keep_going: &mut dyn FnMut() -> bool) -> Result<(), rocksdb::Error> {
    // Flush first, because deletions that are still in memory don't affect files.
    super::flush(db)?;
    let mut options = CompactOptions::default();
    // Let RocksDB's automatic compactions continue meanwhile.
    options.set_exclusive_manual_compaction(false);
    for (family, from, to) in pieces(db)? {
        if let Some(family) = db.cf_handle(&family) {
            db.compact_range_cf_opt(family, Some(from), Some(to), &options);
        }
        if !keep_going() {
            break;
        }
    }
    Ok(())
}

fn pieces(db: &DB) -> Result<BTreeSet<Piece>, rocksdb::Error> {
    let files = db.live_files()?;
    Ok(files
        .into_iter()
        .filter(|file| file.num_deletions * MIN_DELETION_RATIO > file.num_entries)
        .filter_map(|file| Some((file.column_family_name, file.start_key?, file.end_key?)))
        .collect())
}
