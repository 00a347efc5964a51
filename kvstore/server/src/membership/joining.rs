//! How a fresh folder becomes a member: it founds a cluster together with other fresh folders, or is admitted to a
//! running one.

use super::desk::Desk;
use super::founding::{Others, Prospect, Step, next_step};
use super::peer_urls::parse_peer_urls;
use crate::config::{ClusterPeer, InitialState, MemberConfig};
use crate::identity::{cluster_id, member_id};
use crate::member::MemberError;
use crate::peers::Peers;
use futures::future::join_all;
use kvstore_core::Refusal;
use proto::raftpb::{
    AdmitRequest, AdmitResponse, DescribeRequest, DescribeResponse, Founder, Identity, Member, Standing,
};
use std::collections::BTreeSet;
use std::time::Duration;
use support::{Bug, Sabotage};
use tokio::time::Instant;
use tonic::Code;

/// How long another member may take to identify itself. With a new connection, that is three round trips.
const DESCRIBE_PATIENCE: Duration = Duration::from_secs(2);
/// A leader gets this long to admit a member: it may have to reach a quorum first.
const ADMIT_PATIENCE: Duration = Duration::from_secs(10);
/// A machine gets this long to accept or refuse a connection.
const CONNECT_PATIENCE: Duration = Duration::from_secs(1);
/// How long founders wait for members that aren't running. This is longer than a restart.
const FOUNDING_PATIENCE: Duration = Duration::from_secs(5);
/// How often the others are asked.
const RETRY: Duration = Duration::from_millis(50);
/// How often it is said what is waited for.
const COMPLAIN: Duration = Duration::from_secs(5);

/// This member's position in the configuration.
struct Place {
    cluster: u64,
    /// If it founds the cluster.
    member: u64,
    name: String,
    /// Sorted.
    peer_urls: Vec<String>,
    /// All of the initial cluster, this member included.
    initial: Vec<Member>,
}

impl Place {
    fn of(config: &MemberConfig) -> Result<Self, MemberError> {
        let refuse = |text: String| Err(MemberError::Config(text));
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
                return refuse(format!("initial cluster has duplicate url: {twice}"));
            }
            let peer = ClusterPeer {
                name: peer.name.clone(),
                peer_urls,
            };
            initial.push(Member {
                id: member_id(&config.cluster_token, &peer),
                name: peer.name,
                peer_urls: peer.peer_urls,
                ..Member::default()
            });
        }
        let Some(myself) = initial.iter().find(|member| member.name == *name) else {
            return refuse(format!("the initial cluster doesn't name this member, {name:?}"));
        };
        if !config.peer_advertise.is_empty() && !same_urls(&config.peer_advertise, &myself.peer_urls) {
            return refuse(format!(
                "the peer URLs of {name:?} in the initial cluster differ from those that it advertises: {:?}, {:?}",
                myself.peer_urls, config.peer_advertise
            ));
        }
        if config.initial_cluster.len() > 1 && config.all_peer_listeners().is_empty() {
            return refuse("a cluster of several members needs a peer listener".to_owned());
        }
        Ok(Self {
            cluster: cluster_id(&config.cluster_token, &config.initial_cluster),
            member: myself.id,
            name: name.clone(),
            peer_urls: myself.peer_urls.clone(),
            initial,
        })
    }

    fn others(&self) -> impl Iterator<Item = &Member> {
        self.initial.iter().filter(|member| member.id != self.member)
    }

    fn founder(&self, founders: Vec<Founder>, incarnation: u64) -> Identity {
        Identity {
            incarnation,
            standing: Standing::Founder.into(),
            cluster: self.cluster,
            member: self.member,
            initial: self.initial.clone(),
            founders,
            ..Identity::default()
        }
    }
}

fn same_urls(urls: &[String], sorted: &[String]) -> bool {
    let mut urls = urls.to_vec();
    urls.sort_unstable();
    urls == sorted
}

/// Checks that the configuration gives a fresh folder a place; gives the cluster's id and the member's, if it
/// founds the cluster.
///
/// # Errors
/// When the configuration contradicts itself.
pub fn place_of(config: &MemberConfig) -> Result<(u64, u64), MemberError> {
    Place::of(config).map(|place| (place.cluster, place.member))
}

/// Finds the place of a fresh folder; ends when it has one, durably.
///
/// # Errors
/// When the configuration contradicts itself or the cluster, or the disk fails.
pub async fn take_place(
    config: &MemberConfig,
    peers: &Peers,
    desk: &Desk,
    sabotage: Sabotage,
) -> Result<Identity, MemberError> {
    let place = Place::of(config)?;
    let incarnation = desk.identity().incarnation;
    let identity = match config.initial_state {
        InitialState::New => found_or_rejoin(&place, incarnation, peers, sabotage).await?,
        InitialState::Join => rejoin(&place, incarnation, peers).await?,
        InitialState::Existing => {
            let patience = config.request_timeout();
            join(&place, incarnation, peers, patience).await?
        }
    };
    desk.become_member(identity.clone())?;
    Ok(identity)
}

/// Says now and then what a member waits for.
struct Complaint(Instant);

impl Complaint {
    fn new() -> Self {
        Self(Instant::now())
    }

    async fn waits(&mut self, place: &Place, peers: &Peers, others: &Others, what: &str) {
        if self.0.elapsed() < COMPLAIN {
            return;
        }
        self.0 = Instant::now();
        let silent = place
            .initial
            .iter()
            .filter(|member| others.silent.contains(&member.id));
        for member in silent.clone() {
            for url in &member.peer_urls {
                let stranger = tokio::time::timeout(CONNECT_PATIENCE, peers.is_stranger_at(url)).await;
                if stranger == Ok(true) {
                    tracing::error!(
                        member = member.name,
                        url,
                        "it has a certificate of another authority: it belongs to another cluster, or one of the two has \
                         the wrong keys"
                    );
                }
            }
        }
        let silent: Vec<&str> = silent.map(|member| member.name.as_str()).collect();
        tracing::warn!(
            answers = others.answers.len(),
            ?silent,
            "not a member yet: {what}"
        );
    }
}

async fn found_or_rejoin(
    place: &Place,
    incarnation: u64,
    peers: &Peers,
    sabotage: Sabotage,
) -> Result<Identity, MemberError> {
    let mut prospect = Prospect {
        cluster: place.cluster,
        member: place.member,
        incarnation,
        size: place.initial.len(),
        patience_over: false,
    };
    let mut complaint = Complaint::new();
    let mut enough_since = None;
    loop {
        let mut others = ask_others(place, peers).await;
        if sabotage.is(Bug::FoundingBesideACluster) {
            others
                .answers
                .retain(|answer| answer.standing() == Standing::Fresh);
            others.silent.clear();
        }
        let waiting_for = match next_step(&prospect, &others) {
            Step::Found(founders) => return Ok(place.founder(founders, incarnation)),
            Step::AskAdmission => {
                if let Some(admitted) = ask_admission(place, incarnation, &others.answers, peers).await {
                    return admitted_as(place, incarnation, admitted);
                }
                "the cluster runs already, and no leader has admitted this member yet. If most members have lost \
                 their data, start one that has it with --force-new-cluster"
            }
            Step::Wait => "too few of the initial cluster answer",
            Step::WaitForSilent => {
                "enough of the initial cluster answer, but one that can't be asked may have the cluster's data"
            }
            Step::WaitForAll => {
                let since = *enough_since.get_or_insert_with(Instant::now);
                prospect.patience_over = since.elapsed() >= FOUNDING_PATIENCE;
                "some of the initial cluster don't run"
            }
        };
        complaint.waits(place, peers, &others, waiting_for).await;
        tokio::time::sleep(RETRY).await;
    }
}

/// Asks to be admitted for as long as it takes; founds nothing.
async fn rejoin(place: &Place, incarnation: u64, peers: &Peers) -> Result<Identity, MemberError> {
    if place.others().next().is_none() {
        return Err(MemberError::Config(format!(
            "the data folder of {:?} is empty, and no other member is known that could have the cluster's data: \
             restore a backup, or found a new cluster",
            place.name
        )));
    }
    let mut complaint = Complaint::new();
    loop {
        let others = ask_others(place, peers).await;
        if let Some(admitted) = ask_admission(place, incarnation, &others.answers, peers).await {
            return admitted_as(place, incarnation, admitted);
        }
        complaint
            .waits(place, peers, &others, "no leader has admitted this member yet")
            .await;
        tokio::time::sleep(RETRY).await;
    }
}

async fn join(
    place: &Place,
    incarnation: u64,
    peers: &Peers,
    patience: Duration,
) -> Result<Identity, MemberError> {
    let deadline = Instant::now() + patience;
    loop {
        let answers = ask_others(place, peers).await.answers;
        let running = answers.iter().find(|answer| !answer.members.is_empty());
        let problem = match running.map(|answer| matches_cluster(place, &answer.members)) {
            None => {
                "cannot fetch cluster info from peer urls: could not retrieve cluster information from the \
                     given URLs"
                    .to_owned()
            }
            Some(Err(problem)) => format!("error validating peerURLs: {problem}"),
            Some(Ok(())) => {
                if let Some(admitted) = ask_admission(place, incarnation, &answers, peers).await {
                    return admitted_as(place, incarnation, admitted);
                }
                "the leader hasn't admitted this member in time".to_owned()
            }
        };
        // The member that answered may lag behind.
        if Instant::now() >= deadline {
            return Err(MemberError::Config(problem));
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Follows etcd's `ValidateClusterAndAssignIDs`. A member that lost its folder can return with its original command, even
/// if the other members have changed since.
fn matches_cluster(place: &Place, members: &[Member]) -> Result<(), String> {
    let comes_back = members.iter().any(|member| {
        // A founder has had its name from the start, one added since was let in with a folder.
        let was_here = !member.name.is_empty() || member.incarnation != 0;
        was_here && same_urls(&member.peer_urls, &place.peer_urls)
    });
    if comes_back {
        return Ok(());
    }
    if members.len() != place.initial.len() {
        return Err(format!(
            "member count is unequal: the cluster has {}, the initial cluster {}",
            members.len(),
            place.initial.len()
        ));
    }
    for member in members {
        let known = place
            .initial
            .iter()
            .any(|initial| same_urls(&member.peer_urls, &initial.peer_urls));
        if !known {
            return Err(format!(
                "PeerURLs: no match found for existing member ({:x}, {:?})",
                member.id, member.peer_urls
            ));
        }
    }
    Ok(())
}

fn admitted_as(place: &Place, incarnation: u64, answer: AdmitResponse) -> Result<Identity, MemberError> {
    if answer.refusal.is_empty() {
        return Ok(Identity {
            incarnation,
            standing: Standing::Admitted.into(),
            cluster: answer.cluster,
            member: answer.member,
            ..Identity::default()
        });
    }
    let reason = if Refusal::from_text(&answer.refusal) == Some(Refusal::MemberNotFound) {
        "none of its members has these peer URLs: add one first".to_owned()
    } else {
        answer.refusal
    };
    Err(MemberError::Config(format!(
        "the cluster is running and doesn't admit {:?} with {:?}: {reason}",
        place.name, place.peer_urls
    )))
}

/// The responses of the others, and which of them may be alive without responding.
async fn ask_others(place: &Place, peers: &Peers) -> Others {
    let asked = place.others().map(|member| async move {
        for url in &member.peer_urls {
            let mut client = peers.membership_at(url);
            let describe = client.describe(DescribeRequest { from: 0 });
            match tokio::time::timeout(DESCRIBE_PATIENCE, describe).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner()),
                Ok(Err(status)) => tracing::debug!(url, %status, "asking a member for its identity failed"),
                Err(_) => tracing::debug!(url, "asking a member for its identity timed out"),
            }
        }
        for url in &member.peer_urls {
            let refused = tokio::time::timeout(CONNECT_PATIENCE, peers.is_refused_at(url)).await;
            if refused != Ok(true) {
                return Err(Some(member.id));
            }
        }
        Err(None)
    });
    let mut others = Others::default();
    for asked in join_all(asked).await {
        match asked {
            Ok(answer) => others.answers.push(answer),
            Err(silent) => others.silent.extend(silent),
        }
    }
    others
}

/// Asks the known leader, or else all members. `None` if there is no decision.
async fn ask_admission(
    place: &Place,
    incarnation: u64,
    answers: &[DescribeResponse],
    peers: &Peers,
) -> Option<AdmitResponse> {
    let leading = answers.iter().flat_map(|answer| {
        let leader = answer.members.iter().filter(|member| member.id == answer.leader);
        leader.flat_map(|member| member.peer_urls.clone())
    });
    let mut urls: Vec<String> = leading.collect();
    urls.extend(place.others().flat_map(|member| member.peer_urls.clone()));
    let mut asked = BTreeSet::new();
    for url in urls {
        if place.peer_urls.contains(&url) || !asked.insert(url.clone()) {
            continue;
        }
        let request = AdmitRequest {
            name: place.name.clone(),
            peer_urls: place.peer_urls.clone(),
            incarnation,
        };
        let mut client = peers.membership_at(&url);
        match tokio::time::timeout(ADMIT_PATIENCE, client.admit(request)).await {
            Ok(Ok(answer)) => return Some(answer.into_inner()),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {}
            Ok(Err(status)) => tracing::debug!(url, %status, "requesting admission to the cluster failed"),
            Err(_) => tracing::debug!(url, "requesting admission to the cluster timed out"),
        }
    }
    None
}
