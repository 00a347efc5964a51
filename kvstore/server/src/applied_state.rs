//! Reads and writes the id of the last applied log entry and the membership, which are stored with the state.

use bytes::Bytes;
use kvstore_core::{APPLIED_KEY, MemberId, Overlay, Space, remove_member};
use prost::Message as _;
use proto::raftpb::{Applied, StoredMembership};
use std::collections::BTreeSet;

pub use kvstore_storage::applied as read;

/// Records the last applied log id and the membership in the same batch as the applied changes.
pub fn write(state: &mut Overlay<'_>, applied: &Applied) {
    state.put(Space::Meta, APPLIED_KEY, Bytes::from(applied.encode_to_vec()));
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
    use super::{read, write};
    use kvstore_core::{APPLIED_KEY, Batch, Overlay, Space};
    use kvstore_storage::{Engine as _, MemoryDisk};
    use proto::raftpb::{Applied, LogId, Membership, StoredMembership, Voters};
    use std::time::Duration;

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
