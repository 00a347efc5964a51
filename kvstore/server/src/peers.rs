//! Connections to the other members, at the addresses recorded in the membership.

mod addressee;
mod link;

pub use addressee::{PeerChannel, check_addressee};
pub use link::{CallError, Link};

use crate::config::MemberConfig;
use addressee::Addressee;
use kvstore_core::{ClusterId, MemberId};
use parking_lot::Mutex;
use proto::raftpb::integrity_client::IntegrityClient;
use proto::raftpb::leader_client::LeaderClient;
use proto::raftpb::members_client::MembersClient;
use proto::raftpb::raft_client::RaftClient;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::time::Instant;
use tonic::transport::Channel;
use trireme_tls::{ClientTls, is_from_another_ca};

/// The maximum size of a message between members, such as an append of many entries or a chunk of a snapshot.
pub const MAX_PEER_MESSAGE: usize = 256 << 20;

/// The kinds of connections to a member. They are separate, so that a heartbeat or a vote never
/// waits behind data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Heartbeats and votes.
    Control,
    /// Log entries and snapshots.
    Data,
    /// Requests on behalf of clients.
    Requests,
}

struct Open {
    channel: Channel,
    /// When the last response arrived on this connection, or when the connection was created.
    responded: Instant,
}

/// The addresses of a member, and the connections to it.
#[derive(Default)]
struct PeerState {
    urls: Vec<String>,
    /// The index of the URL in use. After a failure, the next one is tried.
    at: usize,
    lanes: BTreeMap<Lane, Open>,
}

impl PeerState {
    /// The `host:port` in use; empty if the member has no peer URL.
    fn address(&self) -> String {
        self.urls
            .get(self.at)
            .map_or_else(String::new, |url| address_of(url))
    }

    fn try_next_url(&mut self) {
        if self.urls.len() > 1 {
            self.at = (self.at + 1) % self.urls.len();
            self.lanes.clear();
        }
    }
}

/// The addresses of the members, and the connections to each.
#[derive(Clone)]
pub struct Peers {
    env: Env,
    tls: Option<ClientTls>,
    addressee: Addressee,
    known: Arc<Mutex<BTreeMap<MemberId, PeerState>>>,
}

impl Peers {
    pub fn new(config: &MemberConfig, env: &Env) -> Self {
        Self {
            env: env.clone(),
            tls: config.peer_tls.as_ref().map(|tls| tls.client.clone()),
            addressee: Addressee::default(),
            known: Arc::default(),
        }
    }

    /// The same connections, for calls that only members of `cluster` accept.
    pub fn within(&self, cluster: ClusterId) -> Self {
        Self {
            addressee: Addressee(Some(cluster)),
            ..self.clone()
        }
    }

    /// Updates the address of a member. A connection to a previous address is dropped.
    pub fn learn(&self, id: MemberId, urls: &[String]) {
        let mut known = self.known.lock();
        let member = known.entry(id).or_default();
        if !urls.is_empty() && member.urls != urls {
            *member = PeerState {
                urls: urls.to_vec(),
                ..PeerState::default()
            };
        }
    }

    /// The shared connection to member `id` for `lane`. It connects at the first call.
    pub fn link(&self, id: MemberId, lane: Lane) -> Link {
        let mut known = self.known.lock();
        let member = known.entry(id).or_default();
        let address = member.address();
        let open = member.lanes.entry(lane).or_insert_with(|| Open {
            channel: match lane {
                Lane::Data => trireme_grpc::upload_channel(&self.env, &address, self.tls.clone()),
                Lane::Control | Lane::Requests => self.connect(&address),
            },
            responded: Instant::now(),
        });
        Link {
            peers: self.clone(),
            id,
            lane,
            channel: open.channel.clone(),
            address,
        }
    }

    /// A new connection to member `id`. A message that gets stuck on it delays no other.
    pub fn unshared(&self, id: MemberId) -> RaftClient<Channel> {
        let address = self.known.lock().entry(id).or_default().address();
        RaftClient::new(trireme_grpc::upload_channel(
            &self.env,
            &address,
            self.tls.clone(),
        ))
    }

    /// The shared connection that is used to ask a member for the hash of its data.
    pub fn integrity(&self, id: MemberId, urls: &[String]) -> IntegrityClient<PeerChannel> {
        IntegrityClient::new(self.channel(id, urls))
    }

    /// The shared connection for requests to the leader.
    pub fn leader(&self, id: MemberId, urls: &[String]) -> LeaderClient<PeerChannel> {
        LeaderClient::new(self.channel(id, urls))
            .max_decoding_message_size(MAX_PEER_MESSAGE)
            .max_encoding_message_size(MAX_PEER_MESSAGE)
    }

    /// The shared connection for membership requests.
    pub fn membership(&self, id: MemberId, urls: &[String]) -> MembersClient<PeerChannel> {
        MembersClient::new(self.channel(id, urls))
    }

    /// A new connection to the member at a peer URL.
    pub fn membership_at(&self, url: &str) -> MembersClient<PeerChannel> {
        MembersClient::with_interceptor(self.connect(&address_of(url)), self.addressee)
    }

    /// Like [`Peers::membership_at`], for Raft's messages.
    pub fn raft_at(&self, url: &str) -> RaftClient<Channel> {
        RaftClient::new(self.connect(&address_of(url)))
    }

    /// Whether a peer URL refuses connections, which means that the machine is up but no member runs there.
    pub async fn is_refused_at(&self, url: &str) -> bool {
        match self.env.net.connect(&address_of(url)).await {
            Ok(_) => false,
            // If a Unix socket doesn't exist, no process listens there either.
            Err(error) => matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound),
        }
    }

    /// Whether the server at a peer URL presents a certificate from a CA that this member doesn't trust.
    pub async fn has_untrusted_certificate(&self, url: &str) -> bool {
        let (Some(tls), address) = (&self.tls, address_of(url)) else {
            return false;
        };
        let Ok(stream) = self.env.net.connect(&address).await else {
            return false;
        };
        let greeted = tls.connect(&address, stream).await;
        greeted.is_err_and(|error| is_from_another_ca(&error))
    }

    /// Drops the connection for requests after a failure, because it may be stuck.
    pub fn reconnect(&self, id: MemberId) {
        if let Some(member) = self.known.lock().get_mut(&id) {
            member.lanes.remove(&Lane::Requests);
            member.try_next_url();
        }
    }

    /// Switches to the next URL of a member after `address` has failed.
    fn failed(&self, id: MemberId, address: &str) {
        // Another task may have switched already.
        if let Some(member) = self
            .known
            .lock()
            .get_mut(&id)
            .filter(|member| member.address() == address)
        {
            member.try_next_url();
        }
    }

    fn responded(&self, id: MemberId, lane: Lane) {
        if let Some(open) = self
            .known
            .lock()
            .get_mut(&id)
            .and_then(|member| member.lanes.get_mut(&lane))
        {
            open.responded = Instant::now();
        }
    }

    /// Replaces a connection that has received no response for the duration `silence`. After an outage, TCP
    /// may wait minutes before it retransmits. Calls that still use the old connection continue.
    fn renew_if_silent(&self, id: MemberId, lane: Lane, silence: Duration) {
        if let Some(member) = self.known.lock().get_mut(&id)
            && member
                .lanes
                .get(&lane)
                .is_some_and(|open| open.responded.elapsed() >= silence)
        {
            member.lanes.remove(&lane);
        }
    }

    fn channel(&self, id: MemberId, urls: &[String]) -> PeerChannel {
        self.learn(id, urls);
        PeerChannel::new(self.link(id, Lane::Requests).channel, self.addressee)
    }

    fn connect(&self, address: &str) -> Channel {
        trireme_grpc::grpc_channel(&self.env, address, self.tls.clone())
    }
}

/// The target of a peer URL: `host:port`, or `unix:` and a path.
fn address_of(url: &str) -> String {
    match url.split_once("://") {
        Some(("unix" | "unixs", path)) => format!("unix:{path}"),
        Some((_, address)) => address.to_owned(),
        None => url.to_owned(),
    }
}
