//! A control plane with one store member, of Trireme or of upstream's programs.

use crate::bench::workers::until;
use crate::client::Client;
use crate::isolation::ADDRESS;
use crate::servers::{Programs, Servers, Setup, output, url};
use anyhow::Context as _;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

pub const PORT: u16 = 6443;

/// What runs besides the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Parts {
    Api,
    ApiAndScheduler,
    /// The controllers too. Trireme runs everything in one process then.
    All,
}

/// Dropping it kills its processes and removes their data.
pub struct Plane {
    pub admin: Client,
    pub(crate) servers: Servers,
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
        let servers = Servers::new(setup.directory)?;
        let pki = servers.directory().join("pki");
        let mut keys = tokio::process::Command::new(match setup.side {
            Programs::Trireme(binary) => binary,
            Programs::Upstream { .. } => setup.trireme,
        });
        keys.args(["keys", "--address", "127.0.0.1", "--address", ADDRESS, "--pki"]);
        output(keys.arg(&pki)).await?;
        let mut plane = Self {
            admin: Client::new(port, &pki, None)?,
            servers,
        };
        plane.write_kubeconfig()?;
        if !matches!((setup.side, parts), (Programs::Trireme(_), Parts::All)) {
            plane.servers.spawn_store(setup.side, &[port + 1])?;
        }
        match setup.side {
            Programs::Trireme(binary) => plane.start_trireme(tool, binary, parts, flags).await?,
            Programs::Upstream { kube_apiserver, .. } => {
                let server = kube_apiserver.as_ref().context("kube-apiserver wasn't given")?;
                plane.start_upstream(server, parts, flags).await?;
            }
        }
        Ok(plane)
    }

    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.admin.port)
    }

    /// Returns the path of a file such as `kubeconfig` or `pki/ca.crt`.
    pub fn path(&self, file: &str) -> PathBuf {
        self.servers.directory().join(file)
    }

    /// Returns a client with the token of a service account, so that authentication and RBAC are measured
    /// too. It may do everything, and is exempt from flow control.
    pub(crate) async fn account(&self) -> anyhow::Result<Client> {
        const ACCOUNTS: &str = "/api/v1/namespaces/kube-system/serviceaccounts";
        let admin = self.admin.connect().await?;
        let metadata = json!({"name": "bench"});
        admin.ensure(ACCOUNTS, &json!({"metadata": metadata})).await?;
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
        let request = json!({"spec": {"expirationSeconds": 86_400}});
        let issued = admin
            .post(&format!("{ACCOUNTS}/bench/token"), request.to_string())
            .await?;
        let issued: Value = serde_json::from_slice(&issued)?;
        let token = issued["status"]["token"]
            .as_str()
            .context("no token was issued")?;
        let client = Client::new(self.admin.port, &self.path("pki"), Some(token))?;
        let connection = client.connect().await?;
        until("the account's permissions", async || {
            connection.get("/api/v1/pods").await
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
        let port = self.admin.port;
        let role = match parts {
            // The default range of pods has no room for 5,000 nodes.
            Parts::All => "server --data store --pod-cidr 10.128.0.0/10".to_owned(),
            _ => format!("apiserver --plain-store --store 127.0.0.1:{}", port + 1),
        };
        let line = format!("{role} --pki pki --listen 0.0.0.0:{port} --address {ADDRESS} --cni none");
        let mut server = Command::new(binary);
        if let Some((program, arguments)) = tool.split_once(' ') {
            server = command(Path::new(program), arguments);
            server.arg(binary);
        }
        self.start_api(server.args(line.split_whitespace()).args(flags))
            .await?;
        if parts == Parts::ApiAndScheduler {
            let line = format!("scheduler --pki pki --server 127.0.0.1:{port}");
            self.servers.spawn("scheduler", &mut command(binary, &line))?;
        }
        Ok(())
    }

    async fn start_upstream(&mut self, server: &Path, parts: Parts, flags: &[&str]) -> anyhow::Result<()> {
        // With their default rate limits, the figures would only show those limits.
        const UNLIMITED: &str = "--kubeconfig kubeconfig --secure-port 0 --leader-elect=false --kube-api-qps 5000 --kube-api-burst 5000";
        let port = self.admin.port;
        let line = format!(
            "--etcd-servers {} --secure-port {port} --advertise-address {ADDRESS} --authorization-mode Node,RBAC
             --tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key --client-ca-file pki/ca.crt
             --service-account-key-file pki/sa.pub --service-account-signing-key-file pki/sa.key
             --service-account-issuer https://kubernetes.default.svc.cluster.local --service-cluster-ip-range 10.96.0.0/16",
            url(port + 1)
        );
        self.start_api(command(server, &line).args(flags)).await?;
        if parts != Parts::Api {
            let mut scheduler = command(&server.with_file_name("kube-scheduler"), UNLIMITED);
            self.servers.spawn("scheduler", &mut scheduler)?;
        }
        if parts == Parts::All {
            let mut controllers = command(&server.with_file_name("kube-controller-manager"), UNLIMITED);
            self.servers
                .spawn("controllers", controllers.args(["--root-ca-file", "pki/ca.crt"]))?;
        }
        Ok(())
    }

    async fn start_api(&mut self, command: &mut Command) -> anyhow::Result<()> {
        self.servers.spawn("apiserver", command)?;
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

fn command(program: &Path, line: &str) -> Command {
    let mut command = Command::new(program);
    command.args(line.split_whitespace());
    command
}
