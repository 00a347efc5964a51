//! Fuzz targets for the files that the store reads.

#[allow(dead_code, reason = "only used to write frames with valid checksums")]
#[path = "../../../kvstore/storage/src/raft_log/frame.rs"]
mod frame;

use crate::Target;
use bytes::BytesMut;
use kvstore_backup::{Database, Export, Origin, hash_history, import, status};
use kvstore_core::{Batch, Command, Overlay, Read, apply};
use kvstore_storage::{Engine, MemoryDisk, MemoryEngine, RaftLog, StorageError};
use prost::Message as _;
use proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use proto::raftpb::{Entry, LogFrame, LogId, Truncation};
use std::sync::Arc;
use std::time::Duration;

/// A fuzzer can't guess checksums. So the messages at the start of the input become valid frames, and the
/// rest follows as it is.
pub const LOG_FRAMES: Target = Target {
    name: "log-frames",
    run: |mut input| {
        let mut file = BytesMut::new();
        let mut previous = 0;
        while let Ok(message) = LogFrame::decode_length_delimited(&mut input) {
            let durable = u32::try_from(file.len()).ok()?;
            previous = frame::encode(
                &mut file,
                &message,
                frame::Position {
                    file: 1,
                    previous,
                    durable,
                },
            );
        }
        file.extend_from_slice(input);
        let engine: Arc<dyn Engine> = Arc::new(engine());
        // The first opening converts the disk from format 1, which removes all files.
        drop(RaftLog::open(&engine).expect("an empty log"));
        let files = engine.log_files();
        for (number, _) in files.list().expect("memory works") {
            files.remove(number).expect("memory works");
        }
        files.create(1, file.len() as u64, None).ok()?;
        files.write(1, 0, &file).ok()?;
        let entries = RaftLog::open(&engine).ok()?.read(0, u64::MAX, 1 << 20).ok()?;
        (!entries.is_empty()).then_some(())
    },
    seeds: || {
        let id = |index| Some(LogId { term: 1, index });
        let entries = |indexes: std::ops::Range<u64>| {
            indexes
                .map(|index| Entry {
                    id: id(index),
                    ..Entry::default()
                })
                .collect()
        };
        let plain = proto::raftpb::Entries {
            entries: entries(3..4),
        }
        .encode_to_vec();
        let compressed = proto::raftpb::CompressedEntries {
            first: id(3),
            last: id(3),
            length: plain.len() as u32,
            // An LZ4 block of literals.
            block: [&[(plain.len() as u8) << 4], &plain[..]].concat().into(),
        };
        let frames = [
            LogFrame {
                entries: entries(0..3),
                committed: id(1),
                ..LogFrame::default()
            },
            LogFrame {
                truncation: Some(Truncation { last: id(1) }),
                entries: entries(2..3),
                ..LogFrame::default()
            },
            LogFrame {
                compressed: Some(compressed),
                ..LogFrame::default()
            },
        ];
        vec![
            frames
                .iter()
                .flat_map(LogFrame::encode_length_delimited_to_vec)
                .collect(),
        ]
    },
};

pub const SNAPSHOT_FILES: Target = Target {
    name: "snapshot-files",
    run: |input| {
        let database = Database::open(input.to_vec()).ok()?;
        let results = [
            status(&database).is_ok(),
            hash_history(&database, kvstore_core::Revision::NONE).is_ok(),
            import(&database, None, &Restored(engine())).is_ok(),
        ];
        (results == [true; 3]).then_some(())
    },
    // One seed has a single page per bucket; the other is large enough for a branch page.
    seeds: || vec![snapshot(3), snapshot(120)],
};

fn engine() -> MemoryEngine {
    MemoryDisk::new().open(Duration::ZERO)
}

fn snapshot(puts: u8) -> Vec<u8> {
    let grant = Command {
        lease_grant: Some(LeaseGrantRequest { id: 5, ttl: 60 }),
        ..Command::default()
    };
    let puts = (0..puts).map(|number| Command {
        put: Some(PutRequest {
            key: vec![b'a' + number % 2].into(),
            lease: 5,
            ..PutRequest::default()
        }),
        ..Command::default()
    });
    let engine = engine();
    let batch = {
        let view = engine.view();
        let mut state = Overlay::new(&*view);
        for command in std::iter::once(grant).chain(puts) {
            apply(&mut state, &command).expect("memory works");
        }
        state.into_batch()
    };
    engine.write(&batch).expect("memory works");
    let origin = Origin {
        index: 7,
        term: 1,
        members: Vec::new(),
    };
    let view = engine.view();
    let mut file = Vec::new();
    let written = Export::plan(&*view, &origin, || true).and_then(|export| export.write(&mut file));
    written.expect("memory works");
    file
}

struct Restored(MemoryEngine);

impl kvstore_backup::Target for Restored {
    type Error = StorageError;

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.0.write(batch)
    }

    fn view(&self) -> Box<dyn Read + '_> {
        self.0.view()
    }
}
