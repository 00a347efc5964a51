//! The traits through which this crate reads an ordered key-value store, and the types of the
//! writes that it returns.

use bytes::Bytes;

/// A separate, ordered key space of the store, like a bucket in etcd's database or a column
/// family in RocksDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Space {
    /// Metadata of the state machine: revisions, alarms, member attributes, the applied log id.
    Meta,
    /// Every stored event, ordered by `(revision, sub)`.
    History,
    /// Every stored event, ordered by `(key, revision descending)`; refers to `History`.
    Keys,
    /// The newest version of every live key.
    Live,
    /// The number of live keys in each bucket of the key space.
    Counts,
    Leases,
    /// `(lease, key)` for every live key with a lease.
    LeaseKeys,
    /// Raft log entries by index, in stores of format 1. Later formats keep the log in files.
    Log,
    /// Local data that isn't replicated: the member's identity, the format version and the deadlines of leases.
    RaftState,
}

impl Space {
    pub const ALL: [Self; 9] = [
        Self::Meta,
        Self::History,
        Self::Keys,
        Self::Live,
        Self::Counts,
        Self::Leases,
        Self::LeaseKeys,
        Self::Log,
        Self::RaftState,
    ];
    /// The spaces of the replicated state, which are the content of a snapshot.
    pub const STATE: [Self; 7] = [
        Self::Meta,
        Self::History,
        Self::Keys,
        Self::Live,
        Self::Counts,
        Self::Leases,
        Self::LeaseKeys,
    ];

    /// A stable name, used on disk.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::History => "history",
            Self::Keys => "keys",
            Self::Live => "live",
            Self::Counts => "counts",
            Self::Leases => "leases",
            Self::LeaseKeys => "lease_keys",
            Self::Log => "log",
            Self::RaftState => "raft_state",
        }
    }

    /// A stable number, used in snapshots and as an array index.
    pub const fn number(self) -> usize {
        self as usize
    }
}

/// A change to a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    pub space: Space,
    pub key: Bytes,
    /// `None` deletes the key.
    pub value: Option<Bytes>,
}

/// Changes that take effect completely or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch(pub Vec<Write>);

impl Batch {
    pub fn put(&mut self, space: Space, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.0.push(Write {
            space,
            key: key.into(),
            value: Some(value.into()),
        });
    }

    pub fn delete(&mut self, space: Space, key: impl Into<Bytes>) {
        self.0.push(Write {
            space,
            key: key.into(),
            value: None,
        });
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The store couldn't be read or contains invalid data. This is never the client's fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("failed to read the store: {0}")]
    Io(String),
    #[error("corrupt record in {space}: {what}")]
    Corrupt { space: &'static str, what: String },
    /// The read has used up the budget of a [`crate::BoundedRead`].
    #[error("the read exceeded its budget of bytes and was interrupted")]
    Interrupted,
}

impl ReadError {
    pub fn corrupt(space: Space, what: impl ToString) -> Self {
        Self::Corrupt {
            space: space.name(),
            what: what.to_string(),
        }
    }
}

/// A consistent view: reading a key twice returns the same value.
pub trait Read {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Creates a cursor over `space`. It has no position until the first seek.
    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_>;

    /// Like [`Read::cursor`], for full scans. The scanned data isn't added to the cache, where it would
    /// displace frequently used data.
    fn scan(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.cursor(space)
    }
}

/// A state that shows what is written to it, while the store's readers don't see that yet.
pub trait Draft: Read {
    /// # Errors
    /// When the disk fails; the member must stop then.
    fn write(&mut self, batch: &Batch) -> Result<(), ReadError>;
}

/// A position in one space.
pub trait Cursor {
    /// Moves to the first entry whose key is at or after `key`.
    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError>;

    /// Moves to the last entry whose key is at or before `key`. Afterwards, only [`Cursor::entry`],
    /// [`Cursor::retreat`] and another seek are allowed.
    fn seek_back(&mut self, key: &[u8]) -> Result<(), ReadError>;

    /// Moves to the previous entry, after [`Cursor::seek_back`].
    fn retreat(&mut self) -> Result<(), ReadError>;

    /// Moves to the next entry. A cursor without a position keeps none.
    fn advance(&mut self) -> Result<(), ReadError>;

    /// The key and value at this position; `None` past the end.
    fn entry(&self) -> Option<(&[u8], &[u8])>;

    /// Like [`Cursor::entry`], for a caller that doesn't read the value.
    fn key(&self) -> Option<&[u8]> {
        self.entry().map(|(key, _)| key)
    }
}
