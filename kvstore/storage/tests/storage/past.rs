//! Ranges at earlier revisions, on RocksDB.

use bytes::Bytes;
use kvstore_core::{Command, Cursor, Overlay, Read, ReadError, Space, apply, range};
use kvstore_storage::{Engine, RocksEngine, RocksOptions};
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use std::cell::Cell;

fn put(key: usize) -> Command {
    let put = PutRequest {
        key: format!("{key:03}").into(),
        value: "v".into(),
        ..PutRequest::default()
    };
    Command {
        put: Some(put),
        ..Command::default()
    }
}

fn delete(key: usize) -> Command {
    let delete = DeleteRangeRequest {
        key: format!("{key:03}").into(),
        ..DeleteRangeRequest::default()
    };
    Command {
        delete_range: Some(delete),
        ..Command::default()
    }
}

fn all_at(revision: i64) -> RangeRequest {
    RangeRequest {
        key: "0".into(),
        range_end: "9".into(),
        revision,
        ..RangeRequest::default()
    }
}

/// Runs of versions and of new keys are both shorter and longer than a cursor steps before it seeks.
#[test]
fn a_range_at_a_revision_has_what_a_range_had_then() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = RocksEngine::open(dir.path(), RocksOptions::default()).expect("opens");
    let sparse = (0..12).map(|n| put(n * (n + 1) / 2));
    let versions = (0..12).flat_map(|n| vec![put(n * 6 + 1); n]);
    let commands = sparse
        .chain(versions)
        .chain((0..70).step_by(9).map(delete))
        .chain((0..70).filter(|key| key % 11 != 0).map(put));
    let mut seen = Vec::new();
    for command in commands {
        let view = engine.view();
        let mut state = Overlay::new(&*view);
        let revision = apply(&mut state, &command).expect("applied").revision.0;
        seen.push((revision, range(&state, &all_at(0)).expect("a range").kvs));
        // A transaction reads through its pending writes.
        for (revision, kvs) in seen.iter().rev().step_by(7) {
            let found = range(&state, &all_at(*revision)).expect("a range");
            assert_eq!(found.kvs, *kvs, "revision {revision}");
        }
        engine.write(&state.into_batch()).expect("written");
    }
    for (revision, kvs) in seen {
        let found = range(&*engine.view(), &all_at(revision)).expect("a range");
        assert_eq!(found.kvs, kvs, "revision {revision}");
    }
}

/// Counts point lookups.
struct Counted<'a>(&'a dyn Read, Cell<usize>);

impl Read for Counted<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.1.update(|count| count + usize::from(space != Space::Meta));
        self.0.get(space, key)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.0.cursor(space)
    }
}

#[test]
fn only_keys_that_have_changed_since_are_looked_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = RocksEngine::open(dir.path(), RocksOptions::default()).expect("opens");
    let view = engine.view();
    let mut state = Overlay::new(&*view);
    for key in (0..100).chain([5, 50]) {
        apply(&mut state, &put(key)).expect("applied");
    }
    engine.write(&state.into_batch()).expect("written");
    let view = engine.view();
    let counted = Counted(&*view, Cell::new(0));
    assert_eq!(range(&counted, &all_at(101)).expect("a range").kvs.len(), 100);
    assert_eq!(counted.1.get(), 2);
}
