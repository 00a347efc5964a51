//! A store doesn't open without all of its log.

#![allow(clippy::unwrap_used)]

use kvstore_storage::{Engine, RaftLog, StorageError};
use kvstore_storage_rocksdb::{RocksEngine, RocksOptions};
use proto::raftpb::{Entry, LogId, entry::Payload};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Enough for two files.
const ENTRIES: u64 = 10;

fn open(root: &Path) -> Result<RaftLog, StorageError> {
    let engine = RocksEngine::open_with_log(
        &root.join("store"),
        Some(&root.join("log")),
        RocksOptions::default(),
    )?;
    RaftLog::open(&(Arc::new(engine) as Arc<dyn Engine>))
}

/// Writes a log, and returns its files.
fn write(root: &Path) -> Vec<PathBuf> {
    let log = open(root).unwrap();
    let mut state = 1_u64;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()
    });
    let command: Vec<u8> = noise.flatten().take(1 << 20).collect();
    for index in 0..ENTRIES {
        let entry = Entry {
            id: Some(LogId { term: 1, index }),
            payload: Some(Payload::Command(command.clone().into())),
        };
        log.append([entry]).unwrap();
    }
    log.sync().unwrap();
    let files = std::fs::read_dir(root.join("log")).unwrap();
    let mut files: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    assert_eq!(files.len(), 2);
    files
}

fn assert_lost(root: &Path) {
    std::assert_matches!(open(root).err(), Some(StorageError::LostLog { .. }));
}

fn assert_whole(root: &Path) {
    assert_eq!(open(root).unwrap().last().unwrap().index, ENTRIES - 1);
}

#[test]
fn a_store_waits_for_the_disk_of_its_log() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    write(root);
    std::fs::rename(root.join("log"), root.join("unmounted")).unwrap();
    assert_lost(root);
    // The attempt has left nothing that would let the next one succeed.
    assert_lost(root);
    std::fs::rename(root.join("unmounted"), root.join("log")).unwrap();
    assert_whole(root);
}

#[test]
fn a_newest_file_that_is_missing_or_empty_is_noticed() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let newest = write(root).pop().unwrap();
    let content = std::fs::read(&newest).unwrap();
    std::fs::remove_file(&newest).unwrap();
    assert_lost(root);
    std::fs::write(&newest, vec![0; content.len()]).unwrap();
    assert_lost(root);
    std::fs::write(&newest, content).unwrap();
    assert_whole(root);
}

#[test]
fn an_oldest_file_that_is_missing_is_noticed() {
    let root = tempfile::tempdir().unwrap();
    std::fs::remove_file(&write(root.path())[0]).unwrap();
    assert_lost(root.path());
}

#[test]
fn a_torn_note_of_the_end_is_skipped_and_a_short_or_unreadable_one_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    write(root);
    let path = root.join("store/RAFT-END");
    let mut note = std::fs::read(&path).unwrap();
    let is_refused = || open(root).is_err_and(|error| error.to_string().contains("RAFT-END"));
    std::fs::write(&path, &note[..20]).unwrap();
    assert!(is_refused());
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    assert!(is_refused());
    std::fs::remove_dir(&path).unwrap();
    assert_whole(root);
    note[20..].fill(0xff);
    std::fs::write(&path, note).unwrap();
    assert_whole(root);
}
