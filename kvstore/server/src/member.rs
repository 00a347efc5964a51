//! A member whose state is open: it joins Raft, and serves clients and peers until it is stopped.

use crate::access::Settings;
use crate::auto_compaction;
use crate::background_tasks;
use crate::compactor;
use crate::config::{ClientListener, ConnectionLimits, ListenerSecurity, MemberConfig, PeerListener};
use crate::consensus::Consensus;
use crate::corruption::{self, Checker};
use crate::disk_monitor::DiskMonitor;
use crate::election::Contact;
use crate::election_driver::Driver;
use crate::gateway::Gateway;
use crate::grpc_server::{self, Endpoint, Router};
use crate::http::{AccessControl, HttpEndpoints};
use crate::identity::is_unattached;
use crate::late_service::LateService;
use crate::leadership;
use crate::member_error::MemberError;
use crate::membership::{
    Changes, IdentityStore, MembershipService, Rules, avoid_leading_if_lossy, avoid_leading_if_unreachable,
    bootstrap_or_join, probe_peers, reconcile,
};
use crate::peers::{MAX_PEER_MESSAGE, Peers};
use crate::raft::{
    Inside, LogPurger, LogStore, PeerNode, Raft, RaftGate, RaftNetwork, RaftService, StateMachine, SyncQueue,
    node_in, settings,
};
use crate::read_barrier::ReadBarrier;
use crate::repair::Repair;
use crate::services::{
    AuthService, ClusterService, ElectionService, HEALTH_LIST_PATH, IntegrityService, KvService,
    LeaderService, LearnerGuard, LeaseService, LockService, MaintenanceService, RANGE_PATH, Shared,
    WATCH_PATH, frequent_methods, health_list_method, range_method, watch_method,
};
use crate::stall_monitor::StallMonitor;
use crate::store::Store;
use futures::FutureExt as _;
use kvstore_core::{ClusterId, MemberId, MemberIds};
use kvstore_storage::RaftLog;
use openraft::errors::{InitializeError, RaftError};
use proto::etcdserverpb::auth_server::AuthServer;
use proto::etcdserverpb::cluster_server::ClusterServer;
use proto::etcdserverpb::kv_server::{self, KvServer};
use proto::etcdserverpb::lease_server::LeaseServer;
use proto::etcdserverpb::maintenance_server::MaintenanceServer;
use proto::raftpb::integrity_server::IntegrityServer;
use proto::raftpb::leader_server::LeaderServer;
use proto::raftpb::members_server::MembersServer;
use proto::raftpb::raft_server::RaftServer;
use proto::raftpb::{Identity, Standing};
use proto::v3electionpb::election_server::ElectionServer;
use proto::v3lockpb::lock_server::LockServer;
use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Listener, TaskSet};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;
use trireme_grpc::Security;

/// How long open streams may take to end after the services were stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval of pings on idle connections between members.
const PEER_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Builds the tokio runtime for a member.
///
/// The runtime has half as many workers as there are CPUs. Log syncs and RocksDB use their own threads, and
/// an extra worker that only hands tasks over costs more than it gains.
///
/// # Errors
/// When the runtime's threads can't be started.
pub fn runtime() -> std::io::Result<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let mut runtime = Builder::new_multi_thread();
    // With the LIFO slot, a connection's task would run after every response, which defeats write coalescing.
    // The call is conditional because `cargo install --git` builds without `tokio_unstable`.
    #[cfg(tokio_unstable)]
    runtime.disable_lifo_slot();
    runtime
        .worker_threads((processors / 2).max(1))
        .thread_name("store")
        .enable_all()
        .build()
}

/// A member whose state is open for writing.
pub struct OpenMember {
    pub config: MemberConfig,
    pub env: Env,
    pub store: Arc<Store>,
    pub log: RaftLog,
    pub identity_store: Arc<IdentityStore>,
    pub ready: CancellationToken,
    pub auth: Arc<Settings>,
}

/// Listeners that were bound before the state was opened, with their addresses.
#[derive(Default)]
pub struct Listeners(pub Vec<(String, Box<dyn Listener>)>);

impl Listeners {
    /// Takes the listener for `address`, or binds one.
    async fn take(&mut self, env: &Env, address: &str) -> Result<Box<dyn Listener>, MemberError> {
        match self.0.iter().position(|(bound, _)| bound == address) {
            Some(at) => Ok(self.0.remove(at).1),
            None => listen(env, address).await,
        }
    }
}

pub async fn listen(env: &Env, address: &str) -> Result<Box<dyn Listener>, MemberError> {
    let listener = env.net.listen(address).await;
    listener.map_err(|source| MemberError::Listen {
        address: address.to_owned(),
        source,
    })
}

type Tasks = TaskSet<Result<(), MemberError>>;

/// The parts of a member whose Raft runs.
struct Replica {
    ids: MemberIds,
    contact: Arc<Contact>,
    shared: Shared,
    changes: Changes,
    /// Stops the services and the background tasks.
    stop: CancellationToken,
}

impl OpenMember {
    /// Serves until `cancel` is cancelled.
    pub async fn run(self, mut listeners: Listeners, cancel: CancellationToken) -> Result<(), MemberError> {
        if self.config.extensive_metrics {
            self.store.metrics.extend();
        }
        let peers = Peers::new(&self.config, &self.env);
        // The member shuts down in two steps: this token stops the services and background tasks,
        // and then Raft stops.
        let stop = CancellationToken::new();
        let mut tasks = Tasks::default();
        // Peers are served first, because the members that found a cluster ask each other.
        let for_peers = self.listen_for_peers(&mut listeners, &mut tasks, &stop).await?;
        if self.has_to_find_others() {
            // Joining may take long. Meanwhile clients must be refused, so that they try another member.
            listeners.0.clear();
        }
        let identity = tokio::select! {
            biased;
            () = cancel.cancelled() => {
                stop.cancel();
                tasks.shutdown().await;
                return Ok(());
            }
            identity = self.identify(&peers) => identity?,
        };
        let (replica, driver) = self.start_replica(&identity, peers, &mut tasks, &stop).await?;
        let consensus = &replica.shared.consensus;
        let just_bootstrapped = self.initialize(consensus.raft(), &identity).await?;
        self.open_to_peers(&replica, &for_peers, &mut tasks);
        self.listen_for_clients(&replica, &mut listeners, &mut tasks)
            .await?;
        if !just_bootstrapped {
            elect_sole_voter(consensus).await?;
        }
        self.spawn_replica_tasks(&replica, driver, &mut tasks);
        let outcome = supervise(&mut tasks, &cancel).await;
        self.shut_down(consensus, &mut tasks, &stop, outcome).await
    }

    /// Serves the peer ports. Only the membership service responds until [`Self::open_to_peers`].
    async fn listen_for_peers(
        &self,
        listeners: &mut Listeners,
        tasks: &mut Tasks,
        stop: &CancellationToken,
    ) -> Result<ForPeers, MemberError> {
        let for_peers = ForPeers::default();
        for peers in self.config.all_peer_listeners() {
            let listener = listeners.take(&self.env, &peers.address).await?;
            tasks.spawn(self.serve_peers(peers, listener, for_peers.clone(), stop.clone()));
        }
        Ok(for_peers)
    }

    /// Whether this member belongs to no cluster yet, and can't found one alone.
    fn has_to_find_others(&self) -> bool {
        let stored = self.identity_store.identity();
        let size = stored.initial.len().max(self.config.initial_cluster.len());
        is_unattached(stored.standing()) && size > 1
    }

    /// Starts Raft, and builds what the services share. Raft has no clock until the returned driver runs.
    async fn start_replica(
        &self,
        identity: &Identity,
        peers: Peers,
        tasks: &mut Tasks,
        stop: &CancellationToken,
    ) -> Result<(Replica, Driver), MemberError> {
        let cluster = ClusterId(identity.cluster);
        let id = MemberId(identity.member);
        let ids = MemberIds { cluster, member: id };
        let peers = peers.within(cluster);
        let contact = Contact::new(id, &self.config, self.log.clone(), self.env.injected_bug);
        let contact = Arc::new(contact);
        let raft = self.start_raft(ids, &peers, &contact).await?;
        let driver = Driver {
            cluster,
            id,
            raft: raft.clone(),
            contact: Arc::clone(&contact),
            peers: peers.clone(),
            random: self.env.random.fork(),
        };
        let consensus = Consensus::new(
            ids,
            raft,
            peers,
            Arc::clone(&self.store),
            &self.env,
            self.config.request_timeout(),
            Arc::clone(&contact),
        );
        let shared = Shared::new(
            &self.config,
            Arc::clone(&self.store),
            consensus.clone(),
            ReadBarrier::start(consensus.clone(), Arc::clone(&self.store.metrics)),
            Arc::clone(&self.auth),
            self.env.random.fork(),
            stop.clone(),
        );
        let disk_monitor = DiskMonitor {
            consensus: consensus.clone(),
            reclaimer: shared.reclaimer.clone(),
            cap: self.config.budget_cap_bytes,
        };
        if let Some(monitoring) = disk_monitor.start(stop.clone()) {
            tasks.spawn(monitoring);
        }
        let rules = Rules {
            strict: self.config.strict_reconfig,
            max_learners: self.config.max_learners,
            health_interval: self.config.health_interval,
        };
        let replica = Replica {
            ids,
            contact,
            shared,
            changes: Changes::new(consensus, rules, self.env.random.fork()),
            stop: stop.clone(),
        };
        Ok((replica, driver))
    }

    /// Lets the other members' messages through to Raft and to the services that need it.
    fn open_to_peers(&self, replica: &Replica, for_peers: &ForPeers, tasks: &mut Tasks) {
        let consensus = &replica.shared.consensus;
        consensus.learn_addresses();
        self.identity_store.open_changes(replica.changes.clone());
        for_peers.open(&replica.shared);
        let repair = Repair::new(&self.config, consensus.clone(), self.log.clone());
        tasks.spawn(Arc::clone(&repair).run(replica.stop.clone()));
        for_peers.gate.open(Inside {
            repair,
            raft: consensus.raft().clone(),
            contact: Arc::clone(&replica.contact),
            store: Arc::clone(&self.store),
            ids: replica.ids,
        });
    }

    /// Serves the client ports and those for metrics.
    async fn listen_for_clients(
        &self,
        replica: &Replica,
        listeners: &mut Listeners,
        tasks: &mut Tasks,
    ) -> Result<(), MemberError> {
        let Replica {
            shared,
            changes,
            stop,
            ..
        } = replica;
        for clients in self.config.all_client_listeners() {
            let listener = listeners.take(&self.env, &clients.address).await?;
            tasks.spawn(self.serve_clients(clients, listener, shared.clone(), changes.clone(), stop.clone()));
        }
        for metrics in &self.config.metrics_listen {
            let listener = listeners.take(&self.env, &metrics.address).await?;
            let security = Security::from(self.config.client_tls.clone().filter(|_| metrics.tls));
            let limits = self.config.client_limits;
            let router = Router::default().with_http(HttpEndpoints::observed(shared.clone()));
            let (env, stop) = (self.env.clone(), stop.clone());
            let serving = grpc_server::serve(env, listener, Endpoint::Client, security, router, limits, stop);
            tasks.spawn(serving.map(Ok));
        }
        Ok(())
    }

    /// Spawns all background work of a member that takes part in Raft.
    fn spawn_replica_tasks(&self, replica: &Replica, driver: Driver, tasks: &mut Tasks) {
        let Replica {
            shared,
            changes,
            stop,
            ..
        } = replica;
        let consensus = &shared.consensus;
        let clock = Arc::clone(&self.env.clock);
        tasks.spawn(leadership::run(consensus.clone(), Arc::clone(&clock), stop.clone()).map(Ok));
        let store = Arc::clone(&self.store);
        let compaction = compactor::run(
            Arc::clone(&store),
            self.config.compaction_pace,
            clock,
            stop.clone(),
        );
        tasks.spawn(async move { Ok(compaction.await?) });
        self.spawn_maintenance(tasks, shared, stop);
        tasks.spawn(reconcile(changes.clone(), stop.clone()).map(Ok));
        let identity_store = Arc::clone(&self.identity_store);
        tasks.spawn(probe_peers(consensus.clone(), identity_store, stop.clone()));
        tasks.spawn(driver.run(consensus.role_changes(), stop.clone()).map(Ok));
        self.spawn_readiness(replica, tasks);
        let raft = consensus.raft().clone();
        tasks.spawn(background_tasks::watch_health(raft, store, stop.clone()));
    }

    /// Publishes this member's attributes, and reports it as ready once it has caught up.
    fn spawn_readiness(&self, replica: &Replica, tasks: &mut Tasks) {
        let id = replica.ids.member;
        let stop = replica.stop.clone();
        let published = background_tasks::publish(
            self.config.clone(),
            id,
            replica.shared.consensus.clone(),
            Arc::clone(&self.store),
            stop.clone(),
        );
        let name = self.config.name.clone();
        let barrier = replica.shared.barrier.clone();
        let ready = self.ready.clone();
        tasks.spawn(async move {
            published.await?;
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = background_tasks::wait_until_caught_up(barrier) => {
                    tracing::info!(name, %id, "ready to serve client requests");
                    ready.cancel();
                }
            }
            Ok(())
        });
    }

    /// Stops the tasks and then Raft. `outcome` is the reason for stopping.
    async fn shut_down(
        &self,
        consensus: &Consensus,
        tasks: &mut Tasks,
        stop: &CancellationToken,
        outcome: Result<(), MemberError>,
    ) -> Result<(), MemberError> {
        if outcome.is_ok() {
            // Hand over before the services stop, because the successor may need this member's vote.
            background_tasks::transfer_leadership(consensus).await;
        }
        stop.cancel();
        let drained = async { while tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tasks.shutdown().await;
        }
        if let Err(error) = consensus.raft().shutdown().await {
            tracing::warn!(%error, "failed to shut down Raft cleanly");
        }
        outcome?;
        // This sync is only an optimization: after a clean stop, no entry has to be applied again.
        Ok(self.store.engine().sync()?)
    }

    /// Spawns the maintenance tasks: log retention, quota, automatic compaction, and the checks for damage,
    /// stalls and consistency.
    fn spawn_maintenance(&self, tasks: &mut Tasks, shared: &Shared, stop: &CancellationToken) {
        tasks.spawn(background_tasks::scrub(Arc::clone(&self.store), stop.clone()));
        let missed = Arc::clone(&self.identity_store.missed_probes);
        tasks.spawn(avoid_leading_if_unreachable(shared.consensus.clone(), missed, stop.clone()).map(Ok));
        tasks.spawn(avoid_leading_if_lossy(shared.consensus.clone(), self.env.clone(), stop.clone()).map(Ok));
        let log_purger = LogPurger {
            raft: shared.consensus.raft().clone(),
            log: self.log.clone(),
            store: Arc::clone(&shared.store),
            entries: self.config.snapshot_entries,
            bytes: self.config.log_bytes,
            injected_bug: self.env.injected_bug,
        };
        tasks.spawn(log_purger.run(stop.clone()));
        let checker = Checker {
            options: self.config.corrupt_check,
            consensus: shared.consensus.clone(),
            store: Arc::clone(&shared.store),
            soon: Arc::clone(&shared.check_soon),
        };
        let consensus = shared.consensus.clone();
        let store = Arc::clone(&shared.store);
        tasks.spawn(shared.quota.clone().watch(stop.clone()).map(Ok));
        let mode = self.config.auto_compaction;
        let compaction = auto_compaction::run(mode, consensus.clone(), Arc::clone(&store), stop.clone());
        tasks.spawn(compaction.map(Ok));
        let first_check = corruption::request_check(
            self.config.corrupt_check,
            consensus.clone(),
            Arc::clone(&shared.check_soon),
            stop.clone(),
        );
        tasks.spawn(first_check.map(Ok));
        let monitor = StallMonitor::new(&self.config, consensus.clone(), self.log.clone());
        tasks.spawn(monitor.run(stop.clone()).map(Ok));
        tasks.spawn(checker.run(stop.clone()).map(Ok));
        tasks.spawn(corruption::avoid_leading_if_corrupt(consensus, store, stop.clone()).map(Ok));
    }

    /// The stored identity of this member. With an empty data directory, it first bootstraps or
    /// joins a cluster.
    async fn identify(&self, peers: &Peers) -> Result<Identity, MemberError> {
        let identity = self.identity_store.identity();
        match identity.standing() {
            Standing::Fresh | Standing::Restored => {
                bootstrap_or_join(&self.config, peers, &self.identity_store, &self.env).await
            }
            Standing::Founder | Standing::Admitted => Ok(identity),
            Standing::Removed => Err(MemberError::Removed),
        }
    }

    async fn start_raft(
        &self,
        ids: MemberIds,
        peers: &Peers,
        contact: &Arc<Contact>,
    ) -> Result<Raft, MemberError> {
        let config = settings(&self.config, self.env.injected_bug);
        let config = config.map_err(|error| MemberError::Config(error.to_string()))?;
        let engine = Arc::clone(self.store.engine());
        let metrics = &self.store.metrics;
        let style = move || engine.sync_style();
        let syncs = SyncQueue::start(
            self.log.clone(),
            style,
            &metrics.state,
            Arc::clone(contact),
            Arc::clone(&self.env.clock),
        );
        let syncs = syncs.map_err(|source| MemberError::Start {
            what: "the Raft log's sync thread",
            source,
        })?;
        let log = LogStore::new(
            ids.member,
            self.log.clone(),
            syncs,
            metrics.state.wal_bytes.clone(),
        );
        Raft::new(
            ids.member,
            Arc::new(config),
            RaftNetwork {
                cluster: ids.cluster,
                id: ids.member,
                peers: peers.clone(),
                contact: Arc::clone(contact),
                retention: Arc::clone(&self.store.retention),
                awaited_commit: self.store.awaited_commit.clone(),
                metrics: Arc::clone(metrics),
                injected_bug: self.env.injected_bug,
            },
            log.clone().with_injected_bug(self.env.injected_bug),
            StateMachine::new(Arc::clone(&self.store), log),
        )
        .await
        .map_err(|error| MemberError::Raft(error.into()))
    }

    /// Initializes Raft with the initial cluster if this member bootstraps it. All initial members do this,
    /// in any order. Returns whether this call initialized Raft, which also starts the first election.
    async fn initialize(&self, raft: &Raft, identity: &Identity) -> Result<bool, MemberError> {
        if identity.standing() != Standing::Founder {
            return Ok(false);
        }
        let members: BTreeMap<MemberId, PeerNode> = identity.initial.iter().cloned().map(node_in).collect();
        match raft.initialize(members).await {
            Ok(()) => Ok(true),
            // A log exists already, from another initial member or from an earlier start.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(error) => Err(MemberError::Raft(error.into())),
        }
    }

    fn serve_clients(
        &self,
        clients: ClientListener,
        listener: Box<dyn Listener>,
        shared: Shared,
        changes: Changes,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), MemberError>> + Send + 'static {
        // As in etcd, gRPC accepts 512 KiB more than the request limit.
        // An oversized request within that margin gets etcd's own error, and a larger one gets gRPC's.
        let limit = self.config.max_request_bytes + (512 << 10);
        let security = match (clients.security, &self.config.client_tls) {
            (ListenerSecurity::Plain, _) | (_, None) => Security::Plain,
            (ListenerSecurity::Tls, Some(tls)) => Security::Tls(tls.clone()),
            (ListenerSecurity::Either, Some(tls)) => Security::Either(tls.clone()),
        };
        let limits = self.config.client_limits;
        let slow = self.config.slow_request;
        let shortcuts = self.env.shortcuts.clone();
        let access = AccessControl {
            origins: self.config.cors.clone(),
            hosts: self.config.host_whitelist.clone(),
            // A listener that accepts both plain and TLS connections checks the `Host` header for both kinds.
            tls: clients.security == ListenerSecurity::Tls,
        };
        let gateway = self
            .config
            .enable_grpc_gateway
            .then(|| Arc::new(Gateway::new(limit, limits.streams, self.config.memory)));
        let env = self.env.clone();
        async move {
            let (health, health_service) = tonic_health::server::health_reporter();
            health.set_serving::<KvServer<KvService>>().await;
            let http = HttpEndpoints::new(shared.clone(), access, gateway);
            let metrics = Arc::clone(&shared.store.metrics);
            let cancel = shared.cancel.clone();
            let guard = LearnerGuard::new(shared.consensus.clone());
            let frequent = frequent_methods(&shared, limit);
            let router = Router::default()
                .with(KvServer::new(KvService::new(shared.clone())).max_decoding_message_size(limit))
                .with_method(RANGE_PATH, range_method(shared.clone(), limit))
                .with_method(WATCH_PATH, watch_method(shared.clone(), limit))
                .with(LeaseServer::new(LeaseService::new(shared.clone())))
                .with(MaintenanceServer::new(MaintenanceService::new(shared.clone())))
                .with(ClusterServer::new(ClusterService::new(shared.clone(), changes)))
                .with(AuthServer::new(AuthService::new(shared)))
                .with(health_service)
                .with_method(HEALTH_LIST_PATH, health_list_method(kv_server::SERVICE_NAME));
            let inner = Arc::new(router.clone()).local(false);
            let router = frequent
                .into_iter()
                .fold(router, |router, (path, method)| router.with_unary(path, method))
                .with(LockServer::new(LockService::new(inner.clone(), cancel.clone())))
                .with(ElectionServer::new(ElectionService::new(inner, cancel)))
                .with_metrics(metrics)
                .with_guard(guard)
                .with_slow(slow)
                .with_gzip(limit)
                .with_shortcuts(shortcuts)
                .with_http(http)
                .only(clients.serves);
            let secure = !matches!(security, Security::Plain);
            tracing::info!(address = clients.address, secure, "serving client traffic");
            grpc_server::serve(env, listener, Endpoint::Client, security, router, limits, stop).await;
            Ok(())
        }
    }

    fn serve_peers(
        &self,
        peers: PeerListener,
        listener: Box<dyn Listener>,
        late: ForPeers,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), MemberError>> + Send + 'static {
        let tls = self.config.peer_tls.as_ref().filter(|_| peers.tls);
        let security = Security::from(tls.map(|tls| tls.server.clone()));
        let limits = ConnectionLimits {
            ping_interval: Some(PEER_KEEPALIVE_INTERVAL),
            ..ConnectionLimits::default()
        };
        let raft = RaftService::new(
            Arc::clone(&late.gate),
            Arc::clone(self.store.engine()),
            self.env.random.fork(),
            Arc::clone(&self.store.metrics),
            stop.clone(),
        );
        let membership = MembershipService::new(Arc::clone(&self.identity_store));
        let env = self.env.clone();
        async move {
            let router = Router::default()
                .with(MembersServer::new(membership))
                .with(
                    RaftServer::new(raft)
                        .max_decoding_message_size(MAX_PEER_MESSAGE)
                        .max_encoding_message_size(MAX_PEER_MESSAGE),
                )
                .with(late.leader)
                .with(late.integrity);
            grpc_server::serve(env, listener, Endpoint::Peer, security, router, limits, stop).await;
            Ok(())
        }
    }
}

/// A sole voter elects itself without waiting for the election timeout.
async fn elect_sole_voter(consensus: &Consensus) -> Result<(), MemberError> {
    let status = consensus.cluster_status();
    if status.voters == [consensus.id] && !status.leads {
        let elected = consensus.raft().trigger().elect(false).await;
        elected.map_err(|error| MemberError::Raft(error.into()))?;
    }
    Ok(())
}

/// Waits until `cancel` is cancelled or a task fails.
async fn supervise(tasks: &mut Tasks, cancel: &CancellationToken) -> Result<(), MemberError> {
    loop {
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            finished = tasks.join_next() => match finished {
                // Some tasks end normally, such as the one that publishes this member's attributes.
                Some(outcome) => outcome??,
                None => return Ok(()),
            },
        }
    }
}

/// The peer services that become available once this member has joined its cluster.
#[derive(Clone, Default)]
struct ForPeers {
    gate: Arc<RaftGate>,
    leader: LateService<LeaderServer<LeaderService>>,
    integrity: LateService<IntegrityServer<IntegrityService>>,
}

impl ForPeers {
    fn open(&self, shared: &Shared) {
        let leader = LeaderServer::new(LeaderService::new(shared.clone()))
            .max_decoding_message_size(MAX_PEER_MESSAGE)
            .max_encoding_message_size(MAX_PEER_MESSAGE);
        let cluster = shared.consensus.cluster_id;
        self.leader.open(leader, cluster);
        let integrity = IntegrityServer::new(IntegrityService::new(shared.clone()));
        self.integrity.open(integrity, cluster);
    }
}
