//! Reads and writes the id of the last applied log entry and the membership, which are stored with the state.

use bytes::Bytes;
use kvstore_core::{APPLIED_KEY, MemberId, Overlay, Read as _, ReadError, Space, remove_member};
use prost::Message as _;
use proto::raftpb::{Applied, LogId, StoredMembership};
use std::collections::BTreeSet;

pub use kvstore_storage::applied as read;

/// Records the last applied log id and the membership in the same batch as the applied changes.
pub fn write(state: &mut Overlay<'_>, applied: &Applied) {
    state.put(Space::Meta, APPLIED_KEY, Bytes::from(applied.encode_to_vec()));
}

/// An [`Applied`] whose membership stays encoded.
#[derive(prost::Message)]
struct Progress {
    #[prost(message, optional, tag = "1")]
    log_id: Option<LogId>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    membership: Option<Bytes>,
}

/// Records the last applied log id, and keeps the membership.
pub fn advance(state: &mut Overlay<'_>, log_id: LogId) -> Result<(), ReadError> {
    let record = state.get(Space::Meta, APPLIED_KEY)?.unwrap_or_default();
    let mut progress = Progress::decode(record).map_err(|error| ReadError::corrupt(Space::Meta, error))?;
    progress.log_id = Some(log_id);
    state.put(Space::Meta, APPLIED_KEY, progress.encode_to_vec());
    Ok(())
}

/// Records the members that are in `before` but not in `after` as permanently removed.
pub fn record_removals(state: &mut Overlay<'_>, before: Option<&StoredMembership>, after: &StoredMembership) {
    let ids = |stored: &StoredMembership| -> BTreeSet<MemberId> {
        let members = stored
            .membership
            .iter()
            .flat_map(|membership| &membership.members);
        members.map(|member| MemberId(member.id)).collect()
    };
    let before = before.map(ids).unwrap_or_default();
    for id in before.difference(&ids(after)) {
        remove_member(state, *id);
    }
}

#[cfg(test)]
mod tests {
    use super::{advance, read, write};
    use kvstore_core::{APPLIED_KEY, Batch, Overlay, Space};
    use kvstore_storage::{Engine as _, MemoryDisk};
    use proto::raftpb::{Applied, LogId, Membership, StoredMembership, Voters};
    use std::time::Duration;

    #[test]
    fn advancing_keeps_the_membership() {
        let engine = MemoryDisk::new().open(Duration::ZERO);
        let view = engine.view();
        let mut state = Overlay::new(&*view);
        let [old, new] = [7, 700].map(|index| LogId { term: 3, index });
        let stored = StoredMembership {
            log_id: Some(old),
            membership: Some(Membership::default()),
        };
        for membership in [None, Some(StoredMembership::default()), Some(stored)] {
            let mut applied = Applied {
                log_id: Some(old),
                membership,
            };
            write(&mut state, &applied);
            advance(&mut state, new).unwrap();
            applied.log_id = Some(new);
            assert_eq!(read(&state).unwrap(), applied);
        }
    }

    #[test]
    fn a_damaged_record_is_refused_or_read_and_never_panics() {
        let engine = MemoryDisk::new().open(Duration::ZERO);
        let applied = Applied {
            log_id: Some(LogId { term: 3, index: 700 }),
            membership: Some(StoredMembership {
                log_id: None,
                membership: Some(Membership {
                    configs: vec![Voters { ids: vec![1, 2, 3] }],
                    ..Membership::default()
                }),
            }),
        };
        let view = engine.view();
        let mut state = Overlay::new(&*view);
        write(&mut state, &applied);
        let batch = state.into_batch();
        drop(view);
        engine.write(&batch).unwrap();
        assert_eq!(read(&*engine.view()).unwrap(), applied);
        let record = engine.view().get(Space::Meta, APPLIED_KEY).unwrap().unwrap();
        let mut rejected = 0;
        for at in 0..record.len() {
            for bit in 0..8 {
                let mut damaged = record.to_vec();
                damaged[at] ^= 1 << bit;
                let mut batch = Batch::default();
                batch.put(Space::Meta, APPLIED_KEY, damaged);
                engine.write(&batch).unwrap();
                if let Err(error) = read(&*engine.view()) {
                    assert!(error.to_string().contains("corrupt record in meta"), "{error}");
                    rejected += 1;
                }
            }
        }
        assert!(rejected > 0);
    }
}
