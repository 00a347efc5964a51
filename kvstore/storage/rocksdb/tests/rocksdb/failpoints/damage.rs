//! Tests how damaged database files are detected.

use super::workload;
use kvstore_core::{Batch, Space};
use kvstore_storage::{Engine, RaftLog, StorageError};
use kvstore_storage_rocksdb::{RocksEngine, RocksOptions};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;

fn open(path: &Path) -> Result<Arc<dyn Engine>, StorageError> {
    Ok(Arc::new(RocksEngine::open(path, RocksOptions::default())?))
}

fn files(dir: &Path, ending: &str) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(dir)
        .expect("a folder")
        .map(|entry| entry.expect("an entry").path())
        .filter(move |path| path.extension().is_some_and(|found| found == ending))
}

/// The newest file with this ending.
fn newest(dir: &Path, ending: &str) -> PathBuf {
    files(dir, ending)
        .max()
        .unwrap_or_else(|| panic!("no .{ending} file"))
}

/// How many entries of the log are durable.
const DURABLE: u64 = 60;

/// A store with durable entries and some that were only written.
/// Also returns where each kind ends in the log.
fn written() -> (TempDir, [usize; 2]) {
    let dir = tempfile::tempdir().expect("temp dir");
    let engine = open(dir.path()).expect("opens");
    workload::run(&engine, 1, DURABLE, &mut |_| ()).expect("works");
    let file = newest(&dir.path().join("raft"), "raft");
    let used = || {
        let bytes = std::fs::read(&file).expect("reads");
        let last = bytes.iter().rposition(|byte| *byte != 0).expect("not empty");
        (last + 1).next_multiple_of(8)
    };
    let durable = used();
    let log = RaftLog::open(&engine).expect("opens");
    for index in DURABLE + 1..DURABLE + 9 {
        log.append([workload::entry(index)]).expect("appends");
    }
    log.write().expect("writes");
    let all = used();
    (dir, [durable, all])
}

/// Copies a closed store. Returns the file of the copy's log.
fn copy(from: &Path, to: &Path) -> PathBuf {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp runs").success());
    newest(&to.join("raft"), "raft")
}

#[test]
fn a_torn_end_of_the_log_loses_only_what_was_not_synced() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (sound, [durable, all]) = written();
    for round in 0..12_usize {
        let path = dir.path().join(round.to_string());
        let file = copy(sound.path(), &path);
        let mut bytes = std::fs::read(&file).expect("reads");
        let at = durable + round * (all - durable) / 12;
        if round % 2 == 0 {
            bytes[at..].fill(0);
        } else {
            // A power failure may also leave a hole before what was written later.
            bytes[at] ^= 0x5a;
        }
        std::fs::write(&file, bytes).expect("writes");
        workload::check(&open(&path).expect("opens"), DURABLE);
    }
}

#[test]
fn damage_in_the_middle_of_the_log_is_refused_and_named() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (sound, [durable, _]) = written();
    for round in 0..8_usize {
        let path = dir.path().join(round.to_string());
        let file = copy(sound.path(), &path);
        let mut bytes = std::fs::read(&file).expect("reads");
        // Not in the padding of a frame.
        let at = (durable * round / 8).next_multiple_of(8);
        bytes[at] ^= 0x10;
        std::fs::write(&file, &bytes).expect("writes");
        let refused = open(&path)
            .err()
            .expect("never opened as if nothing were missing")
            .to_string();
        assert!(refused.contains("is damaged at byte"), "{refused}");
        assert!(refused.contains("0000000000000001"), "{refused}");
        // The store opens once the file is repaired, so the failed attempt has changed nothing.
        bytes[at] ^= 0x10;
        std::fs::write(&file, bytes).expect("writes");
        workload::check(&open(&path).expect("opens"), DURABLE);
    }
}

#[test]
fn a_damaged_table_file_is_found_when_it_is_read_and_closes_the_store() {
    let dir = tempfile::tempdir().expect("temp dir");
    let value = |number: u32| format!("{number:08}").repeat(64);
    {
        let engine = open(dir.path()).expect("opens");
        let mut batch = Batch::default();
        for number in 0..2_000_u32 {
            batch.put(Space::Live, number.to_be_bytes().to_vec(), value(number));
        }
        engine.write(&batch).expect("writes");
        // Flush the data to a table file.
        engine.reclaim(&mut || true).expect("flushes");
    }
    // The newest table may be another family's, which RocksDB compacts in the background.
    let table = files(dir.path(), "sst")
        .max_by_key(|path| path.metadata().expect("a file").len())
        .expect("a table");
    let engine = open(dir.path()).expect("opens");
    let mut bytes = std::fs::read(&table).expect("reads");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&table, bytes).expect("writes");
    let mut failures = 0;
    for number in 0..2_000_u32 {
        match engine.view().get(Space::Live, &number.to_be_bytes()) {
            Ok(read) => assert_eq!(
                read.as_deref(),
                Some(value(number).as_bytes()),
                "never silently wrong"
            ),
            Err(_) => failures += 1,
        }
    }
    assert!(failures > 0);
    let failure = engine.failure().expect("a failure").to_string();
    assert!(failure.contains("restore a backup"), "{failure}");
    std::assert_matches!(engine.write(&Batch::default()), Err(StorageError::Poisoned(_)));
    let view = engine.view();
    let mut cursor = view.cursor(Space::Live);
    let mut outcome = cursor.seek(&[]);
    while outcome.is_ok() && cursor.entry().is_some() {
        outcome = cursor.advance();
    }
    assert!(outcome.is_err(), "a scan notices too");
}

#[test]
fn newer_formats_are_refused_with_both_numbers() {
    let dir = tempfile::tempdir().expect("temp dir");
    {
        let engine = open(dir.path()).expect("opens");
        let mut batch = Batch::default();
        batch.put(Space::RaftState, &b"format"[..], vec![200]);
        engine.write(&batch).expect("writes");
        engine.sync().expect("syncs");
    }
    let refused = open(dir.path()).err().expect("is refused").to_string();
    assert_eq!(refused, "the store has format 200, this release reads format 2");
    let mut record = kvstore_storage::encode_entry(&Default::default()).to_vec();
    record[0] = 7;
    let refused = kvstore_storage::decode_entry(0, record.into()).expect_err("is refused");
    assert_eq!(
        refused.to_string(),
        "a record of the log has format 7, this release reads format 1"
    );
    let refused = kvstore_storage::check_state_format(9).expect_err("is refused");
    assert_eq!(
        refused.to_string(),
        "the snapshot has format 9, this release reads format 1"
    );
    for known in [0, 1] {
        kvstore_storage::check_state_format(known).expect("is read");
    }
}
