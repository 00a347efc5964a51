//! Talks to the etcd of kubeadm's control plane, with kube-apiserver's certificate.
//!
//! Reads are repeated while etcd elects a leader. Before `--join` stops an etcd of another cluster, that etcd must
//! refuse connections or stay unavailable for as long. If it can't be asked, for example because a certificate has
//! expired, the command fails.

use super::kubeadm::{API_SERVER, Component};
use anyhow::Context as _;
use kvstore_backup_cli::{ConnectOptions, ELECTION_TIMEOUT, repeat_read, repeat_while};
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, RangeRequest,
};
use std::error::Error as _;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use tonic::{Code, Response, Status};
use trireme_config::members::host_and_port;
use trireme_tls::{ClientTls, Identity};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// One member.
#[derive(Clone)]
pub struct Etcd {
    env: Env,
    options: ConnectOptions,
    tls: Option<ClientTls>,
}

impl Etcd {
    /// Returns the first member that kube-apiserver uses. With a stacked etcd, that is this machine's.
    pub fn new(env: &Env, directory: &Path) -> anyhow::Result<Self> {
        let api = Component::read(directory, API_SERVER)?;
        let url = api.value("etcd-servers").and_then(|urls| urls.split(',').next());
        let url = url.context("kube-apiserver has no --etcd-servers")?;
        let path = |flag| api.value(flag).map(|path| api.host_path(path));
        let mut options = ConnectOptions::default();
        let mut tls = None;
        if !url.starts_with("http://") {
            let identity = Identity {
                cert_pem: api.file("etcd-certfile")?,
                key_pem: api.file("etcd-keyfile")?,
            };
            tls = Some(ClientTls::new(&api.file("etcd-cafile")?, Some(&identity))?);
            options.cacert = path("etcd-cafile");
            options.identity = path("etcd-certfile").zip(path("etcd-keyfile"));
        }
        Ok(Self {
            env: env.clone(),
            options,
            tls,
        }
        .at(url))
    }

    /// Returns the member with this client URL.
    pub fn at(&self, url: &str) -> Self {
        let mut other = self.clone();
        host_and_port(url).clone_into(&mut other.options.endpoint);
        other
    }

    /// Sends a change once. It may have been made despite an error, so callers list the members
    /// before they repeat it.
    async fn send<T>(
        &self,
        what: &str,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> anyhow::Result<T> {
        answer(request)
            .await
            .with_context(|| format!("failed to {what} etcd at {}", self.options.endpoint))
    }

    /// Lists the members. Waits for an election, and fails without a quorum.
    pub async fn members(&self) -> anyhow::Result<Vec<Member>> {
        let members = repeat_read(|| self.list()).await;
        members.with_context(|| format!("failed to read from etcd at {}", self.options.endpoint))
    }

    /// Whether the member runs and has a quorum, at the latest after an election. Fails if that is unknown.
    pub async fn serves(&self) -> anyhow::Result<bool> {
        serves(|| self.list()).await.with_context(|| {
            format!(
                "failed to find out whether etcd at {} still serves; if it may stop, move etcd.yaml from the \
                 manifests to the directory above them",
                self.options.endpoint
            )
        })
    }

    async fn list(&self) -> Result<Vec<Member>, Status> {
        let channel = trireme_grpc::grpc_channel(&self.env, &self.options.endpoint, self.tls.clone());
        // Before etcd 3.5, only a read makes the member catch up.
        let read = RangeRequest {
            key: "health".into(),
            ..RangeRequest::default()
        };
        answer(KvClient::new(channel.clone()).range(read)).await?;
        let request = MemberListRequest { linearizable: true };
        let listed = answer(ClusterClient::new(channel).member_list(request)).await?;
        Ok(listed.members)
    }

    pub async fn change(&self, change: Change<'_>) -> anyhow::Result<()> {
        let channel = trireme_grpc::grpc_channel(&self.env, &self.options.endpoint, self.tls.clone());
        let mut cluster = ClusterClient::new(channel);
        match change {
            Change::AddLearner(url) => {
                let request = MemberAddRequest {
                    peer_ur_ls: vec![url.to_owned()],
                    is_learner: true,
                };
                self.send("add a member to", cluster.member_add(request))
                    .await
                    .map(drop)
            }
            Change::Promote(id) => self
                .send(
                    "promote a member of",
                    cluster.member_promote(MemberPromoteRequest { id }),
                )
                .await
                .map(drop),
            Change::Remove(id) => self
                .send(
                    "remove a member from",
                    cluster.member_remove(MemberRemoveRequest { id }),
                )
                .await
                .map(drop),
        }
    }

    /// Returns a snapshot in a file without a name.
    pub async fn snapshot(&self) -> anyhow::Result<File> {
        self.members().await?;
        let file = tempfile::tempfile().context("failed to create a temporary file")?;
        let client = self.options.client(&self.env).await?;
        kvstore_backup_cli::save_into(client, &file, &std::env::temp_dir()).await?;
        Ok(file)
    }
}

async fn answer<T>(request: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    match timeout(REQUEST_TIMEOUT, request).await {
        Ok(response) => response.map(Response::into_inner),
        Err(_) => Err(Status::unavailable(format!(
            "no answer within {} s",
            REQUEST_TIMEOUT.as_secs()
        ))),
    }
}

async fn serves<T, F>(read: impl FnMut() -> F) -> Result<bool, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    // Any other error may pass. For example, a removed member breaks its connections when it exits.
    let may_pass = |status: &Status| io_error(status) != Some(ErrorKind::ConnectionRefused);
    let Err(status) = repeat_while(ELECTION_TIMEOUT, may_pass, read).await else {
        return Ok(true);
    };
    // A learner answers `FailedPrecondition`. A member that has started without a quorum doesn't
    // answer at all.
    let is_out = matches!(status.code(), Code::Unavailable | Code::FailedPrecondition);
    // A rejected certificate tells nothing about the quorum.
    if is_out && io_error(&status) != Some(ErrorKind::InvalidData) {
        return Ok(false);
    }
    Err(status)
}

fn io_error(status: &Status) -> Option<ErrorKind> {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.find_map(|cause| cause.downcast_ref::<io::Error>().map(io::Error::kind))
}

pub enum Change<'a> {
    AddLearner(&'a str),
    Promote(u64),
    Remove(u64),
}

/// Returns the peer URL in etcd's manifest, which identifies its member.
pub fn peer_url(etcd: &Component) -> anyhow::Result<&str> {
    etcd.value("initial-advertise-peer-urls")
        .context("etcd has no --initial-advertise-peer-urls")
}

pub fn has_url(member: &Member, urls: &str) -> bool {
    urls.split(',')
        .any(|url| member.peer_ur_ls.iter().any(|own| own == url))
}

#[cfg(test)]
mod tests {
    use super::{ConnectOptions, Env, ErrorKind, Etcd, Status, io, repeat_read, serves};
    use std::cell::Cell;
    use std::future::{Ready, ready};
    use std::sync::Arc;

    /// Returns a read that fails this many times, and then succeeds.
    fn failing(times: usize, status: Status) -> impl FnMut() -> Ready<Result<(), Status>> {
        let mut errors = std::iter::repeat_n(status, times);
        move || ready(errors.next().map_or(Ok(()), Err))
    }

    fn unconnected(kind: ErrorKind) -> Status {
        let mut status = Status::unavailable("failed to connect");
        status.set_source(Arc::new(io::Error::from(kind)));
        status
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_outlasts_an_election_but_not_the_loss_of_the_quorum() {
        for (times, status, succeeds) in [
            (3, Status::unavailable("etcdserver: leader changed"), true),
            (1000, Status::unavailable("etcdserver: no leader"), false),
            (
                1,
                Status::permission_denied("etcdserver: permission denied"),
                false,
            ),
        ] {
            let result = repeat_read(failing(times, status.clone())).await;
            assert_eq!(result.is_ok(), succeeds, "{status}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_member_that_stays_unavailable_does_not_serve() {
        for (times, status, expected) in [
            (3, Status::unavailable("etcdserver: leader changed"), Some(true)),
            (3, unconnected(ErrorKind::ConnectionReset), Some(true)),
            (1000, Status::unavailable("etcdserver: no leader"), Some(false)),
            (1000, unconnected(ErrorKind::TimedOut), Some(false)),
            (1000, unconnected(ErrorKind::InvalidData), None),
            (
                1000,
                Status::permission_denied("etcdserver: permission denied"),
                None,
            ),
        ] {
            let verdict = serves(failing(times, status.clone())).await;
            assert_eq!(verdict.ok(), expected, "{status}");
        }
    }

    #[tokio::test]
    async fn a_refused_connection_is_not_tried_again() {
        // The socket holds the port, and doesn't listen.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let etcd = Etcd {
            env: Env::production(),
            options: ConnectOptions::default(),
            tls: None,
        }
        .at(&socket.local_addr().expect("bound").to_string());
        let attempts = Cell::new(0);
        let read = || {
            attempts.set(attempts.get() + 1);
            etcd.list()
        };
        assert!(repeat_read(read).await.is_err());
        assert_eq!(serves(read).await.ok(), Some(false));
        assert_eq!(attempts.get(), 2);
    }
}
