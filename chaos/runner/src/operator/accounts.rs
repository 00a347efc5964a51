//! The users of the operator and of the steps, and their kubeconfigs.

use crate::cli::Operator;
use crate::cluster::KubeContext;
use crate::namespaces;
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use trireme_host::files;
use trireme_host::requests;

/// The label of the test's namespaces.
pub const LABEL: &str = "trireme.io/chaos-operator";
pub const STEPS: &str = "steps";
pub const OPERATOR: &str = "operator";
/// A test takes at most a day, and its last trials may take longer.
const TOKEN_SECONDS: u32 = 2 * 24 * 3600;

pub struct Accounts {
    client: kube::Client,
    /// The namespace of the test's own ServiceAccounts.
    namespace: String,
    cluster: Value,
    /// The namespace and the name of the operator's ServiceAccount, if the test starts the operator.
    started: Option<(String, String)>,
    pub operator: String,
    pub steps: String,
    /// The token for [`STEPS`], and perhaps that for [`OPERATOR`].
    tokens: RefCell<BTreeMap<&'static str, String>>,
}

fn user(namespace: &str, name: &str) -> String {
    format!("system:serviceaccount:{namespace}:{name}")
}

impl Accounts {
    pub fn new(options: &Operator, context: &KubeContext) -> Self {
        let namespace = namespaces::new_name();
        let access = &context.access;
        let account = options
            .service_account
            .clone()
            .unwrap_or_else(|| (namespace.clone(), OPERATOR.to_owned()));
        Self {
            client: access.client.clone(),
            cluster: json!({"server": format!("https://{}", access.server), "certificate-authority-data": STANDARD.encode(&context.ca_pem)}),
            operator: options
                .user
                .clone()
                .unwrap_or_else(|| user(&account.0, &account.1)),
            steps: user(&namespace, STEPS),
            started: options.command.as_ref().map(|_| account),
            tokens: RefCell::default(),
            namespace,
        }
    }

    /// Creates the ServiceAccounts. The caller must have the session, which shows that no other
    /// test is running.
    pub async fn create(&self) -> anyhow::Result<()> {
        namespaces::delete_all(&self.client, LABEL).await?;
        let namespace = namespaces::create_named(&self.client, LABEL, &self.namespace).await?;
        for name in [STEPS, OPERATOR] {
            let path = format!("/api/v1/namespaces/{}/serviceaccounts", self.namespace);
            self.post(
                &path,
                json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}),
            )
            .await?;
        }
        // The binding is deleted with its owner.
        let owner =
            json!({"apiVersion": "v1", "kind": "Namespace", "name": self.namespace, "uid": namespace.uid()});
        let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
            "metadata": {"name": self.namespace, "ownerReferences": [owner]},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": ([STEPS, OPERATOR].map(|name| json!({"kind": "ServiceAccount", "namespace": self.namespace, "name": name})))});
        self.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)
            .await?;
        let accounts = [
            (STEPS, Some((self.namespace.clone(), STEPS.to_owned()))),
            (OPERATOR, self.started.clone()),
        ];
        for (role, (namespace, name)) in accounts
            .into_iter()
            .filter_map(|(role, account)| Some((role, account?)))
        {
            let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token");
            let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": TOKEN_SECONDS}});
            let granted = self
                .post(&path, request)
                .await
                .with_context(|| format!("failed to get a token for {namespace}/{name}"))?;
            let token = granted["status"]["token"]
                .as_str()
                .context("the response has no token")?;
            self.tokens.borrow_mut().insert(role, token.to_owned());
        }
        // This fails if somebody else has made the directory.
        let made = std::fs::DirBuilder::new().mode(0o700).create(self.directory());
        made.with_context(|| format!("failed to create {}", self.directory().display()))
    }

    /// Writes the kubeconfigs of a trial, which select its namespace.
    pub fn select(&self, namespace: &str) -> anyhow::Result<()> {
        for (role, token) in self.tokens.borrow().iter() {
            let config = json!({"apiVersion": "v1", "kind": "Config", "current-context": role,
                "clusters": [{"name": role, "cluster": self.cluster}],
                "users": [{"name": role, "user": {"token": token}}],
                "contexts": [{"name": role, "context": {"cluster": role, "user": role, "namespace": namespace}}]});
            files::write(
                &self.kubeconfig(role),
                config.to_string().as_bytes(),
                files::SECRET,
            )?;
        }
        Ok(())
    }

    pub fn kubeconfig(&self, role: &str) -> PathBuf {
        self.directory().join(role)
    }

    pub async fn delete(&self) -> anyhow::Result<()> {
        files::remove_tree(&self.directory()).and(namespaces::delete(&self.client, &self.namespace).await)
    }

    fn directory(&self) -> PathBuf {
        std::env::temp_dir().join(&self.namespace)
    }

    async fn post(&self, path: &str, object: Value) -> anyhow::Result<Value> {
        let request = super::objects::request(http::Method::POST, path, &object)?;
        requests::bounded(self.client.request(request)).await
    }
}
