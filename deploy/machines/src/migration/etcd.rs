//! Talks to the etcd of kubeadm's control plane, with kube-apiserver's certificate.

use super::kubeadm::{API_SERVER, Component};
use anyhow::Context as _;
use kvstore_backup_cli::ConnectOptions;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, RangeRequest,
};
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use support::Env;
use support::tls::{ClientTls, Identity};
use tokio::time::timeout;

const ANSWER: Duration = Duration::from_secs(10);

/// One member.
#[derive(Clone)]
pub struct Etcd {
    env: Env,
    options: ConnectOptions,
    tls: Option<ClientTls>,
}

impl Etcd {
    /// Returns the first member that kube-apiserver uses. With a stacked etcd, that is this machine's.
    pub fn of(env: &Env, directory: &Path) -> anyhow::Result<Self> {
        let api = Component::read(directory, API_SERVER)?;
        let url = api.value("etcd-servers").and_then(|urls| urls.split(',').next());
        let url = url.context("kube-apiserver has no --etcd-servers")?;
        let path = |flag| api.value(flag).map(|path| api.host_path(path));
        let (mut options, mut tls) = (ConnectOptions::default(), None);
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

    async fn ask<T, E>(&self, what: &str, request: impl Future<Output = Result<T, E>>) -> anyhow::Result<T>
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let answer = async { anyhow::Ok(timeout(ANSWER, request).await??) }.await;
        answer.with_context(|| format!("failed to {what} etcd at {}", self.options.endpoint))
    }

    /// Lists the members. Fails without a quorum.
    pub async fn members(&self) -> anyhow::Result<Vec<Member>> {
        let channel = support::grpc_channel(&self.env, &self.options.endpoint, self.tls.clone());
        // Before etcd 3.5, only a read makes the member catch up.
        let read = RangeRequest {
            key: "health".into(),
            ..RangeRequest::default()
        };
        self.ask("read from", KvClient::new(channel.clone()).range(read))
            .await?;
        let (mut cluster, request) = (
            ClusterClient::new(channel),
            MemberListRequest { linearizable: true },
        );
        Ok(self
            .ask("list the members of", cluster.member_list(request))
            .await?
            .into_inner()
            .members)
    }

    pub async fn change(&self, change: Change<'_>) -> anyhow::Result<()> {
        let channel = support::grpc_channel(&self.env, &self.options.endpoint, self.tls.clone());
        let mut cluster = ClusterClient::new(channel);
        match change {
            Change::AddLearner(url) => {
                let request = MemberAddRequest {
                    peer_ur_ls: vec![url.to_owned()],
                    is_learner: true,
                };
                self.ask("add a member to", cluster.member_add(request))
                    .await
                    .map(drop)
            }
            Change::Promote(id) => self
                .ask(
                    "promote a member of",
                    cluster.member_promote(MemberPromoteRequest { id }),
                )
                .await
                .map(drop),
            Change::Remove(id) => self
                .ask(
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

pub enum Change<'a> {
    AddLearner(&'a str),
    Promote(u64),
    Remove(u64),
}

pub fn host_and_port(url: &str) -> &str {
    url.split_once("://")
        .map_or(url, |(_, rest)| rest)
        .trim_end_matches('/')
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
