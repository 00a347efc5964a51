//! The pure core of the store: multi-version state, transactions, leases, compaction, watch matching.
//!
//! Invariants:
//! - Everything is a function of an ordered key-value view ([`Read`]) and a request. Writes are returned as a
//!   [`Batch`], events as values. There is no clock, no randomness, no I/O and no async code.
//! - [`apply`] is deterministic: members that apply the same commands have the same state.
//! - The semantics follow etcd v3 (`server/etcdserver/apply*`, `server/storage/mvcc`), including
//!   error messages.

mod alarm;
mod apply;
mod archive;
mod auth;
mod bounded_read;
mod command;
mod compaction;
mod compare;
mod count;
mod encoding;
mod gate;
mod hash;
mod history;
mod ids;
mod intervals;
mod key_range;
mod lease;
mod meta;
mod mutation;
mod newest;
mod overlay;
mod page_counts;
mod past;
mod pieces;
mod quota;
mod range;
mod read;
mod rehearsal;
mod rejection;
mod removed_member;
mod request_check;
mod response;
mod response_memory;
mod revision;
mod txn;
mod usage;
mod verdict;
mod watch_index;
mod work_limit;

pub use alarm::{ALARM_CORRUPT, ALARM_NOSPACE, alarms, stops_member};
pub use apply::{Applied, apply};
pub use archive::{
    StoredEvent, StoredMeta, each_event, each_lease, restore_derived, restore_event, restore_meta,
};
pub use auth::{
    AuthState, Authorizer, Identity, PermissionCache, StoredAuth, User, auth_state, credentials,
    restore_auth, role_names, role_permissions, user, user_names,
};
pub use bounded_read::BoundedRead;
pub use command::{Command, decode_command, is_read_only, may_take_long};
pub use compaction::{CompactionStep, VisitedPuts, compaction_step};
pub use gate::Gate;
pub use hash::{Crc, OnSlice, STATE_HASH_DEFINITION, hash_kv, state_hash};
pub use history::{HistoryPage, PageLimits, RevisionPart, history_page, revision_part};
pub use ids::{ClusterId, LeaseId, MemberId, MemberIds};
pub use key_range::KeyRange;
pub use lease::{LeaseRecord, MAX_LEASE_TTL, MIN_LEASE_TTL, effective_ttl, lease, lease_keys, restore_lease};
pub use meta::{
    APPLIED_KEY, FORMAT, MemberAttributes, Meta, compaction_done, member_attributes, recovered_at,
    skip_to_revision, write_recovered_at,
};
pub use mutation::Changes;
pub use newest::{NewestVersions, live_record};
pub use overlay::Overlay;
pub use page_counts::PageCounts;
pub use pieces::undo_unfinished;
pub use quota::{Demand, LEASE_COST, put_cost, put_demand, txn_cost, txn_demand};
pub use range::{EncodedRange, Remainder, encoded_range, range, range_chunk, range_page};
pub use read::{Batch, Cursor, Draft, Read, ReadError, Space, Write};
pub use rehearsal::rehearse;
pub use rejection::{Code, Error, Rejection};
pub use removed_member::{is_removed_member, remove_member};
pub use request_check::{MAX_NESTING, check_delete, check_put, check_range, check_txn};
pub use response::Response;
pub use response_memory::{MAX_MESSAGE_BYTES, Reservation, ResponseMemory};
pub use revision::Revision;
pub use txn::read_only_txn;
pub use usage::{StoredBytes, event_bytes, write_added};
pub use verdict::{Verdict, compare_hashes};
pub use watch_index::WatchIndex;
pub use work_limit::needs_rehearsal;
