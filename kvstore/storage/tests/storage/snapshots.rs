//! The two forms of a snapshot.

#![allow(clippy::unwrap_used)]

use kvstore_core::{Batch, Command, Overlay, Space, apply};
use kvstore_storage::{
    Engine, MemoryDisk, MemoryEngine, Packing, StagedState, StateDigest, StorageError, each_state_chunk,
};
use prost::Message as _;
use proto::etcdserverpb::PutRequest;
use std::sync::Arc;
use std::time::Duration;

/// Copies the state of `source` through a snapshot, compares the copy, and returns the number of bytes sent.
pub fn copy(source: &dyn Engine, packing: Packing) -> Result<usize, StorageError> {
    let mut staged = StagedState::begin(Arc::new(empty()), packing)?;
    let mut bytes = 0;
    let sent = each_state_chunk(&*source.view(), packing, |chunk| {
        bytes += chunk.encoded_len();
        staged.add(chunk)
    })?;
    staged.check(sent)?;
    assert_eq!(plain_digest(&*staged.promote()?), plain_digest(source));
    Ok(bytes)
}

fn empty() -> MemoryEngine {
    MemoryDisk::new().open(Duration::ZERO)
}

fn plain_digest(engine: &dyn Engine) -> StateDigest {
    each_state_chunk::<StorageError>(&*engine.view(), Packing::Plain, |_| Ok(())).unwrap()
}

fn state_with(value: Vec<u8>) -> MemoryEngine {
    let engine = empty();
    let put = PutRequest {
        key: "key".into(),
        value: value.into(),
        ..PutRequest::default()
    };
    let command = Command {
        put: Some(put),
        ..Command::default()
    };
    let view = engine.view();
    let mut state = Overlay::new(&*view);
    apply(&mut state, &command).unwrap();
    engine.write(&state.into_batch()).unwrap();
    drop(view);
    engine
}

fn overwrite_live(engine: &dyn Engine) {
    let mut batch = Batch::default();
    batch.put(Space::Live, "key", "other");
    engine.write(&batch).unwrap();
}

#[test]
fn a_packed_snapshot_has_each_value_once_and_compressed() {
    let noise = (0..300_000_u32).flat_map(|number| crc32c::crc32c(&number.to_le_bytes()).to_le_bytes());
    let noise = state_with(noise.collect());
    assert!(copy(&noise, Packing::Plain).unwrap() > 2_400_000);
    assert!(copy(&noise, Packing::Packed).unwrap() < 1_220_000);
    assert!(copy(&state_with(vec![0; 1_200_000]), Packing::Packed).unwrap() < 10_000);
}

#[test]
fn a_live_key_that_contradicts_the_history_needs_a_plain_snapshot() {
    let source = state_with(b"value".to_vec());
    overwrite_live(&source);
    copy(&source, Packing::Packed).unwrap_err();
    copy(&source, Packing::Plain).unwrap();
}

#[test]
fn a_plain_snapshot_has_the_digest_that_0_4_0_expects() {
    let source = empty();
    overwrite_live(&source);
    let lengths = [3_u64, 3, 5].map(u64::to_le_bytes);
    let checksum = crc32c::crc32c(&[lengths.as_flattened(), b"keyother"].concat());
    assert_eq!(plain_digest(&source), StateDigest { records: 1, checksum });
}
