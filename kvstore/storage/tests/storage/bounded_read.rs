//! What reads and writes of many keys cost, counted in records instead of time.

use kvstore_core::{
    BoundedRead, Command, Overlay, Read, ReadError, Space, VisitedPuts, apply, compaction_step, range,
};
use kvstore_storage::{Engine, MemoryDisk};
use proptest::prelude::*;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest, request_op,
};
use std::collections::BTreeMap;
use std::time::Duration;

fn write(engine: &impl Engine, command: &Command) {
    let view = engine.view();
    let mut state = Overlay::new(&*view);
    apply(&mut state, command)
        .expect("the store")
        .reply
        .expect("applied");
    let batch = state.into_batch();
    drop(view);
    engine.write(&batch).expect("written");
}

/// An engine with `count` keys, all attached to lease 1.
fn with_keys(count: usize, size: usize) -> impl Engine {
    let engine = MemoryDisk::new().open(Duration::ZERO);
    let put = |n| PutRequest {
        key: format!("{n:06}").into(),
        value: vec![b'v'; size].into(),
        lease: 1,
        ..PutRequest::default()
    };
    let success = (0..count).map(|n| RequestOp {
        request: Some(request_op::Request::RequestPut(put(n))),
    });
    let txn = TxnRequest {
        success: success.collect(),
        ..TxnRequest::default()
    };
    let grant = proto::etcdserverpb::LeaseGrantRequest { id: 1, ttl: 60 };
    write(
        &engine,
        &Command {
            lease_grant: Some(grant),
            ..Command::default()
        },
    );
    write(
        &engine,
        &Command {
            txn: Some(txn),
            ..Command::default()
        },
    );
    engine
}

#[test]
fn a_read_ends_when_it_has_cost_too_much() {
    let all = RangeRequest {
        key: "0".into(),
        range_end: "9".into(),
        ..RangeRequest::default()
    };
    let many = (with_keys(100, 0), 200_000, 20_000);
    let large = (with_keys(10, 100_000), 2_000_000, 500_000);
    for (engine, enough, little) in [many, large] {
        let view = engine.view();
        let found = range(&BoundedRead::new(&*view, enough), &all).expect("within the budget");
        assert_eq!(found, range(&*view, &all).expect("the keys"));
        let interrupted = range(&BoundedRead::new(&*view, little), &all);
        assert_eq!(interrupted, Err(ReadError::Interrupted.into()));
        let overdue = range(&BoundedRead::new(&*view, enough).until(&|| true), &all);
        assert_eq!(overdue, interrupted);
    }
}

#[test]
fn a_key_costs_as_much_when_many_are_deleted_as_when_few_are() {
    let delete = Command {
        delete_range: Some(DeleteRangeRequest {
            key: "0".into(),
            range_end: "9".into(),
            ..DeleteRangeRequest::default()
        }),
        ..Command::default()
    };
    let revoke = Command {
        lease_revoke: Some(LeaseRevokeRequest { id: 1 }),
        ..Command::default()
    };
    for keys in [1_000, 30_000] {
        let engine = with_keys(keys, 0);
        let view = engine.view();
        for command in [&delete, &revoke] {
            let bounded = BoundedRead::new(&*view, keys * 8_000);
            let applied = apply(&mut Overlay::new(&bounded), command);
            assert!(applied.is_ok(), "{keys} keys: {applied:?}");
        }
    }
}

proptest! {
    /// Going back through pending writes finds what a map would.
    #[test]
    fn a_cursor_goes_back_over_pending_writes(
        stored in prop::collection::btree_set(0_u8..30, 0..20),
        pending in prop::collection::btree_map(0_u8..30, any::<bool>(), 0..20),
        from in 0_u8..31,
    ) {
        let engine = MemoryDisk::new().open(Duration::ZERO);
        let mut batch = kvstore_core::Batch::default();
        let mut expected = BTreeMap::new();
        for key in stored {
            batch.put(Space::Live, vec![key], vec![0]);
            expected.insert(key, 0);
        }
        engine.write(&batch).expect("written");
        let view = engine.view();
        let mut overlay = Overlay::new(&*view);
        for (key, exists) in pending {
            if exists {
                overlay.put(Space::Live, vec![key], vec![1]);
                expected.insert(key, 1);
            } else {
                overlay.delete(Space::Live, vec![key]);
                expected.remove(&key);
            }
        }
        let mut cursor = overlay.cursor(Space::Live);
        cursor.seek_back(&[from]).expect("reads");
        let mut found = Vec::new();
        while let Some((key, value)) = cursor.entry() {
            found.push((key[0], value[0]));
            cursor.retreat().expect("reads");
        }
        let expected: Vec<_> = expected.range(..=from).rev().map(|(key, value)| (*key, *value)).collect();
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn a_compaction_step_reads_each_version_once() {
    let engine = MemoryDisk::new().open(Duration::ZERO);
    let put = Command {
        put: Some(PutRequest {
            key: "key".into(),
            ..PutRequest::default()
        }),
        ..Command::default()
    };
    for _ in 0..100 {
        write(&engine, &put);
    }
    let compact = Command {
        compaction: Some(CompactionRequest {
            revision: 101,
            physical: false,
        }),
        ..Command::default()
    };
    write(&engine, &compact);
    let view = engine.view();
    let step = compaction_step(
        &BoundedRead::new(&*view, 150 * 512),
        1000,
        &mut VisitedPuts::default(),
    )
    .expect("within the budget");
    let removed = step.batch.0.iter().filter(|write| write.space == Space::History);
    assert_eq!(removed.count(), 99);
}

#[test]
fn a_compaction_step_does_not_read_again_what_earlier_steps_have_visited() {
    let engine = with_keys(100, 10_000);
    // The put ends the first step, because the second one begins by visiting that revision again.
    let put = Command {
        put: Some(PutRequest {
            key: "other".into(),
            ..PutRequest::default()
        }),
        ..Command::default()
    };
    let revoke = Command {
        lease_revoke: Some(LeaseRevokeRequest { id: 1 }),
        ..Command::default()
    };
    let compact = Command {
        compaction: Some(CompactionRequest {
            revision: 4,
            physical: false,
        }),
        ..Command::default()
    };
    for command in [put, revoke, compact] {
        write(&engine, &command);
    }
    let mut visited = VisitedPuts::default();
    let first = compaction_step(&*engine.view(), 101, &mut visited).expect("planned");
    assert!(!first.finished);
    engine.write(&first.batch).expect("written");
    let view = engine.view();
    let second = compaction_step(&BoundedRead::new(&*view, 150 * 512), 101, &mut visited);
    assert_eq!(second, compaction_step(&*view, 101, &mut VisitedPuts::default()));
}
