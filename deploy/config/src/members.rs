//! Lists, adds and removes store members. The member list is also saved in a file, so that a member that lost
//! its data directory can find the others.

use crate::flags::Server;
use crate::machine::moving;
use crate::pki::{Holder, MEMBERS, Pki};
use crate::store_error::StoreError;
use anyhow::{Context as _, ensure};
use apiserver_server::store_health::{StoreHealth, evaluate, observe};
use disk::Checkpoint;
use futures::future::BoxFuture;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberRemoveRequest, MemberUpdateRequest, StatusRequest,
    StatusResponse,
};
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Response, Status};
pub use trireme_formats::member::{DEDICATED, KnownMember, host_and_port};
use trireme_host::{files, ip};
use trireme_tls::{ClientTls, TlsFiles, TlsPolicy, Trust};

/// Port on which a member serves clients.
pub const CLIENT_PORT: u16 = 2379;
/// Port on which members talk to each other.
pub const PEER_PORT: u16 = 2380;
/// Timeout for one request to one member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a membership change. The store rejects changes for five seconds after the last one, and an
/// election may add to that.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A client for store membership. It authenticates with the API server's store client certificate.
pub struct Members {
    env: Env,
    tls: ClientTls,
    /// `host:port` of each known member.
    endpoints: Vec<String>,
}

impl Members {
    pub fn new(env: &Env, pki: &Pki, endpoints: Vec<String>) -> anyhow::Result<Self> {
        let files = TlsFiles {
            identity: pki.identity_files(Holder::StoreClient),
            trust: Some(Trust::File(pki.store_ca_file())),
            revoked: None,
        };
        Ok(Self {
            env: env.clone(),
            tls: ClientTls::from_files(files, TlsPolicy::default())?,
            endpoints,
        })
    }

    /// Lists all members with a linearizable read.
    ///
    /// # Errors
    /// Fails if no member responds, or there is no quorum.
    pub fn list(&self) -> BoxFuture<'_, anyhow::Result<Vec<Member>>> {
        Box::pin(async move {
            let response = self.send(|channel| async move {
                let request = MemberListRequest { linearizable: true };
                ClusterClient::new(channel).member_list(request).await
            });
            Ok(response
                .await
                .context("failed to list the store's members")?
                .members)
        })
    }

    /// Checks the health of all members. This also works without a quorum.
    pub fn health(&self) -> BoxFuture<'_, StoreHealth> {
        Box::pin(async move {
            let known = self
                .endpoints
                .iter()
                .map(|endpoint| (endpoint.clone(), self.channel(endpoint)));
            evaluate(&observe(known.collect(), |endpoint| Some(self.channel(endpoint))).await)
        })
    }

    /// Returns the status of the member at `endpoint`.
    pub fn status<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, anyhow::Result<StatusResponse>> {
        Box::pin(async move {
            let mut client = MaintenanceClient::new(self.channel(endpoint));
            Ok(timeout(REQUEST_TIMEOUT, client.status(StatusRequest {}))
                .await??
                .into_inner())
        })
    }

    /// Identifies the member that belongs to `server`. `known` is the server's saved member list.
    pub async fn own(&self, server: &Server, known: &[KnownMember]) -> OwnMember {
        let is_at_its_address = ip::is_local(server.address);
        let saved = known.iter().find(|member| server.runs(member));
        let mut id = saved.and_then(|member| member.id);
        // Query the configured address only if this machine still has it.
        // Otherwise another server may answer there.
        if is_at_its_address
            && let Ok(status) = self.status(&format!("{}:{CLIENT_PORT}", server.address)).await
        {
            id = status.header.map(|header| header.member_id).or(id);
        }
        let saved = saved.filter(|member| member.id.is_none());
        let mut peer_urls = saved.map(|member| member.peer_urls.clone()).unwrap_or_default();
        peer_urls.extend(is_at_its_address.then(|| server.peer_url()));
        OwnMember {
            id,
            peer_urls,
            is_at_its_address,
        }
    }

    /// Changes a member's peer URL.
    pub async fn update(&self, id: u64, peer_url: &str) -> anyhow::Result<()> {
        let response = self.send(|channel| {
            let peer_ur_ls = vec![peer_url.to_owned()];
            async move {
                let request = MemberUpdateRequest { id, peer_ur_ls };
                ClusterClient::new(channel).member_update(request).await
            }
        });
        response
            .await
            .map(drop)
            .context("failed to change the member's address")
    }

    /// Adds a member with this peer URL unless one exists. Returns all members.
    ///
    /// # Errors
    /// Fails if the store doesn't accept the change within a minute.
    pub async fn ensure(&self, peer_url: &str) -> anyhow::Result<Vec<Member>> {
        self.change(|| async {
            let members = self.list().await?;
            if members
                .iter()
                .any(|member| member.peer_ur_ls.iter().any(|url| url == peer_url))
            {
                return Ok(members);
            }
            let urls = vec![peer_url.to_owned()];
            let response = self.send(|channel| {
                let request = MemberAddRequest {
                    peer_ur_ls: urls.clone(),
                    is_learner: false,
                };
                async move { ClusterClient::new(channel).member_add(request).await }
            });
            Ok(response.await?.members)
        })
        .await
        .map_err(|error| {
            if matches!(error.downcast_ref(), Some(StoreError::Unhealthy { .. })) {
                return error.context(
                    "a member is down; start it, or run `trireme remove --server NAME` on a server first",
                );
            }
            error
        })
        .context("failed to add a member to the store")
    }

    /// Removes a member. Succeeds if it is already gone.
    ///
    /// # Errors
    /// Fails if the store doesn't accept the change within a minute.
    pub async fn remove(&self, id: u64) -> anyhow::Result<()> {
        const FAILURE: &str = "failed to remove a member from the store";
        // A removed member may stop before it responds, and it may be the only one that this client knows.
        let members = self.change(|| self.list()).await.context(FAILURE)?;
        let all = Self {
            env: self.env.clone(),
            tls: self.tls.clone(),
            endpoints: with_members(self.endpoints.clone(), &members),
        };
        all.change(|| async {
            if !all.list().await?.iter().any(|member| member.id == id) {
                return Ok(());
            }
            let response = all.send(|channel| async move {
                ClusterClient::new(channel)
                    .member_remove(MemberRemoveRequest { id })
                    .await
            });
            response.await.map(drop)
        })
        .await
        .context(FAILURE)
    }

    /// Retries a membership change until the store accepts it.
    /// The store rejects changes while they are unsafe.
    async fn change<T, F>(&self, attempt: impl Fn() -> F) -> anyhow::Result<T>
    where
        F: Future<Output = anyhow::Result<T>>,
    {
        let until = Instant::now() + CHANGE_TIMEOUT;
        loop {
            match attempt().await {
                Ok(done) => return Ok(done),
                Err(error) if Instant::now() >= until => return Err(error),
                Err(error) => {
                    tracing::debug!(
                        error = format!("{error:#}"),
                        "the store doesn't accept the membership change yet"
                    );
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Sends a request to each member in turn until one succeeds.
    async fn send<T, F>(&self, request: impl Fn(Channel) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut last = StoreError::NoMembers;
        for endpoint in &self.endpoints {
            match timeout(REQUEST_TIMEOUT, request(self.channel(endpoint))).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => last = StoreError::from_status(endpoint, &status),
                Err(_) => last = StoreError::timeout(endpoint, REQUEST_TIMEOUT),
            }
        }
        Err(last.into())
    }

    /// Returns a channel to the member at `endpoint`.
    pub fn channel(&self, endpoint: &str) -> Channel {
        trireme_grpc::grpc_channel(&self.env, endpoint, Some(self.tls.clone()))
    }
}

/// Appends the client addresses of `members` that `endpoints` lacks.
fn with_members(mut endpoints: Vec<String>, members: &[Member]) -> Vec<String> {
    for endpoint in members
        .iter()
        .filter_map(|member| KnownMember::from(member).endpoint())
    {
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    endpoints
}

/// Identifies this machine's store member. Neither its address nor its name is reliable: the address may have
/// changed, and a replacement machine may have taken the name.
pub struct OwnMember {
    pub id: Option<u64>,
    /// Used to find the member if its id is unknown, because it has never run or the saved member list
    /// has no ids.
    peer_urls: Vec<String>,
    /// Whether the machine still has the address in its configuration.
    pub is_at_its_address: bool,
}

impl OwnMember {
    pub fn among<'a>(&self, members: &'a [Member]) -> Option<&'a Member> {
        let has_url = |member: &&Member| member.peer_ur_ls.iter().any(|url| self.peer_urls.contains(url));
        let by_id = members.iter().find(|member| Some(member.id) == self.id);
        by_id.or_else(|| members.iter().find(has_url))
    }
}

impl Server {
    /// Returns a client for the members that this server knows.
    pub fn store_members(&self, env: &Env) -> anyhow::Result<Members> {
        let pki = &self.keys.pki;
        Members::new(env, &Pki::new(pki), self.store_endpoints(&known(pki)?))
    }

    /// Saves the list that [`Server::store_members`] has returned.
    ///
    /// # Errors
    /// Fails if the list lacks this server's member. It then comes from a cluster that goes on without this server,
    /// as after a quorum reset elsewhere, and `leave` and `reset-quorum` still need the former members' addresses.
    pub fn remember_members(&self, members: &[KnownMember]) -> anyhow::Result<()> {
        let pki = &self.keys.pki;
        let has_member = self.external.urls.is_empty() && !moving(pki).exists();
        let is_own = |member: &KnownMember| self.runs(member) || member.peer_urls.contains(&self.peer_url());
        ensure!(
            !has_member || members.iter().any(is_own),
            "the store that has answered doesn't list this server's member"
        );
        remember(pki, members)
    }

    /// Whether `member` is this server's own in the list that it has saved.
    pub fn runs(&self, member: &KnownMember) -> bool {
        member.name == self.name || member.name.is_empty() && member.peer_urls.contains(&self.peer_url())
    }
}

/// Reads the saved member list. It is empty if none was saved, as on a machine that bootstrapped the cluster
/// or was configured by hand.
///
/// # Errors
/// Fails if the file is corrupt.
pub fn known(pki: &Path) -> anyhow::Result<Vec<KnownMember>> {
    Ok(file(pki).load()?.unwrap_or_default())
}

/// Saves the member list if it has changed.
pub fn remember(pki: &Path, members: &[KnownMember]) -> anyhow::Result<()> {
    if known(pki).is_ok_and(|known| known == members) {
        return Ok(());
    }
    Ok(file(pki).save(&members.to_vec())?)
}

fn file(pki: &Path) -> Checkpoint<Vec<KnownMember>> {
    let remedy = "copy it from another server, or remove it if this server still has its store";
    Checkpoint::new(pki.join(MEMBERS), remedy).with_mode(files::PUBLIC)
}

#[cfg(test)]
mod tests {
    use super::{Member, OwnMember, with_members};

    #[test]
    fn a_removal_also_asks_the_members_that_the_client_did_not_know() {
        let member = |url: &str| Member {
            client_ur_ls: vec![url.to_owned()],
            ..Member::default()
        };
        let members = [
            member("https://t1:2379"),
            member("https://m1:2379"),
            Member::default(),
        ];
        let endpoints = with_members(vec!["m1:2379".to_owned()], &members);
        assert_eq!(endpoints, ["m1:2379", "t1:2379"]);
    }

    #[test]
    fn a_member_is_recognised_by_its_id_and_not_by_its_name() {
        let member = |id, address: &str| Member {
            id,
            name: "m1".to_owned(),
            peer_ur_ls: vec![address.to_owned()],
            ..Member::default()
        };
        let own = OwnMember {
            id: Some(7),
            peer_urls: vec!["new".to_owned()],
            is_at_its_address: true,
        };
        let found = |members: &[Member]| own.among(members).map(|member| member.id);
        assert_eq!(found(&[member(8, "new"), member(7, "old")]), Some(7));
        assert_eq!(found(&[member(8, "replacement")]), None);
        assert_eq!(found(&[member(9, "new")]), Some(9));
    }
}
