//! Turns the directory of a stopped member into the only member of a new cluster with the same data.
//! `trireme restore` and `trireme server reset-quorum` do this; etcd has no counterpart.
//!
//! Invariants:
//! - Cluster and member get random ids, so no message of a former member is mistaken for one of
//!   the new cluster.
//! - The new revision is higher than any that the former cluster or an earlier recovery has used,
//!   and all earlier revisions count as compacted. The highest used revision is unknown, so the
//!   new one is derived from the clock.
//! - The whole log is applied, because an entry that only this member has may have been acknowledged.
//! - After an interruption, the member doesn't start until the recovery has been repeated.

use crate::applied_state;
use crate::background_tasks::publication;
use crate::config::{DataDir, MemberConfig};
use crate::identity::{load_identity, save_identity};
use crate::store::{Committed, Store};
use kvstore_core::{
    ClusterId, Command, MemberId, Meta, Overlay, ReadError, Rejection, Revision, alarms, member_attributes,
    recovered_at, remove_member, skip_to_revision, stops_member, write_recovered_at,
};
use kvstore_storage::{Depth, Engine, RaftLog, StorageError, holds_store};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, PutRequest};
use proto::raftpb::entry::Payload;
use proto::raftpb::{self, Identity, LogId, Standing};
use std::sync::Arc;
use support::{Bug, Env};

/// The least that a recovery adds to the revision if it already exceeds the current time in microseconds.
/// This is more revisions than a cluster writes between its last backup and its loss.
const BLIND_STEP: i64 = 1_000_000_000;
/// How many bytes of the log are applied at once.
const PAGE: usize = 4 << 20;

/// The ids of the new cluster and of the one that it replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Succession {
    pub cluster: ClusterId,
    pub replaced: ClusterId,
}

/// The only member of the new cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recovered {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub revision: Revision,
    /// Whether the member had a CORRUPT alarm. The recovery clears all alarms.
    pub was_corrupt: bool,
}

/// Why a recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("the data directory contains no cluster data to recover")]
    Empty,
    #[error("the initial cluster doesn't name this member, {0:?}")]
    NotNamed(String),
    #[error("the store rejected a write that the recovery needs: {0}")]
    Rejected(Rejection),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// Makes the stopped member of `config` the only member of a new cluster.
/// The puts that `stamp` returns are stored before the member serves its first request.
///
/// # Errors
/// When the member is running or has never had data, or the disk fails.
pub fn recover(
    config: &MemberConfig,
    env: &Env,
    stamp: impl FnOnce(Succession) -> Vec<PutRequest>,
) -> Result<Recovered, RecoveryError> {
    let myself = config
        .initial_cluster
        .iter()
        .find(|peer| peer.name == config.name);
    let myself = myself.ok_or_else(|| RecoveryError::NotNamed(config.name.clone()))?;
    let engine = open(config)?;
    let log = RaftLog::open(&engine)?;
    let former = load_identity(&*engine)?.filter(|identity| identity.standing() != Standing::Fresh);
    let former = former.filter(|_| log.last().or(log.purged()).is_some());
    let former = former.ok_or(RecoveryError::Empty)?;
    let predecessor = raftpb::Predecessor {
        cluster: former.cluster,
        last_log: log.last().or(log.purged()),
    };
    let retired = Identity {
        standing: Standing::Removed.into(),
        ..former.clone()
    };
    save_identity(&*engine, &retired)?;
    apply_log(
        &Store::open(Arc::clone(&engine), config.auth_token_ttl, env.injected_bug)?
            .with_memory(config.memory),
        &log,
    )?;

    let keeps_identity = env.injected_bug.is(Bug::RestoreKeepsIdentity);
    let id = |former: u64| {
        if keeps_identity {
            former
        } else {
            env.random.u64().max(1)
        }
    };
    let cluster = ClusterId(id(former.cluster));
    let member = MemberId(id(former.member));
    let mut peer_urls = myself.peer_urls.clone();
    peer_urls.sort_unstable();
    let node = raftpb::Member {
        id: member.0,
        name: config.name.clone(),
        peer_urls,
        ..raftpb::Member::default()
    };

    let view = engine.view();
    let mut state = Overlay::new(&*view);
    let was_corrupt = stops_member(&alarms(&state)?, MemberId(former.member));
    let replaced = ClusterId(former.cluster);
    amend(&mut state, stamp(Succession { cluster, replaced }))?;
    let floor = next_revision(Meta::read(&state)?.revision, env.clock.now().as_microsecond());
    if !env.injected_bug.is(Bug::RevisionsReused) {
        skip_to_revision(&mut state, floor);
    }
    let at = floor.0.max(recovered_at(&state)?.saturating_add(1));
    write_recovered_at(&mut state, at);
    if !keeps_identity {
        for (id, _) in member_attributes(&state)? {
            remove_member(&mut state, id);
        }
    }
    publish(&mut state, member, config)?;
    let start = start_alone(&mut state, &log, &node)?;
    let revision = Meta::read(&state)?.revision;
    let batch = state.into_batch();
    drop(view);
    engine.write(&batch)?;
    engine.sync()?;

    // Purge the log, so that members that join later receive a snapshot. No log entry leads to this state.
    log.purge(start)?;
    log.set_vote(raftpb::Vote {
        leader: Some(raftpb::LeaderId {
            term: start.term,
            node: member.0,
        }),
        committed: false,
    })?;
    log.sync()?;
    let identity = Identity {
        incarnation: former.incarnation,
        standing: Standing::Founder.into(),
        cluster: cluster.0,
        member: member.0,
        initial: vec![node],
        predecessor: Some(predecessor),
        ..Identity::default()
    };
    save_identity(&*engine, &identity)?;
    Ok(Recovered {
        cluster,
        member,
        revision,
        was_corrupt,
    })
}

/// The revision at which a recovered store continues: the current time in microseconds. No store writes a
/// million revisions a second, so a revision that starts at or below that time never overtakes it.
fn next_revision(revision: Revision, now_microseconds: i64) -> Revision {
    if now_microseconds > revision.0 {
        Revision(now_microseconds)
    } else {
        // The clock is behind, or was ahead at an earlier recovery. A share of its time still keeps two
        // recoveries from one backup apart, unless the store writes over 10,000 revisions a second.
        let step = BLIND_STEP + now_microseconds.max(0) / 100;
        Revision(revision.0.saturating_add(step))
    }
}

fn open(config: &MemberConfig) -> Result<Arc<dyn Engine>, RecoveryError> {
    Ok(match &config.data_dir {
        DataDir::Directory(path, _) if !holds_store(path) => return Err(RecoveryError::Empty),
        DataDir::Directory(path, backend) => {
            let (store, _) = backend.verify(path, config.log_dir.as_deref(), Depth::Whole)?;
            store.open()?
        }
        #[cfg(feature = "simulation")]
        DataDir::Simulated(disk, latency) => Arc::new(disk.open(*latency)),
    })
}

/// Applies all entries, committed or not. Membership changes and checkpoints are skipped, because they
/// concern the former cluster.
fn apply_log(store: &Store, log: &RaftLog) -> Result<(), StorageError> {
    loop {
        let applied = applied_state::read(&*store.view())?.log_id;
        let entries = log.read(applied.map_or(0, |id| id.index + 1), u64::MAX, PAGE)?;
        if entries.is_empty() {
            return Ok(());
        }
        let decode = |entry: raftpb::Entry| {
            let id = entry.id.unwrap_or_default();
            let Some(Payload::Command(bytes)) = entry.payload else {
                return (id, Committed::Blank);
            };
            match Committed::command(id, bytes) {
                Committed::Command(command) if command.checkpoint.is_some() => (id, Committed::Blank),
                committed => (id, committed),
            }
        };
        store.apply(entries.into_iter().map(decode).collect(), drop)?;
    }
}

/// Clears the alarms, which name former members, and applies `puts`.
fn amend(state: &mut Overlay<'_>, puts: Vec<PutRequest>) -> Result<(), RecoveryError> {
    let disarming = alarms(state)?.into_iter().map(|alarm| Command {
        alarm: Some(AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        }),
        ..Command::default()
    });
    let writing = puts.into_iter().map(|put| Command {
        put: Some(put),
        ..Command::default()
    });
    for command in disarming.chain(writing) {
        let applied = kvstore_core::apply(state, &command)?;
        applied.reply.map_err(RecoveryError::Rejected)?;
        if let Some(stored) = kvstore_core::StoredBytes::read(state)? {
            kvstore_core::write_added(state, stored.added + applied.changes.stored_bytes);
        }
    }
    Ok(())
}

/// Stores the member's name and client URLs, so that no client gets a member list without an address.
fn publish(state: &mut Overlay<'_>, member: MemberId, config: &MemberConfig) -> Result<(), RecoveryError> {
    let applied = kvstore_core::apply(state, &publication(member, config))?;
    applied.reply.map(drop).map_err(RecoveryError::Rejected)
}

/// Marks the state as applied up to a new entry after the end of the log, with `node` as the only member.
/// Returns that entry's id.
fn start_alone(state: &mut Overlay<'_>, log: &RaftLog, node: &raftpb::Member) -> Result<LogId, ReadError> {
    let last = applied_state::read(state)?.log_id.unwrap_or_default();
    let voted = log.vote().and_then(|vote| vote.leader).unwrap_or_default();
    let start = LogId {
        term: last.term.max(voted.term) + 1,
        index: last.index + 1,
    };
    let membership = raftpb::Membership {
        configs: vec![raftpb::Voters { ids: vec![node.id] }],
        members: vec![node.clone()],
    };
    let applied = raftpb::Applied {
        log_id: Some(start),
        membership: Some(raftpb::StoredMembership {
            log_id: Some(start),
            membership: Some(membership),
        }),
    };
    applied_state::write(state, &applied);
    Ok(start)
}

#[cfg(test)]
mod tests {
    use super::{Recovered, RecoveryError, next_revision, recover};
    use crate::config::{ClusterPeer, DataDir, MemberConfig};
    use crate::identity::load_identity;
    use crate::restored::bootstrap_restored_cluster;
    use kvstore_core::{Command, Meta, Revision, recovered_at};
    use kvstore_storage::{Engine, MemoryDisk, RaftLog};
    use prost::Message as _;
    use proto::etcdserverpb::PutRequest;
    use proto::raftpb::{Entry, Identity, LogId, Standing, entry};
    use std::sync::Arc;
    use std::time::Duration;
    use support::Env;

    fn config(disk: &MemoryDisk) -> MemberConfig {
        let peer = |name: &str| ClusterPeer::new(name, format!("http://{name}:2380"));
        MemberConfig {
            initial_cluster: ["a", "b", "c"].map(peer).into(),
            ..MemberConfig::single("a", DataDir::Simulated(disk.clone(), Duration::ZERO), "a:2379")
        }
    }

    fn open(disk: &MemoryDisk) -> Arc<dyn Engine> {
        Arc::new(disk.open(Duration::ZERO))
    }

    fn put(key: &'static str) -> PutRequest {
        PutRequest {
            key: key.into(),
            ..PutRequest::default()
        }
    }

    /// A member of three, with a write in its log that it hasn't applied.
    fn survivor() -> (MemoryDisk, Identity) {
        let disk = MemoryDisk::new();
        let engine = open(&disk);
        bootstrap_restored_cluster(&engine, "t", &config(&disk).initial_cluster, "a").unwrap();
        let command = Command {
            put: Some(put("acknowledged")),
            ..Command::default()
        };
        let log = RaftLog::open(&engine).unwrap();
        let entry = Entry {
            id: Some(LogId { term: 1, index: 2 }),
            payload: Some(entry::Payload::Command(command.encode_to_vec().into())),
        };
        log.append([entry]).unwrap();
        log.sync().unwrap();
        (disk, load_identity(&*engine).unwrap().unwrap())
    }

    fn recovered(disk: &MemoryDisk) -> Recovered {
        recover(&config(disk), &Env::production(), |_| vec![put("stamp")]).unwrap()
    }

    #[test]
    fn a_survivor_keeps_its_whole_log_and_gets_another_identity() {
        let (disk, former) = survivor();
        let new = recovered(&disk);
        assert!(new.cluster.0 != former.cluster && new.member.0 != former.member);
        assert_eq!(disk.keys(kvstore_core::Space::Live), ["acknowledged", "stamp"]);
        let engine = open(&disk);
        let identity = load_identity(&*engine).unwrap().unwrap();
        assert_eq!(
            (identity.standing(), identity.cluster),
            (Standing::Founder, new.cluster.0)
        );
        let published = kvstore_core::member_attributes(&*engine.view()).unwrap();
        assert_eq!(published[0].1.client_urls, config(&disk).client_advertise);
        let meta = Meta::read(&*engine.view()).unwrap();
        assert_eq!((meta.revision, meta.compacted), (new.revision, new.revision));
        assert_eq!(recovered_at(&*engine.view()).unwrap(), new.revision.0);
    }

    #[test]
    fn the_same_data_recovered_again_is_another_cluster_at_a_higher_revision() {
        let first = recovered(&survivor().0);
        let second = recovered(&survivor().0);
        assert_ne!(first.cluster, second.cluster);
        assert!(first.revision < second.revision);
    }

    #[test]
    fn the_revision_rises_even_if_the_clock_is_behind() {
        assert_eq!(next_revision(Revision(500), 7_000_000), Revision(7_000_000));
        assert_eq!(next_revision(Revision(7_000_000), 500), Revision(1_007_000_005));
    }

    #[test]
    fn two_recoveries_of_a_revision_from_the_future_do_not_meet() {
        let now = 1_800_000_000_000_000;
        let [first, a_minute_later] =
            [now, now + 60_000_000].map(|time| next_revision(Revision(now * 2), time));
        assert_eq!(a_minute_later.0 - first.0, 600_000);
    }

    #[test]
    fn an_empty_folder_is_not_recovered() {
        let rejected = recover(&config(&MemoryDisk::new()), &Env::production(), |_| Vec::new());
        std::assert_matches!(rejected, Err(RecoveryError::Empty));
    }
}
