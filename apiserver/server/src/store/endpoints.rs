//! Chooses the store member to use. All calls go to one member until it fails, and then to another member.
//!
//! - After a failure, the first member that reports a leader is used. Trying the members in turn wouldn't
//!   work: all of them reject requests during an election, so the search could end at the dead member.
//! - A member that reports an error of its own, such as a hung disk, is chosen only if no other has a leader.
//! - Such a member is also left without a failure, and so is a distant one for the own ([`steering`]).
//! - An endpoint that responds with another cluster's ID ([`super::identity`]) isn't used until that changes.
//! - The timeouts below are for a fast store. They grow with its measured latency ([`super::connectivity`]).
//! - The members may change while calls are in flight ([`super::membership`]).

mod calls;
mod identification;
mod steering;

pub(super) use calls::RetryPolicy;
pub(crate) use steering::steer;

use super::identity::Undecided;
use super::{Codec, Connectivity, own_error};
use crate::config::StoreConfig;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::RwLock;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{ResponseHeader, StatusRequest};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use support::Env;
use support::shortcut::GrpcChannel;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use trireme_tls::ClientTls;

/// The timeout of a call's first attempt. It doubles after each attempt that gets no response.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for finding a member with a leader: about the duration of an election.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(1);
const CHOICE_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_DOUBLINGS: u32 = 3;

#[derive(Debug)]
pub(super) struct Endpoint {
    pub address: String,
    /// Always uses the network, so that health checks test what other clients get.
    pub channel: Channel,
    /// Takes a shortcut if the member runs in this process.
    calls: GrpcChannel,
    /// The cluster ID that this endpoint reports, if it isn't ours.
    foreign: RwLock<Option<u64>>,
    /// The number of responses from the member.
    responses: AtomicU64,
    /// Held during a liveness check, so that late calls share one.
    checking: Mutex<()>,
}

impl Endpoint {
    fn is_foreign(&self) -> bool {
        self.foreign.read().is_some()
    }

    /// Records whether the endpoint belongs to another cluster, and logs when that changes.
    fn record_cluster(&self, cluster: u64, ours: Option<u64>) {
        let foreign = ours.is_some_and(|ours| ours != cluster).then_some(cluster);
        let mut known = self.foreign.write();
        if std::mem::replace(&mut *known, foreign) == foreign {
            return;
        }
        match foreign {
            Some(_) => tracing::error!(
                endpoint = %self.address, cluster = %format!("{cluster:016x}"),
                ours = %format!("{:016x}", ours.unwrap_or_default()),
                "refused a store endpoint that belongs to another cluster; correct the API server's list of endpoints"
            ),
            None => {
                tracing::info!(endpoint = %self.address, "the store endpoint belongs to our cluster again")
            }
        }
    }
}

/// The identity of the store in use.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StoreIdentity {
    pub cluster: u64,
    /// The value of the store's identity record, which every write compares.
    pub record: Bytes,
}

pub(super) fn cluster_of(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.cluster_id)
}

type Members = Arc<[Arc<Endpoint>]>;

/// The list of members, which is never empty, and the member that calls go to.
#[derive(Clone)]
struct Table {
    members: Members,
    chosen: Chosen,
}

impl Table {
    fn choose(&mut self, endpoint: &Arc<Endpoint>) {
        if !Arc::ptr_eq(endpoint, &self.chosen.endpoint) {
            std::mem::take(&mut self.chosen.left).cancel();
            self.chosen.endpoint = Arc::clone(endpoint);
        }
        self.chosen.choice += 1;
    }
}

pub(crate) struct Endpoints {
    table: RwLock<Table>,
    /// Held while a store member is chosen, so that calls that fail together share one choice.
    /// Contains the last result.
    choosing: Mutex<Found>,
    identity: RwLock<Option<Arc<StoreIdentity>>>,
    /// Held while the store is identified, so that concurrent calls do this only once.
    /// Contains the reason for the last failure.
    identifying: Mutex<Option<Undecided>>,
    identifications: AtomicU64,
    /// The pinned cluster ID, if one was configured.
    pub(super) expected: Option<u64>,
    /// Encrypts and decrypts values. It is needed to tell our data from that of another kind of API server.
    pub(super) codec: Codec,
    /// How many consecutive attempts to identify the store have failed with an endpoint timing out.
    late_probes: AtomicU32,
    /// The highest revision in any response of the store in use.
    newest_revision: AtomicI64,
    pub(super) rewinds: watch::Sender<u64>,
    pub(super) connectivity: Connectivity,
    tls: Option<ClientTls>,
    env: Env,
}

/// The store member that a call was sent to. `choice` increases with each selection of a member, so a failed
/// call can tell whether another call has already selected a new member.
#[derive(Debug, Clone)]
pub(super) struct Chosen {
    endpoint: Arc<Endpoint>,
    choice: u64,
    /// Cancelled when calls go to another member.
    pub left: CancellationToken,
}

/// The result of choosing among the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    /// A member that has a leader, or the only member.
    Member,
    /// No member reports a leader.
    NoLeader,
    /// No member of our store reports a leader, and some endpoints belong to another cluster.
    Foreign,
}

/// The first members of our store that have responded during a choice, but don't work.
#[derive(Default)]
struct Fallbacks<'a> {
    stalled: OnceLock<&'a Arc<Endpoint>>,
    leaderless: OnceLock<&'a Arc<Endpoint>>,
}

impl Endpoints {
    /// Creates lazy channels to the configured endpoints, of which there must be at least one.
    pub(super) fn new(config: &StoreConfig, codec: Codec, env: &Env) -> Self {
        let members: Members = config
            .endpoints
            .iter()
            .map(|address| endpoint(env, address, config.tls.clone()))
            .collect();
        let chosen = Chosen {
            endpoint: Arc::clone(&members[0]),
            choice: 0,
            left: CancellationToken::new(),
        };
        Self {
            table: RwLock::new(Table { members, chosen }),
            choosing: Mutex::new(Found::Member),
            identity: RwLock::default(),
            identifying: Mutex::new(None),
            identifications: AtomicU64::new(0),
            expected: None,
            codec,
            late_probes: AtomicU32::new(0),
            newest_revision: AtomicI64::new(0),
            rewinds: watch::Sender::new(0),
            connectivity: Connectivity::new(),
            tls: config.tls.clone(),
            env: env.clone(),
        }
    }

    fn table(&self) -> Table {
        self.table.read().clone()
    }

    pub(super) fn members(&self) -> Members {
        self.table().members
    }

    pub(super) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Replaces the members with these `host:port` addresses. An empty list is ignored.
    pub(super) fn replace(&self, addresses: &[String]) {
        let mut table = self.table.write();
        let present = table.members.iter().map(|member| &member.address);
        if addresses.is_empty() || present.eq(addresses) {
            return;
        }
        let known = |address: &String| {
            let member = table.members.iter().find(|member| member.address == *address);
            member.map_or_else(|| endpoint(&self.env, address, self.tls.clone()), Arc::clone)
        };
        let members: Members = addresses.iter().map(known).collect();
        tracing::info!(members = ?addresses, "the store's members have changed");
        if !members
            .iter()
            .any(|member| Arc::ptr_eq(member, &table.chosen.endpoint))
        {
            table.choose(&members[0]);
        }
        table.members = members;
    }

    fn choose_now(&self, endpoint: &Arc<Endpoint>) {
        self.table.write().choose(endpoint);
    }

    fn known(&self) -> Option<Arc<StoreIdentity>> {
        self.identity.read().clone()
    }

    /// Returns the store's cluster ID, or `None` before the first response.
    /// The ID changes when a restored copy replaces the store.
    pub(crate) fn cluster(&self) -> Option<u64> {
        self.known().map(|identity| identity.cluster)
    }

    pub(super) fn predecessors(&self) -> Option<Bytes> {
        super::identity::predecessors(&self.known()?.record)
    }

    /// Returns the highest revision that the store is known to have reached.
    pub(super) fn newest_revision(&self) -> i64 {
        self.newest_revision.load(Ordering::Relaxed)
    }

    /// Records that the store is back at `revision`. `known` is the number of rewinds before the call that
    /// has found that out, so that concurrent calls count one rewind only once.
    fn rewound(&self, known: u64, revision: i64) {
        self.rewinds.send_if_modified(|rewinds| {
            let is_new = *rewinds == known;
            if is_new {
                *rewinds += 1;
                let from = self.newest_revision.swap(revision, Ordering::Relaxed);
                tracing::warn!(
                    from,
                    to = revision,
                    "the store's revision went back, as after a restore; refilling all caches"
                );
            }
            is_new
        });
    }

    /// Describes the endpoints that belong to another cluster's store. Empty if there are none.
    pub(crate) fn foreign_endpoints(&self) -> String {
        let mut text = String::new();
        for member in self.members().iter() {
            let foreign = *member.foreign.read();
            if let Some(cluster) = foreign {
                let separator = if text.is_empty() { "" } else { ", " };
                // Writing to a String can't fail.
                let _ = write!(
                    text,
                    "{separator}refused {}: it belongs to another store, {cluster:016x}",
                    member.address
                );
            }
        }
        text
    }

    /// Returns the channel for new calls, and the choice to pass to [`Endpoints::reconsider`] or
    /// [`Endpoints::leave`] after a failure.
    pub(super) fn channel(&self) -> (Chosen, GrpcChannel) {
        let table = self.table.read();
        let chosen = table.chosen.clone();
        let channel = chosen.endpoint.calls.clone();
        (chosen, channel)
    }

    /// Chooses a member after `chosen` has rejected a request. It may be chosen again if it has a leader.
    pub(super) async fn reconsider(&self, chosen: &Chosen) {
        let _ = self.choose(chosen, true).await;
    }

    /// Fails over to another member after `chosen` has timed out or rejected a request twice.
    pub(super) async fn leave(&self, chosen: &Chosen) {
        let _ = self.choose(chosen, false).await;
    }

    /// Chooses a member after `failed`, unless another call already has.
    /// If `again` is set, the failed member is eligible.
    async fn choose(&self, failed: &Chosen, again: bool) -> Found {
        let mut last = self.choosing.lock().await;
        let Table { members, chosen } = self.table();
        if chosen.choice != failed.choice {
            return match *last {
                Found::NoLeader => Found::NoLeader,
                // Only the call that chose the member gets `Foreign`, so that the store is
                // identified again only once.
                Found::Member | Found::Foreign => Found::Member,
            };
        }
        let failed = &failed.endpoint;
        if members.len() < 2 {
            return if failed.is_foreign() {
                Found::Foreign
            } else {
                Found::Member
            };
        }
        // Begins with the member after the failed one, so that not all clients choose the first.
        let position = members.iter().position(|member| Arc::ptr_eq(member, failed));
        let (before, after) = members.split_at(position.map_or(0, |position| position + 1));
        let others = after.iter().chain(before);
        let fallbacks = Fallbacks::default();
        let probes: FuturesUnordered<_> = others
            .clone()
            .filter(|member| again || !Arc::ptr_eq(member, failed))
            .map(|member| self.until_it_works(member, &fallbacks))
            .collect();
        let found = timeout(
            self.connectivity.scaled_timeout(CHOICE_TIMEOUT),
            probes.into_future(),
        )
        .await;
        let found = found.ok().and_then(|(first, _)| first);
        let found = found.or_else(|| fallbacks.stalled.get().copied());
        // A member that responds but has no leader is preferred to one that doesn't respond, because a write
        // to the latter would have an unknown outcome.
        let next = found
            .or_else(|| fallbacks.leaderless.get().copied())
            .or_else(|| others.clone().find(|member| !member.is_foreign()))
            .or_else(|| others.clone().next())
            .unwrap_or(failed);
        self.choose_now(next);
        if !Arc::ptr_eq(next, failed) {
            tracing::info!(from = %failed.address, to = %next.address, "failing over to another store member");
        }
        *last = if found.is_some() {
            Found::Member
        } else if members.iter().any(|member| member.is_foreign()) {
            Found::Foreign
        } else {
            Found::NoLeader
        };
        *last
    }

    /// Polls `member` until it reports a leader and no error of its own, then returns it.
    async fn until_it_works<'a>(
        &self,
        member: &'a Arc<Endpoint>,
        fallbacks: &Fallbacks<'a>,
    ) -> &'a Arc<Endpoint> {
        let mut client = MaintenanceClient::new(member.channel.clone());
        loop {
            if let Ok(status) = client.status(StatusRequest {}).await {
                let status = status.into_inner();
                let cluster = cluster_of(status.header.as_ref());
                let ours = self.cluster();
                member.record_cluster(cluster, ours);
                if ours.is_none_or(|ours| ours == cluster) {
                    let fallback = match (status.leader, own_error(&status)) {
                        (0, _) => &fallbacks.leaderless,
                        (_, Some(_)) => &fallbacks.stalled,
                        (_, None) => return member,
                    };
                    fallback.get_or_init(|| member);
                }
            }
            sleep(CHOICE_RETRY_DELAY).await;
        }
    }
}

fn endpoint(env: &Env, address: &str, tls: Option<ClientTls>) -> Arc<Endpoint> {
    let channel = trireme_grpc::grpc_channel(env, address, tls);
    Arc::new(Endpoint {
        address: address.to_owned(),
        calls: GrpcChannel::new(channel.clone(), env.shortcuts.clone()),
        channel,
        foreign: RwLock::default(),
        responses: AtomicU64::new(0),
        checking: Mutex::default(),
    })
}

fn doubled(time: Duration, times: u32) -> Duration {
    time * (1 << times.min(MAX_DOUBLINGS))
}
