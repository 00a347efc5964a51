//! Revisions that are too large for memory: their pieces, crashes between them, and their compaction.
#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use kvstore_core::{
    Applied, Batch, Command, Cursor, Draft, Gate, KeyRange, Overlay, Read, ReadError, Rejection, Revision,
    Space, VisitedPuts, compaction_step, range, state_hash,
};
use kvstore_storage::{MemoryDisk, StateCache, StateDraft};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest,
};
use std::sync::Arc;
use std::time::Duration;

const PIECE: usize = 16 << 10;
const LEASE: i64 = 7;

fn open(disk: &MemoryDisk) -> StateCache {
    StateCache::open(Arc::new(disk.open(Duration::ZERO))).unwrap()
}

fn put(key: String, lease: i64) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: vec![1; 100].into(),
        lease,
        ..PutRequest::default()
    }
}

fn delete_all(prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        prev_kv,
    }
}

fn txn(ops: impl IntoIterator<Item = Request>) -> Command {
    let success = ops.into_iter().map(|op| RequestOp { request: Some(op) });
    Command {
        txn: Some(TxnRequest {
            success: success.collect(),
            ..TxnRequest::default()
        }),
        ..Command::default()
    }
}

/// A draft that checks at each piece that readers still see the state before it.
struct Watched<'a> {
    draft: StateDraft<'a>,
    cache: &'a StateCache,
    keys_before: i64,
    pieces: usize,
}

impl Read for Watched<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.draft.get(space, key)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.draft.cursor(space)
    }
}

impl Draft for Watched<'_> {
    fn write(&mut self, batch: &Batch) -> Result<(), ReadError> {
        self.draft.write(batch)?;
        self.pieces += 1;
        assert_eq!(count(self.cache), self.keys_before);
        Ok(())
    }
}

/// Applies `command`, and returns the number of pieces before the last write.
fn apply(cache: &StateCache, command: &Command, piece: usize, reply_bytes: usize) -> (Applied, usize) {
    let mut watched = Watched {
        draft: cache.draft(),
        cache,
        keys_before: count(cache),
        pieces: 0,
    };
    let mut state = Overlay::on_draft(&mut watched, piece);
    state.allow_pieces(true);
    let applied = Gate::open(&state)
        .unwrap()
        .apply(&mut state, command, reply_bytes);
    let batch = state.into_batch();
    watched.draft.commit(&batch).unwrap();
    (applied.unwrap(), watched.pieces)
}

fn apply_whole(cache: &StateCache, command: &Command) -> Applied {
    apply(cache, command, usize::MAX, usize::MAX).0
}

fn compact(cache: &StateCache, revision: Revision) {
    let compaction = Command {
        compaction: Some(CompactionRequest {
            revision: revision.0,
            physical: false,
        }),
        ..Command::default()
    };
    apply_whole(cache, &compaction).reply.unwrap();
}

/// A durable store with `keys` keys, of which every second one has a lease.
fn filled(keys: usize) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let cache = open(&disk);
    let grant = Command {
        lease_grant: Some(LeaseGrantRequest { id: LEASE, ttl: 60 }),
        ..Command::default()
    };
    apply_whole(&cache, &grant);
    let puts = (0..keys).map(|n| Request::RequestPut(put(format!("k/{n:06}"), LEASE * (n % 2) as i64)));
    apply_whole(&cache, &txn(puts)).reply.unwrap();
    cache.engine().sync().unwrap();
    disk
}

fn count(cache: &StateCache) -> i64 {
    let request = RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        count_only: true,
        ..RangeRequest::default()
    };
    range(&*cache.view(), &request).unwrap().count
}

/// The hash leaves out the counts of keys.
fn summary(cache: &StateCache) -> (Option<u32>, i64) {
    (state_hash(&*cache.view(), &mut || true).unwrap(), count(cache))
}

fn large_commands() -> [Command; 3] {
    let rewrites = (0..300).map(|n| {
        Request::RequestPut(PutRequest {
            key: format!("k/{n:06}").into(),
            ignore_value: true,
            lease: LEASE * ((n + 1) % 2),
            ..PutRequest::default()
        })
    });
    let mixed = [Request::RequestPut(put("a".into(), LEASE))]
        .into_iter()
        .chain(rewrites)
        .chain([
            Request::RequestDeleteRange(DeleteRangeRequest {
                key: "k/000300".into(),
                ..delete_all(true)
            }),
            Request::RequestRange(RangeRequest {
                key: "k/".into(),
                range_end: "k0".into(),
                limit: 2,
                ..RangeRequest::default()
            }),
        ]);
    [
        Command {
            delete_range: Some(delete_all(false)),
            ..Command::default()
        },
        Command {
            lease_revoke: Some(LeaseRevokeRequest { id: LEASE }),
            ..Command::default()
        },
        txn(mixed),
    ]
}

#[test]
fn a_crash_after_any_piece_leaves_the_state_before_the_revision() {
    let disk = filled(600);
    let start = disk.copy();
    for command in large_commands() {
        disk.put_back(&start);
        let cache = open(&disk);
        let before = summary(&cache);
        let whole = apply_whole(&cache, &command);
        let after = summary(&cache);
        for survivors in 0.. {
            disk.put_back(&start);
            let (applied, pieces) = apply(&open(&disk), &command, PIECE, usize::MAX);
            assert!(pieces >= 5, "{pieces} pieces");
            assert_eq!((&applied.reply, applied.events.len()), (&whole.reply, 0));
            let omitted: KeyRange = applied.changes.omitted.unwrap();
            assert!(
                whole
                    .events
                    .iter()
                    .all(|event| omitted.contains(&event.kv.as_ref().unwrap().key))
            );
            disk.survive(survivors);
            let cache = open(&disk);
            if survivors > pieces {
                assert_eq!(summary(&cache), after);
                break;
            }
            assert_eq!(summary(&cache), before, "after {survivors} pieces");
            apply(&cache, &command, PIECE, usize::MAX);
            assert_eq!(summary(&cache), after);
        }
    }
}

#[test]
fn a_command_whose_reply_is_too_large_has_its_whole_effect() {
    let [_, _, command] = large_commands();
    let [roomy, short] = [usize::MAX, 1000].map(|reply_bytes| {
        let cache = open(&filled(600));
        (
            apply(&cache, &command, PIECE, reply_bytes).0.reply.err(),
            summary(&cache),
        )
    });
    assert_eq!((roomy.0, short.0), (None, Some(Rejection::ResponseLost)));
    assert_eq!(roomy.1, short.1);
}

#[test]
fn a_large_revision_is_compacted_in_small_steps_even_across_restarts() {
    const KEYS: usize = 40_000;
    let disk = filled(KEYS);
    let cache = open(&disk);
    let [delete, ..] = large_commands();
    let deleted = apply_whole(&cache, &delete).revision;
    let later = apply_whole(&cache, &txn([Request::RequestPut(put("a".into(), 0))])).revision;
    // The first compaction keeps the tombstones, and the second one removes them.
    for (revision, left) in [(deleted, KEYS + 1), (later, 1)] {
        compact(&cache, revision);
        let before = summary(&cache);
        let mut visited = VisitedPuts::default();
        for number in 0.. {
            if number == 1 || number == 5 {
                assert_eq!(summary(&cache), before);
                visited = VisitedPuts::default();
            }
            let step = compaction_step(&*cache.view(), 1000, &mut visited).unwrap();
            assert!(step.batch.0.len() < KEYS, "{} writes", step.batch.0.len());
            cache.write(&step.batch).unwrap();
            if step.finished {
                break;
            }
            assert!(number < 20, "the steps get no further");
        }
        assert_eq!(summary(&cache), before);
        assert_eq!(
            [Space::History, Space::Keys].map(|space| disk.keys(space).len()),
            [left; 2]
        );
    }
}

#[test]
fn a_key_that_one_revision_puts_and_deletes_leaves_nothing_behind() {
    let disk = filled(1);
    let cache = open(&disk);
    let nested = |request| Request::RequestTxn(txn([request]).txn.unwrap());
    let put_and_delete = txn([
        nested(Request::RequestPut(put("k/new".into(), 0))),
        nested(Request::RequestDeleteRange(delete_all(false))),
    ]);
    let both = apply_whole(&cache, &put_and_delete).revision;
    let later = apply_whole(&cache, &txn([Request::RequestPut(put("a".into(), 0))])).revision;
    // A watcher may still start at the compacted revision, and needs its three events.
    for (revision, left) in [(both, 3 + 1), (later, 1)] {
        compact(&cache, revision);
        let step = compaction_step(&*cache.view(), 1000, &mut VisitedPuts::default()).unwrap();
        cache.write(&step.batch).unwrap();
        assert_eq!(disk.keys(Space::History).len(), left);
    }
}
