//! The store's members: calls stick to one until it fails, then go to one that lives.
//!
//! - If an answer is late, the member is asked whether it is alive. A slow answer is waited for, but not a dead member.
//! - After a failure, the first member that reports a leader is used. During an election, all members refuse, so the next
//!   one in the list isn't better than the one that failed; it could be the dead one.
//! - An endpoint whose answers bear the id of another store than ours ([`super::home`]) is refused, until it changes.
//! - The time limits below are those for a fast store. They grow with its measured answers ([`super::contact`]).
//! - The members may change while calls are under way ([`super::membership`]).

use super::error::{is_not_executed, is_transient};
use super::home::{self, Seen, Undecided};
use super::{Contact, StoreError, client, foreign, write};
use crate::config::StoreConfig;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{
    CompactionResponse, LeaseGrantResponse, MemberListResponse, PutRequest, RangeRequest, RangeResponse,
    ResponseHeader, StatusRequest, StatusResponse, TxnResponse,
};
use std::fmt::Write as _;
use std::future::Future;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;
use support::tls::ClientTls;
use support::{Backoff, Env};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// The first attempt at one member. It doubles after each attempt without an answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time without an answer, a member is asked whether it is alive.
const SUSPICION: Duration = Duration::from_secs(1);
/// A member answers this without asking others, however busy it is.
const SIGN_OF_LIFE: Duration = Duration::from_secs(1);
/// The time limit for finding a member with a leader, and for each question: about the duration of an election.
const CHOICE: Duration = Duration::from_secs(1);
const CHOICE_PAUSE: Duration = Duration::from_millis(50);
/// How long an endpoint may take to identify its store. It doubles each time that this wasn't enough.
const LOOK: Duration = Duration::from_secs(1);
const MAX_DOUBLINGS: u32 = 3;
/// All attempts of one call together.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A call fails after this time if no member has a leader. An election would be over by then.
const LEADERLESS: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Endpoint {
    pub address: String,
    pub channel: Channel,
    /// The id of the foreign store that answers here.
    foreign: RwLock<Option<u64>>,
}

impl Endpoint {
    fn is_foreign(&self) -> bool {
        let foreign = self.foreign.read();
        foreign.unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Remembers whether it belongs to another store than ours, and logs a change.
    fn judge(&self, cluster: u64, ours: Option<u64>) {
        let foreign = ours.is_some_and(|ours| ours != cluster).then_some(cluster);
        let mut known = self.foreign.write().unwrap_or_else(PoisonError::into_inner);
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

/// The store in use.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Home {
    pub cluster: u64,
    /// Its record, which guards every write.
    pub record: Bytes,
}

/// A response that contains the id of its store.
pub(super) trait Answer {
    fn header(&self) -> Option<&ResponseHeader>;

    /// Whether the request has changed an object.
    fn has_written(&self) -> bool {
        false
    }
}

impl Answer for TxnResponse {
    fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }

    fn has_written(&self) -> bool {
        self.succeeded
    }
}

/// Whether a call is sent again after an attempt that may have been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    Always,
    Never,
    /// As `Never`, but a silent member is waited for as long as the connection lasts, because only it can tell the outcome.
    NeverButWait,
}

macro_rules! answers {
    ($($message:ty),*) => {$(
        impl Answer for $message {
            fn header(&self) -> Option<&ResponseHeader> {
                self.header.as_ref()
            }
        }
    )*};
}

answers!(
    CompactionResponse,
    LeaseGrantResponse,
    MemberListResponse,
    RangeResponse,
    StatusResponse
);

pub(super) fn cluster_of(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.cluster_id)
}

type Members = Arc<[Arc<Endpoint>]>;

/// The members, never none, and the one that calls go to.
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
    /// Held while a member is chosen, so that calls that fail together choose only once. Contains the last result.
    choosing: Mutex<Found>,
    home: RwLock<Option<Arc<Home>>>,
    /// Held while the store is identified, so that calls that begin together do this only once. Contains the reason
    /// of the last failure.
    looking: Mutex<Option<Undecided>>,
    looks: AtomicU64,
    /// The id of our store, if it is known before the first answer.
    pub(super) expected: Option<u64>,
    /// How often in a row the store wasn't identified while an endpoint was late.
    late_looks: AtomicU32,
    /// The highest revision in an answer of the store in use.
    newest_revision: AtomicI64,
    pub(super) contact: Contact,
    tls: Option<ClientTls>,
    env: Env,
}

/// The member that a call went to, and by which choice; the number rises with every choice.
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
    /// One that has a leader, or the only one that there is.
    Member,
    /// No member reports a leader.
    NoLeader,
    /// None of our store, but others.
    Foreign,
}

impl Endpoints {
    /// The configuration has at least one endpoint.
    pub(super) fn new(config: &StoreConfig, env: &Env) -> Self {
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
            home: RwLock::default(),
            looking: Mutex::new(None),
            looks: AtomicU64::new(0),
            expected: None,
            late_looks: AtomicU32::new(0),
            newest_revision: AtomicI64::new(0),
            contact: Contact::new(),
            tls: config.tls.clone(),
            env: env.clone(),
        }
    }

    fn table(&self) -> Table {
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        table.clone()
    }

    pub(super) fn members(&self) -> Members {
        self.table().members
    }

    pub(super) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Calls go to these members from now on, `host:port` each; an empty list changes nothing.
    pub(super) fn replace(&self, addresses: &[String]) {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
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
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        table.choose(endpoint);
    }

    fn known(&self) -> Option<Arc<Home>> {
        let home = self.home.read().unwrap_or_else(PoisonError::into_inner);
        home.clone()
    }

    /// The store's cluster id; `None` before the first answer. It changes when a restored copy takes the store's place.
    pub(crate) fn cluster(&self) -> Option<u64> {
        self.known().map(|home| home.cluster)
    }

    /// A revision that the store has reached.
    pub(super) fn newest_revision(&self) -> i64 {
        self.newest_revision.load(Ordering::Relaxed)
    }

    /// The store in use. Identifies it first if it isn't known.
    pub(super) async fn home(&self) -> Result<Arc<Home>, StoreError> {
        match self.known() {
            Some(home) => Ok(home),
            None => self.look_again(None).await,
        }
    }

    /// Looks which store is ours, unless another call has changed `seen` meanwhile.
    pub(super) async fn look_again(&self, seen: Option<&Arc<Home>>) -> Result<Arc<Home>, StoreError> {
        let looks = self.looks.load(Ordering::Acquire);
        let mut failure = self.looking.lock().await;
        let known = self.known();
        if let Some(known) = &known
            && seen.is_none_or(|seen| !Arc::ptr_eq(seen, known))
        {
            return Ok(Arc::clone(known));
        }
        if let Some(failure) = *failure
            && self.looks.load(Ordering::Acquire) != looks
        {
            return Err(StoreError::Unavailable(failure.to_string()));
        }
        let members = self.members();
        let asked = members.iter().enumerate();
        let late_looks = self.late_looks.load(Ordering::Relaxed);
        let patience = doubled(LOOK, late_looks);
        let stores = join_all(asked.map(|(index, member)| timeout(patience, look(index, member)))).await;
        let is_late = stores.iter().any(Result::is_err);
        let stores: Vec<(Seen, Option<(Bytes, i64)>)> = stores.into_iter().flatten().flatten().collect();
        let seen: Vec<Seen> = stores.iter().map(|(seen, _)| seen.clone()).collect();
        let cluster = known.as_ref().map(|known| known.cluster);
        let decided = home::decide(&seen, members.len(), cluster.or(self.expected));
        let ours = decided.as_ref().ok().map(|ours| ours.cluster).or(cluster);
        for seen in &seen {
            members[seen.endpoint].judge(seen.cluster, ours);
        }
        *failure = decided.err();
        let is_late = is_late && failure.is_some();
        let late_looks = if is_late { late_looks.saturating_add(1) } else { 0 };
        self.late_looks.store(late_looks, Ordering::Relaxed);
        self.looks.fetch_add(1, Ordering::Release);
        let ours = decided.map_err(|why| StoreError::Unavailable(why.to_string()))?;
        let (_, record) = stores
            .iter()
            .find(|(seen, _)| seen == ours)
            .expect("the choice is one of them");
        let endpoint = &members[ours.endpoint];
        if known.is_none() && ours.used {
            match record {
                Some(_) => foreign::check_namespaces(&endpoint.channel).await?,
                None => foreign::check_all(&endpoint.channel).await?,
            }
        }
        let record = settle(endpoint, ours, record.as_ref()).await?;
        if cluster != Some(ours.cluster) {
            tracing::info!(cluster = %format!("{:016x}", ours.cluster), "store found");
        }
        let home = Arc::new(Home {
            cluster: ours.cluster,
            record,
        });
        *self.home.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&home));
        self.newest_revision.store(0, Ordering::Relaxed);
        self.choose_now(endpoint);
        Ok(home)
    }

    /// Names the endpoints that belong to other stores; empty without any.
    pub(crate) fn refused(&self) -> String {
        let mut text = String::new();
        for member in self.members().iter() {
            let foreign = *member.foreign.read().unwrap_or_else(PoisonError::into_inner);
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

    fn unavailable(&self, why: String) -> StoreError {
        let refused = self.refused();
        StoreError::Unavailable(match refused.is_empty() {
            true => why,
            false => format!("{why}; {refused}"),
        })
    }

    /// The channel for new calls, with the information for [`Endpoints::reconsider`] and [`Endpoints::leave`].
    pub(super) fn channel(&self) -> (Chosen, Channel) {
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        let chosen = table.chosen.clone();
        let channel = chosen.endpoint.channel.clone();
        (chosen, channel)
    }

    /// Called after a member refused a request. It may stay in use if it has a leader.
    pub(super) async fn reconsider(&self, chosen: &Chosen) {
        let _ = self.choose(chosen, true).await;
    }

    /// After a member gave no answer, or refused again: another one, if any lives.
    pub(super) async fn leave(&self, chosen: &Chosen) {
        let _ = self.choose(chosen, false).await;
    }

    /// Chooses a member, unless another call already has. `again` means that the failed one may be chosen again.
    async fn choose(&self, failed: &Chosen, again: bool) -> Found {
        let mut last = self.choosing.lock().await;
        let Table { members, chosen } = self.table();
        if chosen.choice != failed.choice {
            return match *last {
                Found::NoLeader => Found::NoLeader,
                // Whose the others are is known to the one who has looked.
                Found::Member | Found::Foreign => Found::Member,
            };
        }
        let failed = &failed.endpoint;
        if members.len() < 2 {
            return match failed.is_foreign() {
                true => Found::Foreign,
                false => Found::Member,
            };
        }
        // Begins with the member after the failed one, so that not all clients choose the first.
        let place = members.iter().position(|member| Arc::ptr_eq(member, failed));
        let (before, after) = members.split_at(place.map_or(0, |place| place + 1));
        let others = after.iter().chain(before);
        let alive = OnceLock::new();
        let asked: FuturesUnordered<_> = others
            .clone()
            .filter(|member| again || !Arc::ptr_eq(member, failed))
            .map(|member| self.until_it_has_a_leader(member, &alive))
            .collect();
        let found = timeout(self.contact.patience(CHOICE), asked.into_future()).await;
        let found = found.ok().and_then(|(first, _)| first);
        // A write to a silent member would have an unknown outcome, so one that answers is better even without a leader.
        let next = found
            .or_else(|| alive.get().copied())
            .or_else(|| others.clone().find(|member| !member.is_foreign()))
            .or_else(|| others.clone().next())
            .unwrap_or(failed);
        self.choose_now(next);
        if !Arc::ptr_eq(next, failed) {
            tracing::info!(from = %failed.address, to = %next.address, "store failover");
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

    /// Returns the member. `alive` gets the first member of our store that answers at all.
    async fn until_it_has_a_leader<'a>(
        &self,
        member: &'a Arc<Endpoint>,
        alive: &OnceLock<&'a Arc<Endpoint>>,
    ) -> &'a Arc<Endpoint> {
        let mut client = MaintenanceClient::new(member.channel.clone());
        loop {
            if let Ok(status) = client.status(StatusRequest {}).await {
                let status = status.into_inner();
                let (cluster, ours) = (cluster_of(status.header.as_ref()), self.cluster());
                member.judge(cluster, ours);
                if ours.is_none_or(|ours| ours == cluster) {
                    if status.leader != 0 {
                        return member;
                    }
                    alive.get_or_init(|| member);
                }
            }
            sleep(CHOICE_PAUSE).await;
        }
    }

    /// Runs a call that does no harm if it is repeated, until it succeeds, fails permanently, or the time is up.
    pub(super) async fn attempt<T, F, Fut>(&self, call: F) -> Result<T, StoreError>
    where
        T: Answer,
        F: Fn(Channel, Arc<Home>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.repeat(Repeat::Always, call, &mut false).await
    }

    /// As [`Endpoints::attempt`], for a write. The flag says that an earlier attempt may have been applied. In that case,
    /// every error is [`StoreError::Unknown`].
    pub(super) async fn attempt_write<T, F, Fut>(
        &self,
        repeat: Repeat,
        call: F,
    ) -> Result<(T, bool), StoreError>
    where
        T: Answer,
        F: Fn(Channel, Arc<Home>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let mut in_doubt = false;
        let answer = self.repeat(repeat, call, &mut in_doubt).await;
        Ok((answer.map_err(|error| error.after_doubt(in_doubt))?, in_doubt))
    }

    async fn repeat<T, F, Fut>(&self, repeat: Repeat, call: F, in_doubt: &mut bool) -> Result<T, StoreError>
    where
        T: Answer,
        F: Fn(Channel, Arc<Home>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let began = Instant::now();
        let deadline = began + self.contact.patience(CALL_TIMEOUT);
        let mut backoff = Backoff::new(
            Duration::from_millis(20),
            Duration::from_millis(500),
            self.env.random.clone(),
        );
        // The member that has refused this call already.
        let mut refused: Option<Arc<Endpoint>> = None;
        let mut unanswered = 0;
        loop {
            let failure = match timeout_at(deadline, self.home()).await {
                Err(_) => None,
                Ok(Err(StoreError::Unavailable(why))) => Some(why),
                Ok(Err(error)) => return Err(error),
                Ok(Ok(home)) => {
                    let (chosen, channel) = self.channel();
                    let (sent_at, sent) = (Instant::now(), call(channel.clone(), Arc::clone(&home)));
                    let patience = |time| doubled(self.contact.patience(time), unanswered);
                    let answer = timeout_at(deadline.max(sent_at + patience(ATTEMPT_TIMEOUT)), async {
                        match repeat {
                            Repeat::Always | Repeat::Never => await_answer(sent, channel, patience).await,
                            Repeat::NeverButWait => Some(sent.await),
                        }
                    });
                    let failure = match answer.await.ok().flatten() {
                        Some(Ok(response)) => {
                            let cluster = cluster_of(response.get_ref().header());
                            if cluster == home.cluster {
                                self.contact.answered(sent_at.elapsed());
                                let revision = client::revision_of(response.get_ref().header());
                                self.newest_revision.fetch_max(revision, Ordering::Relaxed);
                                return Ok(response.into_inner());
                            }
                            // A restored copy has the record of the original, so it accepts writes.
                            *in_doubt |= response.get_ref().has_written();
                            chosen.endpoint.judge(cluster, Some(home.cluster));
                            Some(Undecided::Foreign(cluster).to_string())
                        }
                        Some(Err(status)) if is_transient(&status) => {
                            *in_doubt |= !is_not_executed(&status);
                            Some(status.message().to_owned())
                        }
                        Some(Err(status)) => return Err(status.into()),
                        None => {
                            (*in_doubt, unanswered) = (true, unanswered + 1);
                            None
                        }
                    };
                    let again = failure.is_some()
                        && refused
                            .replace(Arc::clone(&chosen.endpoint))
                            .is_none_or(|before| !Arc::ptr_eq(&before, &chosen.endpoint));
                    match self.choose(&chosen, again).await {
                        Found::NoLeader if began.elapsed() >= self.contact.patience(LEADERLESS) => {
                            return Err(self.unavailable("the store has no leader".to_owned()));
                        }
                        Found::Member | Found::NoLeader => failure,
                        // Has a restored one taken the place of ours?
                        Found::Foreign => match timeout_at(deadline, self.look_again(Some(&home))).await {
                            Ok(Err(StoreError::Unavailable(why))) => Some(why),
                            _ => failure,
                        },
                    }
                }
            };
            let delay = backoff.delay();
            if Instant::now() + delay >= deadline || (*in_doubt && repeat != Repeat::Always) {
                let failure = failure.unwrap_or_else(|| "no answer in time".to_owned());
                return Err(self.unavailable(failure));
            }
            sleep(delay).await;
        }
    }
}

fn endpoint(env: &Env, address: &str, tls: Option<ClientTls>) -> Arc<Endpoint> {
    Arc::new(Endpoint {
        address: address.to_owned(),
        channel: support::grpc_channel(env, address, tls),
        foreign: RwLock::default(),
    })
}

/// The state of the endpoint's store, with the record and its revision. `None` if it doesn't answer.
async fn look(index: usize, member: &Endpoint) -> Option<(Seen, Option<(Bytes, i64)>)> {
    let mut store = client::kv(member.channel.clone());
    let request = RangeRequest {
        key: Bytes::from_static(home::KEY.as_bytes()),
        ..RangeRequest::default()
    };
    let answer = store.range(request).await.ok()?.into_inner();
    let record = answer.kvs.into_iter().next();
    let used = record.is_some() || {
        let request = RangeRequest {
            key: Bytes::from_static(b"/registry/"),
            range_end: Bytes::from_static(b"/registry0"),
            limit: 1,
            keys_only: true,
            ..RangeRequest::default()
        };
        !store.range(request).await.ok()?.into_inner().kvs.is_empty()
    };
    let seen = Seen {
        endpoint: index,
        cluster: cluster_of(answer.header.as_ref()),
        lineage: record.as_ref().map(|kv| home::ids(&kv.value)).unwrap_or_default(),
        used,
    };
    Some((seen, record.map(|kv| (kv.value, kv.mod_revision))))
}

/// Writes the store's id to the store, unless it is there. Returns the record.
async fn settle(member: &Endpoint, ours: &Seen, record: Option<&(Bytes, i64)>) -> Result<Bytes, StoreError> {
    if let Some((record, _)) = record
        && ours.lineage.first() == Some(&ours.cluster)
    {
        return Ok(record.clone());
    }
    let text = Bytes::from(home::record(ours.cluster, &ours.lineage));
    let put = PutRequest {
        key: Bytes::from_static(home::KEY.as_bytes()),
        value: text.clone(),
        ..PutRequest::default()
    };
    let expected = record.map_or(0, |(_, revision)| *revision);
    let request = client::guarded(home::KEY, expected, Op::RequestPut(put));
    let mut store = client::kv(member.channel.clone());
    let written = timeout(ATTEMPT_TIMEOUT, store.txn(request)).await;
    let answer = written
        .map_err(|_| StoreError::Unavailable("no answer in time".to_owned()))??
        .into_inner();
    // Usually, another replica wrote the same. Otherwise, read it again.
    if answer.succeeded || write::found_by(&answer, 0).is_some_and(|kv| kv.value == text) {
        Ok(text)
    } else {
        Err(StoreError::Unavailable("the store's record changes".to_owned()))
    }
}

fn doubled(time: Duration, times: u32) -> Duration {
    time * (1 << times.min(MAX_DOUBLINGS))
}

/// `None` if the time is up or the member is dead. `patience` stretches the time limits.
async fn await_answer<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
    channel: Channel,
    patience: impl Fn(Duration) -> Duration,
) -> Option<Result<Response<T>, Status>> {
    let deadline = Instant::now() + patience(ATTEMPT_TIMEOUT);
    let mut call = std::pin::pin!(call);
    loop {
        tokio::select! {
            biased;
            answer = &mut call => return Some(answer),
            () = sleep(SUSPICION) => {}
        }
        tokio::select! {
            biased;
            answer = &mut call => return Some(answer),
            () = sleep_until(deadline) => return None,
            lives = gives_sign_of_life(channel.clone(), patience(SIGN_OF_LIFE)) => if !lives {
                return None;
            }
        }
    }
}

async fn gives_sign_of_life(channel: Channel, within: Duration) -> bool {
    let mut member = MaintenanceClient::new(channel);
    match timeout(within, member.status(StatusRequest {})).await {
        Ok(Ok(_)) => true,
        // A refusal is a sign, too; a broken connection is not.
        Ok(Err(status)) => !is_transient(&status),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{ATTEMPT_TIMEOUT, await_answer};
    use std::sync::Arc;
    use support::{CutNetwork, Env};
    use tokio::time::Instant;

    /// Found with real processes: a member behind a cut cable was waited for until the attempt's end.
    #[tokio::test(start_paused = true)]
    async fn a_member_that_gives_no_sign_of_life_is_not_waited_for_to_the_end() {
        let env = Env {
            net: Arc::new(CutNetwork),
            ..Env::production()
        };
        let (began, channel) = (Instant::now(), support::grpc_channel(&env, "store:2379", None));
        let answer = await_answer(
            std::future::pending::<Result<tonic::Response<()>, _>>(),
            channel,
            |time| time,
        )
        .await;
        assert!(answer.is_none());
        assert!(began.elapsed() < ATTEMPT_TIMEOUT / 2, "{:?}", began.elapsed());
    }
}
