//! How a member with an empty or restored data directory gets its identity: it bootstraps a cluster with the
//! other initial members, or is admitted to a running one.

use super::bootstrap::{BootstrapCandidate, Others, Step, next_step};
use super::epoch::{Choice, choose};
use super::identity_store::{IdentityStore, founder};
use super::peer_urls::parse_peer_urls;
use crate::config::{ClusterPeer, InitialState, MemberConfig};
use crate::identity::{Epoch, member_id, provisional_id};
use crate::member_error::MemberError;
use crate::peers::Peers;
use futures::future::join_all;
use kvstore_core::{ClusterId, MemberId, MemberIds, Rejection};
use proto::raftpb::{
    AdmitRequest, AdmitResponse, DescribeRequest, DescribeResponse, Founder, Identity, Member, Standing,
};
use std::collections::BTreeSet;
use std::time::Duration;
use support::{Bug, Env};
use tokio::time::Instant;
use tonic::Code;

/// How long another member may take to identify itself. With a new connection, that is three round trips.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a request for admission. The leader may have to reach a quorum first.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a machine may take to accept or refuse a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a bootstrap waits for members that aren't running. This is longer than a restart takes.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a joining member repeats its requests to the other members.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often a waiting member logs what it is waiting for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// This member and its initial cluster, as configured.
struct LocalMember {
    /// The cluster's provisional id.
    cluster: ClusterId,
    /// The id that this member gets if it bootstraps the cluster.
    member: MemberId,
    name: String,
    /// This member's peer URLs, sorted.
    peer_urls: Vec<String>,
    /// All members of the initial cluster, including this one.
    initial: Vec<Member>,
}

impl LocalMember {
    fn from_config(config: &MemberConfig) -> Result<Self, MemberError> {
        let reject = |text: String| Err(MemberError::Config(text));
        let name = &config.name;
        let mut initial = Vec::new();
        let mut urls = BTreeSet::new();
        for peer in &config.initial_cluster {
            let peer_urls = if config.initial_cluster.len() == 1 && peer.peer_urls.is_empty() {
                Vec::new()
            } else {
                parse_peer_urls(&peer.peer_urls).map_err(|_| {
                    let urls = &peer.peer_urls;
                    MemberError::Config(format!(
                        "the peer URLs of {:?} in the initial cluster are invalid: {urls:?}",
                        peer.name
                    ))
                })?
            };
            if let Some(twice) = peer_urls.iter().find(|url| !urls.insert((*url).clone())) {
                return reject(format!("initial cluster has duplicate url: {twice}"));
            }
            let peer = ClusterPeer {
                name: peer.name.clone(),
                peer_urls,
            };
            initial.push(Member {
                id: member_id(&config.cluster_token, &peer).0,
                name: peer.name,
                peer_urls: peer.peer_urls,
                ..Member::default()
            });
        }
        let Some(myself) = initial.iter().find(|member| member.name == *name) else {
            return reject(format!("the initial cluster doesn't name this member, {name:?}"));
        };
        if !config.peer_advertise.is_empty() && !same_urls(&config.peer_advertise, &myself.peer_urls) {
            return reject(format!(
                "the peer URLs of {name:?} in the initial cluster differ from those that it advertises: {:?}, {:?}",
                myself.peer_urls, config.peer_advertise
            ));
        }
        if config.initial_cluster.len() > 1 && config.all_peer_listeners().is_empty() {
            return reject("a cluster of several members needs a peer listener".to_owned());
        }
        Ok(Self {
            cluster: provisional_id(&config.cluster_token, &config.initial_cluster),
            member: MemberId(myself.id),
            name: name.clone(),
            peer_urls: myself.peer_urls.clone(),
            initial,
        })
    }

    /// A restored member has its initial cluster from the restore, and not from its own flags.
    fn restored(identity: &Identity) -> Self {
        let myself = identity
            .initial
            .iter()
            .find(|member| member.id == identity.member);
        let myself = myself.cloned().unwrap_or_default();
        Self {
            cluster: ClusterId(identity.cluster),
            member: MemberId(identity.member),
            name: myself.name,
            peer_urls: myself.peer_urls,
            initial: identity.initial.clone(),
        }
    }

    fn others(&self) -> impl Iterator<Item = &Member> {
        self.initial
            .iter()
            .filter(|member| MemberId(member.id) != self.member)
    }
}

fn same_urls(urls: &[String], sorted: &[String]) -> bool {
    let mut urls = urls.to_vec();
    urls.sort_unstable();
    urls == sorted
}

/// Validates the initial cluster. Returns the provisional ids of the cluster and the member.
///
/// # Errors
/// When the configuration contradicts itself.
pub fn initial_ids(config: &MemberConfig) -> Result<MemberIds, MemberError> {
    // The others must not count on a member that will never found a cluster with them.
    let may_found = config.initial_state == InitialState::New;
    LocalMember::from_config(config).map(|local| MemberIds {
        cluster: if may_found { local.cluster } else { ClusterId::NONE },
        member: local.member,
    })
}

/// Bootstraps or joins a cluster with an empty or restored data directory.
/// Returns the new identity once it is stored durably.
///
/// # Errors
/// When the configuration contradicts itself or the cluster, or the disk fails.
pub async fn bootstrap_or_join(
    config: &MemberConfig,
    peers: &Peers,
    identity_store: &IdentityStore,
    env: &Env,
) -> Result<Identity, MemberError> {
    let stored = identity_store.identity();
    let incarnation = stored.incarnation;
    let (local, initial_state) = match stored.standing() {
        Standing::Restored => (LocalMember::restored(&stored), InitialState::New),
        _ => (LocalMember::from_config(config)?, config.initial_state),
    };
    let identity = match initial_state {
        InitialState::New => bootstrap_or_rejoin(&local, identity_store, peers, env).await?,
        InitialState::Join => rejoin(&local, incarnation, peers).await?,
        InitialState::Existing => {
            let timeout = config.request_timeout();
            join(&local, incarnation, peers, timeout).await?
        }
    };
    identity_store.become_member(identity.clone())?;
    Ok(identity)
}

/// Checks that the cluster can do without this member's data: another member leads and lists this one, and a
/// majority of the voters follows it.
///
/// # Errors
/// When that isn't so within the timeout of a request, which leaves time for an election.
pub async fn check_replaceable(config: &MemberConfig, peers: &Peers) -> Result<(), MemberError> {
    let local = LocalMember::from_config(config)?;
    let deadline = Instant::now() + config.request_timeout();
    while local.others().next().is_some() && Instant::now() < deadline {
        let responses = query_peers(&local, peers).await.responses;
        let leader = responses.iter().find(|leader| {
            let follows = |voter: &&Member| {
                responses
                    .iter()
                    .any(|other| other.member == voter.id && other.leader == leader.member)
            };
            let voters = leader.members.iter().filter(|member| !member.learner);
            leader.leader == leader.member && voters.clone().filter(follows).count() > voters.count() / 2
        });
        match leader {
            Some(leader)
                if leader
                    .members
                    .iter()
                    .any(|member| same_urls(&member.peer_urls, &local.peer_urls)) =>
            {
                return Ok(());
            }
            Some(_) => {
                return Err(MemberError::NotListed {
                    name: local.name,
                    peer_urls: local.peer_urls,
                });
            }
            None => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
    Err(MemberError::Irreplaceable)
}

/// Logs at intervals what a member is waiting for.
struct WaitReporter(Instant);

impl WaitReporter {
    fn new() -> Self {
        Self(Instant::now())
    }

    async fn waits(&mut self, local: &LocalMember, peers: &Peers, others: &Others, what: &str) {
        if self.0.elapsed() < REPORT_INTERVAL {
            return;
        }
        self.0 = Instant::now();
        let silent = local
            .initial
            .iter()
            .filter(|member| others.silent.contains(&MemberId(member.id)));
        for member in silent.clone() {
            for url in &member.peer_urls {
                let untrusted =
                    tokio::time::timeout(CONNECT_TIMEOUT, peers.has_untrusted_certificate(url)).await;
                if untrusted == Ok(true) {
                    tracing::error!(
                        member = member.name,
                        url,
                        "a peer presents a certificate from another CA: either the peer belongs to another \
                         cluster, or the peer or this member has the wrong keys"
                    );
                }
            }
        }
        let silent: Vec<&str> = silent.map(|member| member.name.as_str()).collect();
        tracing::warn!(
            responses = others.responses.len(),
            ?silent,
            "this server is not a member yet: {what}"
        );
    }
}

async fn bootstrap_or_rejoin(
    local: &LocalMember,
    identity_store: &IdentityStore,
    peers: &Peers,
    env: &Env,
) -> Result<Identity, MemberError> {
    let stored = identity_store.identity();
    let mut candidate = BootstrapCandidate {
        cluster: local.cluster,
        member: local.member,
        incarnation: stored.incarnation,
        size: local.initial.len(),
        wait_over: false,
        is_restored: stored.standing() == Standing::Restored,
    };
    let mut reporter = WaitReporter::new();
    let mut enough_since = None;
    loop {
        let mut others = query_peers(local, peers).await;
        if env.injected_bug.is(Bug::BootstrapBesideACluster) && !candidate.is_restored {
            others
                .responses
                .retain(|response| candidate.may_found_with(response));
            others.silent.clear();
        }
        let waiting_for = match next_step(&candidate, &others) {
            Step::Bootstrap(ready) => match agree(local, &candidate, &ready, identity_store, env)? {
                Some(identity) => return Ok(identity),
                None => "the members that are ready haven't agreed on the new cluster's id yet",
            },
            Step::AskAdmission => {
                // A restored member's state is the start of only one cluster's log, so no other may admit it.
                let own = others
                    .responses
                    .iter()
                    .find(|other| candidate.is_founded_by(other));
                let peers = match own {
                    Some(own) if candidate.is_restored => peers.within(ClusterId(own.cluster)),
                    _ => peers.clone(),
                };
                let admitted = request_admission(local, stored.incarnation, &others.responses, &peers).await;
                if let Some(admitted) = admitted {
                    return admitted_as(local, stored.incarnation, admitted);
                }
                "the cluster is already running, and no leader has admitted this member yet. If most members have lost \
                 their data, start one that has it with --force-new-cluster"
            }
            Step::Wait if candidate.is_restored => {
                "too few members respond that were restored from the same backup with the same flags"
            }
            Step::Wait => "too few members of the initial cluster respond",
            Step::WaitForSilent => {
                "a quorum of the initial cluster responds, but an unreachable member may have the cluster's data"
            }
            Step::WaitForAll => {
                let since = *enough_since.get_or_insert_with(Instant::now);
                candidate.wait_over = since.elapsed() >= BOOTSTRAP_TIMEOUT;
                "some members of the initial cluster aren't running"
            }
        };
        reporter.waits(local, peers, &others, waiting_for).await;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Takes the next step towards an epoch with the members that are `ready`. Returns this member's identity as a
/// founder once the epoch is chosen.
fn agree(
    local: &LocalMember,
    candidate: &BootstrapCandidate,
    ready: &[DescribeResponse],
    identity_store: &IdentityStore,
    env: &Env,
) -> Result<Option<Identity>, MemberError> {
    let as_founder = |other: &DescribeResponse| Founder {
        member: other.member,
        incarnation: other.incarnation,
    };
    loop {
        let founders: Vec<Founder> = ready.iter().map(as_founder).collect();
        let own = Identity {
            initial: local.initial.clone(),
            ..identity_store.identity()
        };
        let pledge = match choose(candidate, Epoch(own.epoch), ready) {
            Choice::Wait => return Ok(None),
            Choice::Draw if env.injected_bug.is(Bug::FoundingsShareAnIdentity) => Epoch(1),
            Choice::Draw => Epoch::random(&env.random),
            Choice::Second(epoch) => epoch,
            Choice::Chosen(epoch) => return Ok(Some(founder(own, epoch, founders))),
        };
        identity_store.pledge(pledge, founders)?;
    }
}

/// Asks for admission until it is granted. Never bootstraps a cluster.
async fn rejoin(local: &LocalMember, incarnation: u64, peers: &Peers) -> Result<Identity, MemberError> {
    if local.others().next().is_none() {
        return Err(MemberError::Config(format!(
            "the data directory of {:?} is empty, and no other member is known that could have the cluster's data: \
             restore a backup, or bootstrap a new cluster",
            local.name
        )));
    }
    let mut reporter = WaitReporter::new();
    loop {
        let others = query_peers(local, peers).await;
        if let Some(admitted) = request_admission(local, incarnation, &others.responses, peers).await {
            return admitted_as(local, incarnation, admitted);
        }
        reporter
            .waits(local, peers, &others, "no leader has admitted this member yet")
            .await;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn join(
    local: &LocalMember,
    incarnation: u64,
    peers: &Peers,
    timeout: Duration,
) -> Result<Identity, MemberError> {
    let deadline = Instant::now() + timeout;
    loop {
        let responses = query_peers(local, peers).await.responses;
        let running = responses.iter().find(|response| !response.members.is_empty());
        let problem = match running.map(|response| matches_cluster(local, &response.members)) {
            None => {
                "cannot fetch cluster info from peer urls: could not retrieve cluster information from the \
                     given URLs"
                    .to_owned()
            }
            Some(Err(problem)) => format!("error validating peerURLs: {problem}"),
            Some(Ok(())) => {
                if let Some(admitted) = request_admission(local, incarnation, &responses, peers).await {
                    return admitted_as(local, incarnation, admitted);
                }
                "the leader hasn't admitted this member in time".to_owned()
            }
        };
        // Retry until the deadline, because the responding member's list may be out of date.
        if Instant::now() >= deadline {
            return Err(MemberError::Config(problem));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// How the initial cluster differs from the running one.
#[derive(Debug, thiserror::Error)]
enum Mismatch {
    #[error("member count is unequal: the cluster has {running}, the initial cluster {initial}")]
    Count { running: usize, initial: usize },
    #[error("PeerURLs: no match found for existing member ({0}, {1:?})")]
    PeerUrls(MemberId, Vec<String>),
}

/// Checks that the initial cluster matches the running one, like etcd's
/// `ValidateClusterAndAssignIDs`. A member that lost its data can return with its original flags,
/// even if the other members have changed since.
fn matches_cluster(local: &LocalMember, members: &[Member]) -> Result<(), Mismatch> {
    let comes_back = members.iter().any(|member| {
        // A member has run before if it has a name (initial members) or an incarnation (members
        // admitted later).
        let was_here = !member.name.is_empty() || member.incarnation != 0;
        was_here && same_urls(&member.peer_urls, &local.peer_urls)
    });
    if comes_back {
        return Ok(());
    }
    if members.len() != local.initial.len() {
        return Err(Mismatch::Count {
            running: members.len(),
            initial: local.initial.len(),
        });
    }
    for member in members {
        let known = local
            .initial
            .iter()
            .any(|initial| same_urls(&member.peer_urls, &initial.peer_urls));
        if !known {
            return Err(Mismatch::PeerUrls(MemberId(member.id), member.peer_urls.clone()));
        }
    }
    Ok(())
}

fn admitted_as(
    local: &LocalMember,
    incarnation: u64,
    response: AdmitResponse,
) -> Result<Identity, MemberError> {
    if response.refusal.is_empty() {
        return Ok(Identity {
            incarnation,
            standing: Standing::Admitted.into(),
            cluster: response.cluster,
            member: response.member,
            epoch: response.epoch,
            ..Identity::default()
        });
    }
    let name = local.name.clone();
    let peer_urls = local.peer_urls.clone();
    if Rejection::from_text(&response.refusal) == Some(Rejection::MemberNotFound) {
        return Err(MemberError::NotListed { name, peer_urls });
    }
    Err(MemberError::Config(format!(
        "the cluster is running and doesn't admit {name:?} with {peer_urls:?}: {}",
        response.refusal
    )))
}

/// Asks the other initial members for their identities, and finds out which of those that don't
/// respond may be alive.
async fn query_peers(local: &LocalMember, peers: &Peers) -> Others {
    let asked = local.others().map(|member| async move {
        for url in &member.peer_urls {
            let mut client = peers.membership_at(url);
            let describe = client.describe(DescribeRequest { from: 0 });
            match tokio::time::timeout(DESCRIBE_TIMEOUT, describe).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => tracing::debug!(url, %status, "failed to ask a member for its identity"),
                Err(_) => tracing::debug!(url, "timed out asking a member for its identity"),
            }
        }
        for url in &member.peer_urls {
            let refused = tokio::time::timeout(CONNECT_TIMEOUT, peers.is_refused_at(url)).await;
            if refused != Ok(true) {
                return Err(Some(MemberId(member.id)));
            }
        }
        Err(None)
    });
    let mut others = Others::default();
    for asked in join_all(asked).await {
        match asked {
            Ok(response) => others.responses.push(response),
            Err(silent) => others.silent.extend(silent),
        }
    }
    others
}

/// Requests admission from the known leader, and then from all other members.
/// `None` if no member gives a decision.
async fn request_admission(
    local: &LocalMember,
    incarnation: u64,
    responses: &[DescribeResponse],
    peers: &Peers,
) -> Option<AdmitResponse> {
    let leading = responses.iter().flat_map(|response| {
        let leader = response
            .members
            .iter()
            .filter(|member| member.id == response.leader);
        leader.flat_map(|member| member.peer_urls.clone())
    });
    let mut urls: Vec<String> = leading.collect();
    urls.extend(local.others().flat_map(|member| member.peer_urls.clone()));
    let mut asked = BTreeSet::new();
    for url in urls {
        if local.peer_urls.contains(&url) || !asked.insert(url.clone()) {
            continue;
        }
        let request = AdmitRequest {
            name: local.name.clone(),
            peer_urls: local.peer_urls.clone(),
            incarnation,
        };
        let mut client = peers.membership_at(&url);
        match tokio::time::timeout(ADMIT_TIMEOUT, client.admit(request)).await {
            Ok(Ok(response)) => return Some(response.into_inner()),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {}
            Ok(Err(status)) => tracing::debug!(url, %status, "failed to request admission to the cluster"),
            Err(_) => tracing::debug!(url, "timed out requesting admission to the cluster"),
        }
    }
    None
}
