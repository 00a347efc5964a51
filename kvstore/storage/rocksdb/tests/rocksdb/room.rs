//! Long reads and replaced states don't keep files that the store no longer needs.

use kvstore_core::{Batch, Space};
use kvstore_storage::Engine;
use kvstore_storage_rocksdb::{RocksEngine, RocksOptions};

/// Writes values of a mebibyte to the history.
fn fill(engine: &RocksEngine, count: u8) {
    for number in 0..count {
        let mut batch = Batch::default();
        batch.put(Space::History, vec![number], vec![number; 1 << 20]);
        engine.write(&batch).unwrap();
    }
    engine.sync().unwrap();
}

#[test]
fn a_long_scan_shows_each_record_of_its_view_once() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), RocksOptions::default()).unwrap();
    fill(&engine, 70);
    let view = engine.view();
    let mut cursor = view.scan(Space::History);
    cursor.seek(&[]).unwrap();
    engine
        .write_and_cut(&Batch::default(), Space::History, &[0], &[99])
        .unwrap();
    engine.reclaim(&mut || true).unwrap();
    for number in 0..70 {
        assert_eq!(cursor.entry().map(|(key, _)| key), Some(&[number][..]));
        cursor.advance().unwrap();
    }
    assert_eq!(cursor.entry(), None);
}

#[test]
fn a_replaced_state_goes_when_no_view_reads_it() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), RocksOptions::default()).unwrap();
    fill(&engine, 20);
    engine.reclaim(&mut || true).unwrap();
    let tables = || engine.disk_space().unwrap().files;
    let full = tables();
    let former = engine.view();
    engine.promote_stage().unwrap();
    let _current = engine.view();
    engine.clear_stage().unwrap();
    assert!(former.get(Space::History, &[7]).unwrap().is_some());
    drop(former);
    engine.clear_stage().unwrap();
    assert!(tables() < full / 4, "{} of {full}", tables());
}
