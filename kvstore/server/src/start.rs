//! Starts a member. The configuration and the data are checked and the ports are bound before the first
//! write, so a start that fails leaves the store's files as they were.
//!
//! Damage is never taken for absence. Only the tables of a large store are verified while it serves, and each
//! read checks its own blocks meanwhile.

use crate::access::Settings;
use crate::applied_state;
use crate::config::{DataDir, InitialState, ListenerSecurity, MemberConfig};
use crate::identity::{Epoch, is_unattached, load_identity};
use crate::member::{Listeners, OpenMember, listen};
use crate::member_error::MemberError;
use crate::member_list::MemberList;
use crate::membership::{
    IdentityStore, check_replaceable, force_new_cluster, founder, initial_ids, newest_membership,
};
use crate::peers::Peers;
use crate::raft::Runtime as Seeded;
use crate::repair::give_up_data;
use crate::store::Store;
use futures::future::BoxFuture;
use kvstore_core::{ClusterId, MemberId};
use kvstore_storage::{
    Depth, Engine, Inspected, LogBug, RaftLog, StorageError, StoreContents, SyncStyle, VerifiedStore,
    holds_store, set_store_aside,
};
use proto::raftpb::{Identity, Standing};
use std::collections::BTreeMap;
use std::sync::Arc;
use support::{Bug, Env, InjectedBug};
use tokio_util::sync::CancellationToken;

/// A member of a store.
pub struct Member {
    config: MemberConfig,
    env: Env,
    identity: Identity,
    ready: CancellationToken,
    data: Data,
}

enum Data {
    Verified(Box<dyn VerifiedStore>, Option<Box<Inspected>>),
    /// A simulated disk has no read-only mode.
    #[cfg(feature = "simulation")]
    Open(Box<OpenMember>),
}

impl Member {
    /// Locks and verifies the data directory. Nothing is written or served before [`Member::run`].
    ///
    /// # Errors
    /// When the configuration is contradictory, or the store is in use or damaged.
    pub fn new(config: MemberConfig, env: Env) -> Result<Self, MemberError> {
        Self::with_ready(config, env, CancellationToken::new())
    }

    fn with_ready(config: MemberConfig, env: Env, ready: CancellationToken) -> Result<Self, MemberError> {
        check_config(&config, &env)?;
        let (identity, data) = match &config.data_dir {
            DataDir::Directory(path, backend) => {
                // A new cluster gives up the other members' copies, so this one must be sound.
                let depth = if config.force_new_cluster {
                    Depth::Whole
                } else {
                    Depth::Bounded
                };
                let (store, contents) = backend.verify(path, config.log_dir.as_deref(), depth)?;
                let identity = contents
                    .as_ref()
                    .map(|contents| check_contents(&config, contents));
                let mut identity = identity.transpose()?.unwrap_or_default();
                if identity.standing() == Standing::Fresh {
                    identity.member = initial_ids(&config)?.member.0;
                }
                let log = contents.and_then(|contents| contents.log);
                (
                    identity,
                    Data::Verified(store, log.map(|log| Box::new(log.into_inspected()))),
                )
            }
            #[cfg(feature = "simulation")]
            DataDir::Simulated(disk, latency) => {
                let member = open(
                    config.clone(),
                    env.clone(),
                    Arc::new(disk.open(*latency)),
                    None,
                    ready.clone(),
                )?;
                (member.identity_store.identity(), Data::Open(Box::new(member)))
            }
        };
        Ok(Self {
            config,
            env,
            identity,
            ready,
            data,
        })
    }

    /// Like [`Member::new`], but first moves the store's files aside. The leader then replaces this member by
    /// one with a new id, so no vote or acknowledgement of the former one counts any more.
    ///
    /// # Errors
    /// When the member is running, or the others have no quorum without it. Nothing is moved then.
    pub async fn rejoin(mut config: MemberConfig, env: Env) -> Result<Self, MemberError> {
        check_config(&config, &env)?;
        check_replaceable(&config, &Peers::new(&config, &env)).await?;
        match &config.data_dir {
            DataDir::Directory(path, _) if holds_store(path) => {
                // Try the ports first, so that nothing is moved for a member that couldn't start.
                drop(bind(&config, &env).await?);
                let aside = set_store_aside(path, config.log_dir.as_deref())?;
                tracing::warn!(path = %aside.display(), "moved the store's files aside; remove them once the member is ready");
            }
            _ => {}
        }
        config.initial_state = InitialState::Join;
        Self::new(config, env)
    }

    /// This member's id. With an empty data directory, it can still change when the member joins.
    pub fn id(&self) -> MemberId {
        MemberId(self.identity.member)
    }

    /// The id of this member's cluster; `None` if it hasn't bootstrapped or joined one yet.
    pub fn cluster(&self) -> Option<ClusterId> {
        (!is_unattached(self.identity.standing())).then_some(ClusterId(self.identity.cluster))
    }

    /// A token that is cancelled once the member is ready: it has a leader and has caught up.
    pub fn ready(&self) -> CancellationToken {
        self.ready.clone()
    }

    /// Serves until `cancel` is cancelled, then transfers leadership and shuts down. The future is boxed, so
    /// that its machine code is generated in this crate and not in every program and test that runs a member.
    ///
    /// # Errors
    /// When a listener can't be opened, or the member has to stop because its disk failed.
    pub fn run(mut self, cancel: CancellationToken) -> BoxFuture<'static, Result<(), MemberError>> {
        Box::pin(async move {
            loop {
                let config = MemberConfig {
                    force_new_cluster: false,
                    ..self.config.clone()
                };
                let env = self.env.clone();
                let ready = self.ready();
                match self.run_once(cancel.clone()).await {
                    Err(MemberError::Superseded(committed)) => give_up_data(&config, committed).await?,
                    outcome => return outcome,
                }
                self = Self::with_ready(config, env, ready)?;
            }
        })
    }

    fn run_once(self, cancel: CancellationToken) -> BoxFuture<'static, Result<(), MemberError>> {
        let seed = self.env.random.u64();
        Box::pin(Seeded::scope(seed, async move {
            let (listeners, member) = match self.data {
                Data::Verified(store, log) => (
                    bind(&self.config, &self.env).await?,
                    open(self.config, self.env, store.open()?, log, self.ready)?,
                ),
                #[cfg(feature = "simulation")]
                Data::Open(member) => (Listeners::default(), *member),
            };
            member.run(listeners, cancel).await
        }))
    }
}

fn check_config(config: &MemberConfig, env: &Env) -> Result<(), MemberError> {
    let clients = config.all_client_listeners();
    if clients.is_empty() {
        return Err(MemberError::Config("no client listener is configured".to_owned()));
    }
    let secure = clients
        .iter()
        .any(|listener| listener.security != ListenerSecurity::Plain);
    if secure && config.client_tls.is_none() {
        return Err(MemberError::Config(
            "a client listener uses TLS, but no certificate is configured".to_owned(),
        ));
    }
    if config.peer_tls.is_none() && config.all_peer_listeners().iter().any(|listener| listener.tls) {
        return Err(MemberError::Config(
            "a peer listener uses TLS, but no certificate is configured".to_owned(),
        ));
    }
    Settings::new(config, env, SyncStyle::Thread)?;
    Ok(())
}

/// Checks that identity, state, log and vote belong together and to this member. Returns the identity.
fn check_contents(config: &MemberConfig, contents: &StoreContents) -> Result<Identity, MemberError> {
    let engine = &*contents.engine;
    let identity = load_identity(engine)?.unwrap_or_default();
    match (identity.standing(), &contents.log) {
        (Standing::Removed, _) => return Err(MemberError::Removed),
        (_, None) => {}
        (Standing::Fresh, Some(log)) => {
            check_no_orphan_log(log).map_err(|error| contents.outdated(&error.to_string()))?
        }
        (Standing::Founder | Standing::Admitted | Standing::Restored, Some(log)) => {
            check_vote(engine, log, InjectedBug::NONE)?;
            if !config.force_new_cluster {
                check_own_data(config, engine, log, &identity)?;
            }
        }
    }
    Ok(identity)
}

async fn bind(config: &MemberConfig, env: &Env) -> Result<Listeners, MemberError> {
    let mut addresses = Vec::new();
    addresses.extend(config.all_peer_listeners().into_iter().map(|peers| peers.address));
    addresses.extend(
        config
            .all_client_listeners()
            .into_iter()
            .map(|clients| clients.address),
    );
    addresses.extend(
        config
            .metrics_listen
            .iter()
            .map(|metrics| metrics.address.clone()),
    );
    let mut listeners = Listeners::default();
    for address in addresses {
        let listener = listen(env, &address).await?;
        listeners.0.push((address, listener));
    }
    Ok(listeners)
}

/// Opens the log and the state on `engine`. Its checks are the first for a simulated disk and for
/// a log of format 1.
fn open(
    config: MemberConfig,
    env: Env,
    engine: Arc<dyn Engine>,
    log: Option<Box<Inspected>>,
    ready: CancellationToken,
) -> Result<OpenMember, MemberError> {
    let log = match log {
        Some(log) => log.open(&engine)?,
        None => RaftLog::open_with(&engine, log_bug(env.injected_bug))?,
    };
    let identity_store = IdentityStore::open(Arc::clone(&engine), &env.random)?;
    let auth = Settings::new(&config, &env, engine.sync_style())?;
    let store = Store::open(engine, config.auth_token_ttl, env.injected_bug)?;
    let store = Arc::new(store.with_memory(config.memory));
    // The log is replayed from the state's last flush, which may be days old.
    store.auth.ignore_logins_through(log.last().unwrap_or_default());
    let identity = identity_store.identity();
    match identity.standing() {
        Standing::Removed => return Err(MemberError::Removed),
        Standing::Fresh => {
            check_no_orphan_log(&log)?;
            identity_store.set_bootstrap_ids(initial_ids(&config)?);
        }
        Standing::Founder | Standing::Admitted | Standing::Restored => {
            check_vote(&**store.engine(), &log, env.injected_bug)?;
            if config.force_new_cluster {
                force_new_cluster(&**store.engine(), &log, MemberId(identity.member))?;
                if identity.standing() == Standing::Restored {
                    let epoch = Epoch::random(&env.random);
                    identity_store.become_member(founder(identity.clone(), epoch, Vec::new()))?;
                }
            }
            check_own_data(&config, &**store.engine(), &log, &identity)?;
        }
    }
    Ok(OpenMember {
        auth: Arc::new(auth),
        store,
        log,
        config,
        env,
        identity_store: Arc::new(identity_store),
        ready,
    })
}

/// The bug that a simulation injects into the Raft log, if any.
fn log_bug(injected_bug: InjectedBug) -> LogBug {
    if injected_bug.is(Bug::LogPurgedTooEarly) {
        LogBug::PurgesTooEarly
    } else if injected_bug.is(Bug::LogFileReusedTooEarly) {
        LogBug::ReusesTooEarly
    } else if injected_bug.is(Bug::LostLogIgnored) {
        LogBug::IgnoresLoss
    } else {
        LogBug::None
    }
}

/// Rejects a directory with a log but without an identity, because the log's vote could belong to any member.
fn check_no_orphan_log(log: &RaftLog) -> Result<(), MemberError> {
    if log.vote().is_some() || log.last().is_some() || log.purged().is_some() {
        return Err(MemberError::Config(
            "the data directory contains a Raft log, but not the identity of its member".to_owned(),
        ));
    }
    Ok(())
}

/// Fails if the vote is missing or older than an applied entry, because a member syncs its vote before it
/// accepts the entries of a term. The log is lost or an older copy then, and the member could vote twice.
fn check_vote(engine: &dyn Engine, log: &RaftLog, injected_bug: InjectedBug) -> Result<(), StorageError> {
    let is_checked = !injected_bug.is(Bug::LostLogIgnored) && !injected_bug.is(Bug::VoteNotPersisted);
    let voted = log.vote().map(|vote| vote.leader.unwrap_or_default().term);
    if is_checked
        && let Some(applied) = applied_state::read(&*engine.view())?.log_id
        && voted < Some(applied.term)
    {
        let term = applied.term;
        return Err(StorageError::LostLog {
            missing: format!(
                "the .raft files have no vote of term {term}, although its entries were applied"
            ),
        });
    }
    Ok(())
}

/// Fails if the configured peer URLs belong to one member and the data directory belongs to another.
fn check_own_data(
    config: &MemberConfig,
    engine: &dyn Engine,
    log: &RaftLog,
    identity: &Identity,
) -> Result<(), MemberError> {
    let member_list = MemberList::new(newest_membership(engine, log)?, BTreeMap::new());
    let mut urls = if config.peer_advertise.is_empty() {
        let mut initial = config.initial_cluster.iter();
        let myself = initial.find(|peer| peer.name == config.name);
        myself.map(|peer| peer.peer_urls.clone()).unwrap_or_default()
    } else {
        config.peer_advertise.clone()
    };
    urls.sort_unstable();
    let me = MemberId(identity.member);
    match member_list.other_at(&urls, me) {
        Some(id) if !urls.is_empty() => Err(MemberError::Config(format!(
            "the data directory belongs to member {me}, but the peer URLs {urls:?} belong to member {id}"
        ))),
        _ => Ok(()),
    }
}
