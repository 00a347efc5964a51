//! Starts the API server's listeners and background tasks, and shuts them down gracefully.

use crate::admission_settings::AdmissionSettings;
use crate::audit::AuditLog;
use crate::authenticators::{
    Anonymous, Authenticators, Oidc, OidcConfig, RequestHeaders, TokenKeys, TokenWebhook, TokenWebhookConfig,
};
use crate::authz::{AuthorizerConfig, Authorizers};
use crate::background::Background;
use crate::clients::Clients;
use crate::config::Presence;
use crate::config::{ApiServerConfig, Budgets, TokenSettings};
use crate::diagnosis::{CertificateExpiries, Diagnosis};
use crate::faults::Faults;
use crate::handler_chain::{HandlerChain, HttpSettings};
use crate::health::Health;
use crate::history::{History, HistorySettings};
use crate::http::{TransportSecurity, serve};
use crate::metrics::MoreMetrics;
use crate::state::State;
use crate::store::{EncryptionProviders, StoreClient, run_compaction, sync_members};
use anyhow::Context as _;
use apiserver_core::admission::{DefaultTolerations, Plugins};
use apiserver_core::registry::OptionalApi;
use futures::future::BoxFuture;
use kuberules::built_in::Disabled;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use support::{Env, Listener};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use trireme_tls::{ProxyTrust, ServerTls, TlsPolicy};

/// An API server. Replicas share nothing but the store.
pub struct ApiServer {
    config: ApiServerConfig,
    env: Env,
    tls: Option<ServerTls>,
    tls_policy: TlsPolicy,
    proxies: Option<ProxyTrust>,
    disabled_apis: Vec<OptionalApi>,
    tokens: TokenKeys,
    admission: AdmissionSettings,
    more_metrics: Option<MoreMetrics>,
    certificates: Option<watch::Receiver<CertificateExpiries>>,
    audit: Option<Arc<AuditLog>>,
    history: Option<HistorySettings>,
    budgets: Option<Budgets>,
    disabled: Disabled,
    syncs_members: bool,
    has_faults: bool,
    presence: Presence,
    store_cluster: Option<u64>,
    more_encryption_keys: Vec<[u8; 32]>,
    encryption_providers: EncryptionProviders,
    authenticators: Authenticators,
    authorizers: Authorizers,
    http: HttpSettings,
}

impl ApiServer {
    /// Validates the keys and certificates. No socket is opened yet.
    ///
    /// # Errors
    /// When a key or certificate can't be used, or an address is missing.
    pub fn new(config: ApiServerConfig, env: Env) -> anyhow::Result<Self> {
        anyhow::ensure!(
            !config.listen.is_empty(),
            "the API server has no address to listen on"
        );
        anyhow::ensure!(
            !config.store.endpoints.is_empty(),
            "no store endpoint is configured"
        );
        let tls = server_tls(&config, None, TlsPolicy::default())?;
        let tokens = TokenKeys::new(&config.service_account)
            .context("failed to load the service account signing key")?;
        Ok(Self {
            config,
            env,
            tls,
            tls_policy: TlsPolicy::default(),
            proxies: None,
            disabled_apis: Vec::new(),
            tokens,
            admission: AdmissionSettings::default(),
            more_metrics: None,
            certificates: None,
            audit: None,
            history: None,
            budgets: None,
            disabled: Disabled::default(),
            syncs_members: false,
            has_faults: false,
            presence: Presence::default(),
            store_cluster: None,
            more_encryption_keys: Vec::new(),
            encryption_providers: EncryptionProviders::default(),
            authenticators: Authenticators::default(),
            authorizers: Authorizers::default(),
            http: HttpSettings::default(),
        })
    }

    /// Sets the default tolerations that pods get for not-ready and unreachable nodes.
    /// All replicas of a cluster should use the same.
    #[must_use]
    pub fn with_tolerations(mut self, tolerations: DefaultTolerations) -> Self {
        self.admission.tolerations = tolerations;
        self
    }

    /// Chooses the admission plugins. All replicas of a cluster should use the same.
    #[must_use]
    pub fn with_plugins(mut self, plugins: Plugins) -> Self {
        self.admission.plugins = plugins;
        self
    }

    /// Configures the plugins that an `AdmissionConfiguration` lists. Its relative paths begin at `directory`.
    ///
    /// # Errors
    /// When the document, or a file that it names, is invalid.
    pub fn with_admission_config(mut self, document: &str, directory: &Path) -> anyhow::Result<Self> {
        self.admission.configure(document, directory)?;
        Ok(self)
    }

    /// Restricts the versions and cipher suites of TLS.
    ///
    /// # Errors
    /// When a cipher suite is unknown.
    pub fn with_tls_policy(mut self, policy: TlsPolicy) -> anyhow::Result<Self> {
        self.tls = server_tls(&self.config, self.proxies.as_ref(), policy.clone())?;
        self.tls_policy = policy;
        Ok(self)
    }

    /// Takes the user from the request's headers if the client is one of these proxies.
    ///
    /// # Errors
    /// When their CA can't be read.
    pub fn with_authenticating_proxies(
        mut self,
        proxies: ProxyTrust,
        headers: RequestHeaders,
    ) -> anyhow::Result<Self> {
        self.tls = server_tls(&self.config, Some(&proxies), self.tls_policy.clone())?;
        self.proxies = Some(proxies);
        self.authenticators.proxy = Some(headers);
        Ok(self)
    }

    /// Doesn't serve these APIs. Their stored objects stay.
    #[must_use]
    pub fn without_apis(self, disabled_apis: Vec<OptionalApi>) -> Self {
        Self {
            disabled_apis,
            ..self
        }
    }

    /// Sets further issuers of service account tokens, and the audiences of the API.
    #[must_use]
    pub fn with_token_settings(mut self, settings: TokenSettings) -> Self {
        self.tokens.configure(settings);
        self
    }

    /// Adds public keys in PEM that verify service account tokens.
    /// During a key rotation, replicas sign with different keys.
    ///
    /// # Errors
    /// When a key isn't an RSA, P-256 or P-384 key.
    pub fn with_account_keys(mut self, public_keys_pem: &str) -> anyhow::Result<Self> {
        self.tokens
            .trust(public_keys_pem)
            .context("failed to load the public keys of service accounts")?;
        Ok(self)
    }

    /// Adds text to the end of `/metrics`, generated for each scrape.
    #[must_use]
    pub fn with_metrics(self, more: MoreMetrics) -> Self {
        Self {
            more_metrics: Some(more),
            ..self
        }
    }

    /// Lets the diagnosis warn of certificates that expire.
    #[must_use]
    pub fn with_certificate_expiries(self, expiries: watch::Receiver<CertificateExpiries>) -> Self {
        Self {
            certificates: Some(expiries),
            ..self
        }
    }

    /// Enables the audit log.
    #[must_use]
    pub fn with_audit(self, log: AuditLog) -> Self {
        Self {
            audit: Some(Arc::new(log)),
            ..self
        }
    }

    /// Keeps a history of objects on the disk of this machine. Simulations have none.
    #[must_use]
    pub fn with_history(self, settings: HistorySettings) -> Self {
        Self {
            history: Some(settings),
            ..self
        }
    }

    /// Limits what namespaces store and what clients hold, so that the server stays within `budgets`.
    #[must_use]
    pub fn with_budgets(self, budgets: Budgets) -> Self {
        Self {
            budgets: Some(budgets),
            ..self
        }
    }

    /// Turns built-in parts off, unless the cluster already has a list of them.
    #[must_use]
    pub fn with_disabled(self, disabled: Disabled) -> Self {
        Self { disabled, ..self }
    }

    /// Sets whether administrators can inject faults into the requests of other users.
    #[must_use]
    pub fn with_faults(self, has_faults: bool) -> Self {
        Self { has_faults, ..self }
    }

    /// Sets how the server shows itself in the API.
    #[must_use]
    pub fn with_presence(self, presence: Presence) -> Self {
        Self { presence, ..self }
    }

    /// Makes the server also connect to members that join the store later, at the addresses that
    /// they advertise.
    #[must_use]
    pub fn with_member_sync(self) -> Self {
        Self {
            syncs_members: true,
            ..self
        }
    }

    /// Pins the store's cluster ID. The server uses only that store, or a restored copy that has replaced it.
    #[must_use]
    pub fn with_store_cluster(self, cluster: u64) -> Self {
        Self {
            store_cluster: Some(cluster),
            ..self
        }
    }

    /// Adds keys that decrypt stored values. During a key rotation, replicas encrypt with different keys.
    #[must_use]
    pub fn with_encryption_keys(self, more: &[[u8; 32]]) -> Self {
        Self {
            more_encryption_keys: more.to_vec(),
            ..self
        }
    }

    /// Encrypts stored objects as an `EncryptionConfiguration` says.
    #[must_use]
    pub fn with_encryption_providers(self, encryption_providers: EncryptionProviders) -> Self {
        Self {
            encryption_providers,
            ..self
        }
    }

    /// Accepts the ID tokens of an OpenID Connect issuer.
    ///
    /// # Errors
    /// When the issuer isn't an HTTPS address, or its CA bundle can't be read.
    pub fn with_oidc(mut self, config: &OidcConfig) -> anyhow::Result<Self> {
        self.authenticators.issuers.push(Oidc::new(config, &self.env)?);
        Ok(self)
    }

    /// Configures authentication from an `AuthenticationConfiguration` in YAML.
    ///
    /// # Errors
    /// When the document is invalid. The error names the field.
    pub fn with_authentication(mut self, configuration: &str) -> anyhow::Result<Self> {
        self.authenticators.read(configuration, &self.env)?;
        Ok(self)
    }

    /// Authenticates unknown tokens with a webhook.
    ///
    /// # Errors
    /// When its configuration can't be used.
    pub fn with_token_webhook(mut self, config: &TokenWebhookConfig) -> anyhow::Result<Self> {
        let webhook =
            TokenWebhook::new(config, &self.env).context("failed to configure the authentication webhook")?;
        self.authenticators.webhook = Some(webhook);
        Ok(self)
    }

    /// Sets the paths on which anonymous requests are accepted.
    #[must_use]
    pub fn with_anonymous(mut self, anonymous: Anonymous) -> Self {
        self.authenticators.anonymous = anonymous;
        self
    }

    /// Lets nodes replace client certificates that aren't valid at the moment.
    #[must_use]
    pub fn with_untimely_renewal(mut self, renewal: crate::UntimelyRenewal) -> Self {
        self.authenticators.untimely_renewal = renewal;
        self
    }

    /// Uses these authorizers in order, instead of Node and RBAC.
    ///
    /// # Errors
    /// When the list is empty, or the configuration of a webhook can't be used.
    pub fn with_authorizers(mut self, authorizers: &[AuthorizerConfig]) -> anyhow::Result<Self> {
        self.authorizers = Authorizers::from_configs(authorizers, &self.env)?;
        Ok(self)
    }

    /// Sets the header `Strict-Transport-Security` of all responses.
    #[must_use]
    pub fn with_transport_security(mut self, directives: Option<TransportSecurity>) -> Self {
        self.http.transport_security = directives;
        self
    }

    /// Returns a handle that replaces the serving certificate at run time, or `None` for plain TCP.
    pub fn tls(&self) -> Option<ServerTls> {
        self.tls.clone()
    }

    /// Listens and serves until cancelled. The future is boxed so that it is compiled once in this crate, and
    /// not in every program and test that runs a server.
    ///
    /// # Errors
    /// When an address can't be listened on.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let bound = self.bind().await?;
            bound.run(cancel).await
        })
    }

    /// Opens the listeners, so that their addresses are known before serving starts.
    ///
    /// # Errors
    /// When an address can't be listened on.
    pub async fn bind(mut self) -> anyhow::Result<BoundApiServer> {
        let mut listeners = Vec::new();
        for address in &self.config.listen {
            let listener = self
                .env
                .net
                .listen(address)
                .await
                .with_context(|| format!("failed to listen on {address}"))?;
            listeners.push(listener);
        }
        let config = &mut self.config;
        if config.advertise_port.is_none()
            && let Some(address) = listeners.first().and_then(|listener| listener.local_addr().ok())
        {
            config.advertise_port = Some(address.port());
        }
        Ok(BoundApiServer {
            server: self,
            listeners,
        })
    }
}

fn server_tls(
    config: &ApiServerConfig,
    proxies: Option<&ProxyTrust>,
    policy: TlsPolicy,
) -> anyhow::Result<Option<ServerTls>> {
    let client_ca = Some(config.client_ca_pem.as_str()).filter(|pem| !pem.is_empty());
    let serving = config.serving.as_ref();
    serving
        .map(|identity| ServerTls::tolerant(identity, client_ca, proxies, policy))
        .transpose()
        .context("failed to load the serving certificate or client CA")
}

/// An API server whose listeners are open.
pub struct BoundApiServer {
    server: ApiServer,
    listeners: Vec<Box<dyn Listener>>,
}

impl BoundApiServer {
    /// Returns the local addresses of the listeners.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners
            .iter()
            .filter_map(|listener| listener.local_addr().ok())
            .collect()
    }

    /// Serves until cancelled. The future is boxed for the same reason as in [`ApiServer::run`].
    ///
    /// # Errors
    /// When the store holds another API server's data. Other failures are retried and logged.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.serve(cancel))
    }

    async fn serve(self, cancel: CancellationToken) -> anyhow::Result<()> {
        let Self { server, listeners } = self;
        // Watches and background work end when the listeners stop accepting.
        let work = CancellationToken::new();
        let store = StoreClient::new(&server.config.store, &server.more_encryption_keys, &server.env)
            .with_providers(server.encryption_providers)
            .expecting(server.store_cluster);
        let state = Arc::new(State::new(
            server.config,
            server.env,
            Arc::new(store),
            server.tokens,
            (server.admission, server.budgets),
            (server.authenticators, server.authorizers),
            work.clone(),
        ));
        for api in server.disabled_apis {
            state.change_registry(|registry| registry.disable(api));
        }
        let audit = server.audit;
        let health = Arc::new(Health::new(Arc::clone(&state), audit.clone()));
        let history = server
            .history
            .map(|settings| Arc::new(History::new(settings, state.env.clone())));
        let chain = HandlerChain::new(
            Arc::clone(&state),
            Arc::clone(&health),
            Diagnosis::new(server.certificates),
            server.more_metrics,
            audit.clone(),
            history.clone(),
            server.has_faults.then(Faults::default),
        );
        let chain = Arc::new(chain.with_http(server.http));
        let tasks = TaskTracker::new();
        let background = Background {
            tasks: &tasks,
            cancel: &work,
        };
        background.run(
            "flow control loop",
            &chain,
            |chain| async move { chain.run().await },
        );
        background.run("problem counter", &chain, |chain| async move {
            chain.diagnosis.count(&chain.state).await
        });
        let stop = CancellationToken::new();
        let clients = server.budgets.map(Clients::new);
        for listener in listeners {
            let address = listener
                .local_addr()
                .map(|address| address.to_string())
                .unwrap_or_default();
            tracing::info!(%address, "the API server is listening");
            tasks.spawn(serve(
                listener,
                server.tls.clone(),
                Arc::clone(&chain),
                clients.clone(),
                state.env.clone(),
                stop.clone(),
            ));
        }
        background.run("store contact loop", &state.store, |store| async move {
            crate::store::monitor_connectivity(&store).await
        });
        background.run("store steering loop", &state, |state| async move {
            crate::store::steer(&state.store, &state.config.own_hosts(), &state.clock_check).await
        });
        background.run("compaction loop", &state.store, |store| async move {
            run_compaction(&store).await
        });
        if let Some(history) = history.clone() {
            background.run("history recorder", &state.store, move |store| {
                let history = Arc::clone(&history);
                async move { crate::history::record(&history, &store).await }
            });
        }
        if let Some(budget) = state.budget.clone() {
            background.run("metering loop", &state, move |state| {
                let budget = Arc::clone(&budget);
                async move { crate::metering::run(&state, &budget).await }
            });
        }
        if server.syncs_members {
            background.run("store membership loop", &state.store, |store| async move {
                sync_members(&store).await
            });
        }
        if server.tls.is_some() {
            background.run("revocation loop", &state, |state| async move {
                state.revocations.follow(&state.store, &state.env).await
            });
        }
        crate::access::start_indexers(&state, &background);
        if state.config.kubelet.is_some() {
            background.run("node probe loop", &state, crate::reachability::probe_nodes);
        }
        background.run("CRD loop", &state, crate::custom::run);
        background.run("FlowSchema condition loop", &state, |state| async move {
            crate::dangling_schemas::run(&state).await;
        });
        background.run("policy type checker", &state, crate::type_checking::check_types);
        background.run("aggregation loop", &state, crate::aggregation::run);
        background.run("token Secret loop", &state, |state| async move {
            crate::startup::sync_token_secrets(&state).await
        });
        let (disabled, presence) = (server.disabled, server.presence.clone());
        background.run("start-up loop", &chain, move |chain| {
            crate::startup::run(
                Arc::clone(&chain.state),
                Arc::clone(&chain.health),
                disabled,
                presence.clone(),
            )
        });
        let foreign_data = cancel.run_until_cancelled(state.store.foreign_data()).await;
        tracing::info!("the API server is shutting down");
        health.stopping.store(true, Ordering::Relaxed);
        crate::startup::leave(&state).await;
        stop.cancel();
        work.cancel();
        tasks.close();
        tasks.wait().await;
        if let Some(audit) = audit {
            audit.flush(state.now()).await;
        }
        if let Some(history) = history {
            history.finish().await;
        }
        state.caches.stopped().await;
        foreign_data.map_or(Ok(()), |error| Err(error.into()))
    }
}
