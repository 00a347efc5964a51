//! The log of format 1, which was in the database: it becomes files, whatever interrupts that.

use super::faulty::{Fault, FaultyEngine};
use super::workload;
use kvstore_core::{APPLIED_KEY, Batch, Space};
use kvstore_storage::{Engine, MemoryDisk, RaftLog, StorageError, encode_entry};
use prost::Message as _;
use proto::raftpb::{Applied, Entry, LeaderId, LogId, Vote};
use std::sync::Arc;
use std::time::Duration;

const PURGED: LogId = LogId { term: 1, index: 7 };
const LAST: u64 = 60;

fn vote() -> Vote {
    Vote {
        leader: Some(LeaderId { term: 1, node: 3 }),
        committed: true,
    }
}

/// A disk as the first release left it.
fn former() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let engine = disk.open(Duration::ZERO);
    let mut batch = Batch::default();
    batch.put(Space::RaftState, &b"format"[..], vec![1]);
    batch.put(Space::RaftState, &b"vote"[..], vote().encode_to_vec());
    batch.put(Space::RaftState, &b"purged"[..], PURGED.encode_to_vec());
    for index in PURGED.index + 1..=LAST {
        let record = encode_entry(&workload::entry(index));
        batch.put(Space::Log, index.to_be_bytes().to_vec(), record);
    }
    let applied = Applied {
        log_id: Some(LogId { term: 1, index: 40 }),
        membership: None,
    };
    batch.put(Space::Meta, APPLIED_KEY, applied.encode_to_vec());
    engine.write(&batch).expect("memory works");
    engine.sync().expect("memory works");
    disk
}

fn check(engine: &Arc<dyn Engine>) {
    let log = RaftLog::open(engine).expect("opens");
    let entries: Vec<Entry> = (PURGED.index + 1..=LAST).map(workload::entry).collect();
    assert_eq!(log.read(0, u64::MAX, usize::MAX).expect("reads"), entries);
    assert_eq!((log.vote(), log.purged()), (Some(vote()), Some(PURGED)));
}

#[test]
fn a_log_of_format_1_is_converted_whole_whichever_call_fails() {
    let whole = FaultyEngine::new(Arc::new(former().open(Duration::ZERO)), Fault::Never);
    let whole = Arc::new(whole);
    let engine = Arc::clone(&whole) as Arc<dyn Engine>;
    check(&engine);
    // Opening the store again doesn't repeat the conversion.
    check(&engine);
    let calls = whole.calls();
    for call in 0..calls {
        for fault in [Fault::Before(call), Fault::After(call)] {
            let disk = former();
            let engine: Arc<dyn Engine> =
                Arc::new(FaultyEngine::new(Arc::new(disk.open(Duration::ZERO)), fault));
            let interrupted = RaftLog::open(&engine);
            disk.survive(call as usize % (disk.unsynced() + 1));
            drop(interrupted);
            check(&(Arc::new(disk.open(Duration::ZERO)) as Arc<dyn Engine>));
        }
    }
}

#[test]
fn a_damaged_record_of_format_1_is_refused_and_stays() {
    let disk = former();
    let damaged = disk.keys(Space::Log).swap_remove(9);
    let flip = |value: &mut Vec<u8>| value[8] ^= 1;
    assert!(disk.corrupt(Space::Log, &damaged, flip));
    let engine: Arc<dyn Engine> = Arc::new(disk.open(Duration::ZERO));
    let refused = RaftLog::open(&engine).err();
    std::assert_matches!(refused, Some(StorageError::CorruptLog { index: 17, .. }));
    assert!(disk.corrupt(Space::Log, &damaged, flip));
    check(&(Arc::new(disk.open(Duration::ZERO)) as Arc<dyn Engine>));
}
