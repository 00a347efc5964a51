//! Members that were removed from the cluster. Their ids are never used again (etcd
//! `server/etcdserver/api/membership`, bucket `members_removed`).

use crate::ids::MemberId;
use crate::meta;
use crate::overlay::Overlay;
use crate::read::{Read, ReadError, Space};
use bytes::Bytes;

const REMOVED: &[u8] = b"removed_member/";

/// Whether the member with this id was removed.
pub fn is_removed_member(view: &dyn Read, id: MemberId) -> Result<bool, ReadError> {
    Ok(view.get(Space::Meta, &key(id))?.is_some())
}

/// Records the removal of a member and deletes its attributes.
pub fn remove_member(state: &mut Overlay<'_>, id: MemberId) {
    state.put(Space::Meta, key(id), Bytes::new());
    meta::delete_member_attributes(state, id);
}

fn key(id: MemberId) -> Vec<u8> {
    [REMOVED, &id.0.to_be_bytes()].concat()
}
