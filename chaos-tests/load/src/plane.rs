//! A control plane with one store member, of Trireme or of upstream's programs.

use crate::client::{Client, Protocol, User};
use crate::programs::{Programs, Setup, url};
use anyhow::Context as _;
use serde_json::json;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use test_harness::Daemons;
use test_harness::isolation::ADDRESS;
use test_harness::nonblocking::{output, until};

pub const PORT: u16 = 6443;

/// What runs besides the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Parts {
    Api,
    ApiAndScheduler,
    /// The controllers too. Trireme runs everything in one process then.
    All,
    /// kube-scheduler and kube-controller-manager, also on Trireme's API server.
    StockComponents,
}

/// Dropping it kills its processes and removes their data.
pub struct Plane {
    pub admin: Client,
    pub(crate) servers: Daemons,
}

impl Plane {
    /// Starts an API server with further `flags` at `port`, and waits until it is ready.
    /// The store takes the next two ports.
    pub async fn start(setup: &Setup<'_>, parts: Parts, port: u16, flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_under("", setup, parts, port, flags).await
    }

    /// Like [`Self::start`], but the command line `tool` runs Trireme's API server, unless it is empty.
    pub(crate) async fn start_under(
        tool: &str,
        setup: &Setup<'_>,
        parts: Parts,
        port: u16,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        let servers = Daemons::temporary(setup.directory)?;
        let pki = servers.directory().join("pki");
        let mut keys = tokio::process::Command::new(match setup.side {
            Programs::Trireme(binary) => binary,
            Programs::Upstream { .. } => setup.trireme,
        });
        keys.args(["keys", "--address", "127.0.0.1", "--address", ADDRESS, "--pki"]);
        output(keys.arg(&pki)).await?;
        let mut plane = Self {
            admin: Client::new(&format!("127.0.0.1:{port}"), Protocol::Http2, &pki, User::Admin)?,
            servers,
        };
        plane.write_kubeconfig()?;
        if !matches!((setup.side, parts), (Programs::Trireme(_), Parts::All)) {
            setup.side.spawn_store(&mut plane.servers, &[port + 1])?;
        }
        match setup.side {
            Programs::Trireme(binary) => plane.start_trireme(tool, binary, parts, flags).await?,
            Programs::Upstream { kube_apiserver, .. } => {
                let server = kube_apiserver.as_ref().context("kube-apiserver wasn't given")?;
                plane.start_upstream(server, parts, flags).await?;
            }
        }
        if parts == Parts::StockComponents {
            let server = setup
                .stock
                .context("the stock components need --kube-apiserver")?;
            plane.start_components(server, Parts::All)?;
        }
        Ok(plane)
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.admin.address)
    }

    /// Returns the path of a file such as `kubeconfig` or `pki/ca.crt`.
    pub fn path(&self, file: &str) -> PathBuf {
        self.servers.directory().join(file)
    }

    /// Returns a client with the token of a service account, so that authentication and RBAC are measured
    /// too. It may do everything, and is exempt from flow control.
    pub(crate) async fn account(&self) -> anyhow::Result<Client> {
        let admin = self.admin.another();
        let token = admin.create_account("kube-system", "bench").await?;
        let metadata = json!({"name": "bench"});
        let binding = json!({
            "metadata": metadata,
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "kube-system", "name": "bench"}],
        });
        admin
            .ensure("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding)
            .await?;
        let rule = json!({
            "subjects": [{"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": "bench"}}],
            "resourceRules": [
                {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true},
            ],
        });
        let schema = json!({
            "metadata": metadata,
            "spec": {"matchingPrecedence": 2, "priorityLevelConfiguration": {"name": "exempt"}, "rules": [rule]},
        });
        admin
            .ensure("/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas", &schema)
            .await?;
        let address = admin.address.to_string();
        let client = Client::new(&address, Protocol::Http2, &self.path("pki"), User::Token(&token))?;
        until("the account's permissions", async || {
            client.another().get("/api/v1/pods").await
        })
        .await?;
        Ok(client)
    }

    async fn start_trireme(
        &mut self,
        tool: &str,
        binary: &Path,
        parts: Parts,
        flags: &[&str],
    ) -> anyhow::Result<()> {
        let port = self.admin.address.port();
        let role = match parts {
            // The default range of pods has no room for 5,000 nodes.
            Parts::All => "server --data store --pod-cidr 10.128.0.0/10".to_owned(),
            _ => format!("apiserver --plain-store --store 127.0.0.1:{}", port + 1),
        };
        let line = format!("{role} --pki pki --listen 0.0.0.0:{port} --address {ADDRESS} --cni none");
        let mut words: Vec<_> = tool.split_whitespace().map(OsStr::new).collect();
        words.push(binary.as_os_str());
        words.extend(line.split(' ').chain(flags.iter().copied()).map(OsStr::new));
        self.servers.spawn("apiserver", words[0], &words[1..])?;
        self.wait_for_api().await?;
        if parts == Parts::ApiAndScheduler {
            let line = format!("scheduler --pki pki --server 127.0.0.1:{port}");
            self.servers.spawn("scheduler", binary, line.split(' '))?;
        }
        Ok(())
    }

    async fn start_upstream(&mut self, server: &Path, parts: Parts, flags: &[&str]) -> anyhow::Result<()> {
        let port = self.admin.address.port();
        let line = format!(
            "--etcd-servers {} --secure-port {port} --advertise-address {ADDRESS} --authorization-mode Node,RBAC
             --tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key --client-ca-file pki/ca.crt
             --service-account-key-file pki/sa.pub --service-account-signing-key-file pki/sa.key
             --service-account-issuer https://kubernetes.default.svc.cluster.local --service-cluster-ip-range 10.96.0.0/16",
            url(port + 1)
        );
        let args = line.split_whitespace().chain(flags.iter().copied());
        self.servers.spawn("apiserver", server, args)?;
        self.wait_for_api().await?;
        self.start_components(server, parts)
    }

    /// Starts the stock programs next to `server`.
    fn start_components(&mut self, server: &Path, parts: Parts) -> anyhow::Result<()> {
        // With their default rate limits, the figures would only show those limits.
        const UNLIMITED: &str = "--kubeconfig kubeconfig --secure-port 0 --leader-elect=false --kube-api-qps 5000 --kube-api-burst 5000";
        if matches!(parts, Parts::ApiAndScheduler | Parts::All) {
            let scheduler = server.with_file_name("kube-scheduler");
            self.servers.spawn("scheduler", scheduler, UNLIMITED.split(' '))?;
        }
        if parts == Parts::All {
            let controllers = server.with_file_name("kube-controller-manager");
            let args = UNLIMITED.split(' ').chain(["--root-ca-file", "pki/ca.crt"]);
            self.servers.spawn("controllers", controllers, args)?;
        }
        Ok(())
    }

    async fn wait_for_api(&mut self) -> anyhow::Result<()> {
        let probe = async || {
            let connection = self.admin.connect().await?;
            connection.get("/readyz").await?;
            connection.get("/api/v1/namespaces/kube-system").await.map(drop)
        };
        self.servers.ready(probe).await
    }

    fn write_kubeconfig(&self) -> std::io::Result<()> {
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": self.url(), "certificate-authority": "pki/ca.crt"}}],
            "users": [{"name": "u", "user": {"client-certificate": "pki/admin.crt", "client-key": "pki/admin.key"}}],
        });
        std::fs::write(self.path("kubeconfig"), config.to_string())
    }
}
