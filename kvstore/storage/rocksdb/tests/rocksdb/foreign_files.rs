//! Files that have the names of a store's, and that it hasn't written.

use kvstore_storage::layout::FAILED;
use kvstore_storage_rocksdb::{RocksEngine, RocksOptions};
use std::fs;

#[test]
fn a_foreign_file_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let open = || RocksEngine::open(dir.path(), RocksOptions::default());
    for (name, content) in [
        ("000001.log", &b""[..]),
        ("000001.log", b"some text"),
        ("000001.sst", b"some text"),
        ("000003.log", &[0; 999]),
        ("20261228.log", &[1; 999]),
    ] {
        let running = open().unwrap();
        let path = dir.path().join(name);
        fs::write(&path, content).unwrap();
        drop(running);
        let refusal = open().err().expect(name).to_string();
        assert!(refusal.contains(name), "{refusal}");
        assert_eq!(fs::read(&path).unwrap(), content);
        fs::remove_file(path).unwrap();
    }
}

#[test]
fn the_mark_of_a_failure_alone_is_no_store() {
    let dir = tempfile::tempdir().unwrap();
    let mark = dir.path().join(FAILED);
    fs::write(&mark, "Corruption\n").unwrap();
    assert!(!kvstore_storage::holds_store(dir.path()));
    drop(RocksEngine::open(dir.path(), RocksOptions::default()).unwrap());
    assert!(!mark.exists());
}

#[test]
fn a_directory_in_the_place_of_that_mark_stays_and_stops_no_start() {
    let dir = tempfile::tempdir().unwrap();
    let open = || RocksEngine::open(dir.path(), RocksOptions::default()).map(drop);
    open().unwrap();
    fs::create_dir(dir.path().join(FAILED)).unwrap();
    open().unwrap();
    assert!(dir.path().join(FAILED).is_dir());
}
