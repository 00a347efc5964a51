//! RocksDB's settings.

use super::side;
use kvstore_core::Space;
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, Options};

/// How many seconds RocksDB waits before it rewrites a last-level file to drop overwritten
/// records that no view needs. Without a delay, RocksDB would write a small store's files twice:
/// once with and once without these records.
pub const REWRITE_DELAY: &str = "3600";

/// An eighth of what one compaction may read on a large disk.
const MAX_TABLE: u64 = 64 << 20;
/// The size of a table file in the first level, which holds four of them. That level is rewritten
/// after every fourth flush, and Kubernetes' objects compress so well that RocksDB's default of
/// 256 MiB would hold a whole cluster.
const FIRST_TABLE: u64 = 4 << 20;
/// After this many seconds, a file of the history is merged into the next level in any case. RocksDB assumes
/// that a deletion frees a value of average size, so it would otherwise keep a few large ones for weeks.
const HISTORY_MERGE_AGE: u64 = 3600;
/// So many deletions close together make RocksDB merge a file into the last level.
const SHORT_RUN: usize = 512;
/// The same in a large family. A flush spans all its keys, so that merge rewrites the whole family.
const LONG_RUN: usize = 16 << 10;
/// The size of a memtable's Bloom filter, as a part of the memtable: ten bits for a record of 250 bytes.
const MEMTABLE_FILTER: f64 = 0.005;

/// Limits of the memory that RocksDB uses.
#[derive(Debug, Clone, Copy)]
pub struct RocksOptions {
    /// The size of the cache for decoded blocks.
    pub block_cache: usize,
    /// The total size of all memtables, which hold recent writes until they are flushed to table files.
    pub write_buffers: usize,
}

impl Default for RocksOptions {
    /// The defaults are small, because the whole control plane shares the machine.
    /// A busy store with gigabytes of data benefits from a larger cache.
    fn default() -> Self {
        Self {
            block_cache: 32 << 20,
            write_buffers: 32 << 20,
        }
    }
}

/// The settings for a disk of a certain size. On a small disk, a flush or a compaction must fit
/// into the reserve.
#[derive(Debug, Clone, Copy)]
pub struct Sizes {
    block_cache: usize,
    pub write_buffers: usize,
    table: u64,
}

impl Sizes {
    pub fn new(options: RocksOptions, disk: Option<u64>) -> Self {
        let part = (disk.unwrap_or(u64::MAX) / 64).max(2 << 20);
        Self {
            block_cache: options.block_cache,
            write_buffers: options
                .write_buffers
                .min(usize::try_from(part).unwrap_or(usize::MAX)),
            table: MAX_TABLE.min(part / 2),
        }
    }
}

pub fn families(sizes: Sizes) -> impl Iterator<Item = ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(sizes.block_cache);
    let describe =
        move |(space, name)| ColumnFamilyDescriptor::new(name, family_options(space, &cache, sizes));
    // After a full disk, RocksDB resumes only with space for its largest write buffer, even that
    // of an unused family.
    let unused = (Space::RaftState, rocksdb::DEFAULT_COLUMN_FAMILY_NAME);
    side::families().into_iter().chain([unused]).map(describe)
}

pub fn database_options(sizes: Sizes) -> Result<Options, rocksdb::Error> {
    // A compaction would preallocate the size of its input, even if nearly all of that is deleted.
    let mut db = Options::default().get_options_from_string("allow_fallocate=false")?;
    db.set_db_write_buffer_size(sizes.write_buffers);
    db.set_atomic_flush(true);
    // RocksDB deletes its obsolete files anyway. Its periodic search for more would also find
    // other programs' files.
    db.set_delete_obsolete_files_period_micros(u64::MAX / 2);
    db.set_max_background_jobs(2);
    db.set_max_open_files(kvstore_storage::layout::max_open_tables().unwrap_or(-1));
    db.set_keep_log_file_num(4);
    db.set_max_log_file_size(1 << 20);
    db.set_bytes_per_sync(1 << 20);
    // Detects a write-ahead log of format 1 that is missing or shorter than when it was synced.
    db.set_track_and_verify_wals_in_manifest(true);
    Ok(db)
}

fn family_options(space: Space, cache: &Cache, sizes: Sizes) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_format_version(5);
    // Neighbouring values are often alike, and a block with several compresses better and faster.
    // A lookup has to decompress a whole block, so those of the live keys stay smaller.
    match space {
        Space::History => table.set_block_size(32 << 10),
        Space::Live => table.set_block_size(16 << 10),
        _ => {}
    }
    if matches!(space, Space::Live | Space::History | Space::Leases) {
        // A Bloom filter saves point lookups from reading levels that don't contain the key.
        table.set_bloom_filter(10.0, false);
    }
    let mut family = Options::default();
    family.set_block_based_table_factory(&table);
    if Space::STATE.contains(&space) {
        // Use the same compression on all levels, so that files can move to another level without
        // being rewritten.
        family.set_compression_type(DBCompressionType::Lz4);
    }
    family.set_write_buffer_size(sizes.write_buffers / 2);
    if space == Space::Live {
        // Each write looks up its key, which is often new or was last written before the latest flush.
        family.set_memtable_whole_key_filtering(true);
        family.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER);
    }
    let first = sizes.table.min(FIRST_TABLE);
    family.set_target_file_size_base(first);
    family.set_max_bytes_for_level_base(first * 4);
    if sizes.table == MAX_TABLE {
        // Deeper levels have larger files, because each file stays open.
        family.set_target_file_size_multiplier(2);
    }
    family.set_level_compaction_dynamic_level_bytes(true);
    if space == Space::History && sizes.table == MAX_TABLE {
        // A compaction of revisions deletes records all over the history, but none where watchers
        // scan. This limit splits the deletions into files for narrow ranges, and RocksDB merges
        // those first that free most.
        family.set_max_compaction_bytes(first * 8);
        family.set_ttl(HISTORY_MERGE_AGE);
    } else {
        family.set_max_compaction_bytes(sizes.table * 8);
        // Files with long runs of deletions are rewritten soon, which frees their space and keeps scans fast.
        let (run, ratio) = match space {
            _ if sizes.table < MAX_TABLE => (SHORT_RUN, 0.5),
            // During a compaction of revisions, most records of each flush are deletions, and
            // they free little.
            Space::Keys => (LONG_RUN, 0.0),
            Space::Live | Space::LeaseKeys => (LONG_RUN, 0.5),
            _ => (SHORT_RUN, 0.5),
        };
        family.add_compact_on_deletion_collector_factory(run * 2, run, ratio);
    }
    family
}

#[cfg(test)]
mod tests {
    use super::{RocksOptions, Sizes, family_options};
    use kvstore_core::Space;
    use rocksdb::{Cache, DB, DBCompressionType, WaitForCompactOptions, WriteOptions};

    /// Writes a table file that sets or deletes `keys`, and waits for the compactions that follow.
    fn write(db: &DB, keys: impl Iterator<Item = u32>, value: Option<&[u8]>) {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        for key in keys.map(u32::to_be_bytes) {
            match value {
                Some(value) => db.put_opt(key, value, &options).unwrap(),
                None => db.delete_opt(key, &options).unwrap(),
            }
        }
        db.flush().unwrap();
        db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
    }

    #[test]
    fn the_history_is_rewritten_only_where_much_is_deleted() {
        const RECORDS: u32 = 16_000;
        let dir = tempfile::tempdir().unwrap();
        let sizes = Sizes::new(RocksOptions::default(), None);
        let mut options = family_options(Space::History, &Cache::new_lru_cache(1 << 20), sizes);
        options.create_if_missing(true);
        options.set_compression_type(DBCompressionType::None);
        let db = DB::open(&options, dir.path()).unwrap();
        for first in (0..RECORDS).step_by(1000) {
            write(&db, first..first + 1000, Some(&[1; 4096]));
        }
        db.compact_range(None::<&[u8]>, None::<&[u8]>);
        let files = || db.live_files().unwrap().into_iter();
        let bytes = || files().map(|file| file.size).sum::<usize>();
        let oldest = files().min_by_key(|file| file.start_key.clone()).unwrap();
        let full = bytes();

        write(&db, (0..RECORDS).step_by(20), None);
        assert!(bytes() > full, "scattered deletions wait");

        write(&db, RECORDS - 4000..RECORDS, None);
        assert!(bytes() < full - (8 << 20), "dense deletions free their space");
        assert!(files().any(|file| file.name == oldest.name));
    }
}
