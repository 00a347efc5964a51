//! Members as simulated processes: the members are real, and created again at every boot.

use crate::history::now;
use kvstore_server::{ClusterPeer, DataDir, Member, MemberConfig, MemberError};
use kvstore_storage::{MemoryDisk, StorageError};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio_util::sync::CancellationToken;

/// Names for the largest store.
pub const NAMES: [&str; 5] = ["store-1", "store-2", "store-3", "store-4", "store-5"];

/// The fewest entries that a seed lets members keep.
pub const SHORT_LOG: u64 = 50;

/// Why a boot of a host ended without a power failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exit {
    /// It was asked to stop.
    Asked,
    /// Its member was removed from the cluster.
    Removed,
    /// Its member wasn't admitted, because the cluster has no member with its peer URLs.
    NotListed,
    /// Its member didn't start, because all or part of the Raft log is gone.
    LostLog(String),
    /// It stopped by itself, for any other reason.
    Own(String),
}

impl Exit {
    /// Classifies the error with which a member has stopped.
    pub fn from_error(error: anyhow::Error) -> Self {
        let text = format!("at {:?}: {error:#}", now());
        match error.downcast_ref() {
            Some(MemberError::Removed) => Self::Removed,
            Some(MemberError::NotListed { .. }) => Self::NotListed,
            Some(MemberError::Storage(
                StorageError::LostLog { .. } | StorageError::MissingLogFile(_) | StorageError::Gap { .. },
            )) => Self::LostLog(text),
            _ => Self::Own(text),
        }
    }
}

/// Hosts that have stopped.
#[derive(Debug, Clone, Default)]
pub struct Exits(Arc<Mutex<Vec<(&'static str, Exit)>>>);

impl Exits {
    /// Records that `host` has stopped, and why.
    pub fn push(&self, host: &'static str, why: Exit) {
        self.0.lock().push((host, why));
    }

    /// The hosts that have stopped since the last call.
    pub fn take(&self) -> Vec<(&'static str, Exit)> {
        std::mem::take(&mut self.0.lock())
    }
}

/// Asks a host to stop, as SIGTERM does. All clones belong to the same host.
#[derive(Debug, Clone, Default)]
pub struct Terminator(Arc<Mutex<CancellationToken>>);

impl Terminator {
    /// Returns a token for a new boot. It is cancelled when the host is asked to stop.
    pub fn boot(&self) -> CancellationToken {
        let token = CancellationToken::new();
        *self.0.lock() = token.clone();
        token
    }

    /// Asks the current boot to stop.
    pub fn ask(&self) {
        self.0.lock().cancel();
    }
}

/// Members that are being replaced. Connects their operator with the simulation that owns the machines.
/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Replacements {
    under_way: Arc<Mutex<BTreeMap<&'static str, Replacement>>>,
    learners: Arc<Mutex<BTreeSet<&'static str>>>,
}

/// The progress of a replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Replacement {
    /// The member stops when it learns that it was removed. Until then, it is a member like the others.
    Retired,
    /// The cluster expects a new member in its place.
    Admitted,
}

impl Replacements {
    /// From now on, `member` may be removed at any time.
    pub fn retire(&self, member: &'static str) {
        self.with(|all| all.insert(member, Replacement::Retired));
    }

    /// The cluster has a place for a new `member`.
    pub fn admit(&self, member: &'static str) {
        self.with(|all| all.insert(member, Replacement::Admitted));
    }

    /// Records whether the new `member` is waiting for its promotion.
    pub fn set_learner(&self, member: &'static str, is_learner: bool) {
        let mut learners = self.learners.lock();
        if is_learner {
            learners.insert(member);
        } else {
            learners.remove(member);
        }
    }

    /// Whether `member` may still be a learner, which is no part of a majority.
    pub fn is_learner(&self, member: &str) -> bool {
        let learners = self.learners.lock();
        learners.contains(member)
    }

    /// Whether `member` may already have been removed.
    pub fn is_retired(&self, member: &str) -> bool {
        self.with(|all| all.contains_key(member))
    }

    pub fn is_empty(&self) -> bool {
        self.with(|all| all.is_empty())
    }

    /// Members to be started with an empty disk. From now on, they are members like the others.
    pub fn take_admitted(&self) -> Vec<&'static str> {
        self.with(|all| {
            let admitted = all.extract_if(.., |_, replacement| *replacement == Replacement::Admitted);
            admitted.map(|(member, _)| member).collect()
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut BTreeMap<&'static str, Replacement>) -> T) -> T {
        act(&mut self.under_way.lock())
    }
}

/// The configuration of a member, the same at every boot.
#[derive(Clone)]
pub struct MemberOptions {
    pub name: &'static str,
    pub members: &'static [&'static str],
    pub disk: MemoryDisk,
    /// The duration of a sync.
    pub sync: Duration,
    pub snapshot_entries: u64,
    /// The longest election timeout, if it isn't the default.
    pub election: Option<Duration>,
    pub lease_reads: bool,
    pub terminator: Terminator,
}

/// Runs one boot of a member. Never fails: a member that stops is recorded in `exits`.
pub async fn live(options: MemberOptions, env: Env, exits: Exits) {
    let name = options.name;
    let initial_cluster = options
        .members
        .iter()
        .map(|name| ClusterPeer::new(*name, format!("http://{name}:2380")));
    let mut config = MemberConfig {
        peer_listen: Some(format!("{name}:2380")),
        initial_cluster: initial_cluster.collect(),
        snapshot_entries: options.snapshot_entries,
        lease_reads: options.lease_reads,
        ..MemberConfig::single(
            name,
            DataDir::Simulated(options.disk, options.sync),
            &format!("{name}:2379"),
        )
    };
    // With the shortest logs, the count alone rules, as with an explicit `--snapshot-count`.
    if options.snapshot_entries <= SHORT_LOG {
        config.log_bytes = 0;
        // These members also write each revision of several events in pieces.
        config.memory.piece = 512;
    }
    if let Some(election) = options.election {
        config.heartbeat = election / 10;
        config.election_timeout = election;
    }
    let asked = options.terminator.boot();
    let outcome = match Member::new(config, env) {
        Ok(member) => member.run(asked.clone()).await,
        Err(error) => Err(error),
    };
    let why = match outcome {
        Ok(()) if asked.is_cancelled() => Exit::Asked,
        Ok(()) => Exit::Own(format!("at {:?} without being asked", now())),
        Err(error) => Exit::from_error(error.into()),
    };
    exits.push(name, why);
}
