//! Starts the node agent: obtains its credentials, then runs its watches, background tasks and endpoints.
//!
//! Of all pods, an agent watches only its own, so that a node's traffic doesn't grow with the cluster's pods. It gets
//! all Services and EndpointSlices, because any pod may connect to any Service.

use crate::endpoints;
use crate::node::{self, Certificates, Purpose};
use anyhow::Context as _;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::Api;
use kube::api::ListParams;
use kubeclient::{Credentials, EventKind, EventRecorder, Informer, Store, Writer};
use nodeagent_core::{DnsRedirect, DnsSettings, Registries, Reservations, trim_service};
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_host::known_servers;
use nodeagent_server_host::tasks::{self, supervised};
use nodeagent_server_network::cluster_dns;
use nodeagent_server_network::disabled_parts;
use nodeagent_server_network::network_policy::{self, OwnPods};
use nodeagent_server_network::nftables::{Nft, RulesetSink};
use nodeagent_server_network::service_proxy;
use nodeagent_server_pods::migrations;
use nodeagent_server_pods::pod::{self, PodManager};
use nodeagent_server_pods::pod_resources;
use nodeagent_server_pods::shutdown;
use nodeagent_server_runtime::connections::{ClientLayer, Connections};
use nodeagent_server_runtime::containerd::{self, Preload};
use nodeagent_server_runtime::context::{Context, OwnNode, PARALLEL_PULLS};
use nodeagent_server_runtime::csi::CsiDrivers;
use nodeagent_server_runtime::device_claims::DeviceClaims;
use nodeagent_server_runtime::device_plugins::DevicePlugins;
use nodeagent_server_runtime::image_records::ImageRecords;
use nodeagent_server_runtime::network_health::NetworkHealth;
use nodeagent_server_runtime::objects::Objects;
use nodeagent_server_runtime::plugins;
use nodeagent_server_runtime::probe_counts::ProbeCounts;
use nodeagent_server_runtime::rule_states::RuleStates;
use nodeagent_server_runtime::runtime::Runtime;
use nodeagent_server_runtime::switches::Switches;
use nodeagent_server_runtime::trials::Trials;
use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use support::{Env, TaskSet};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const RUNTIME_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The handles that a graceful node shutdown needs.
type Running = (Arc<Context>, Arc<PodManager>);

/// The node agent, which takes the role of the kubelet.
pub struct NodeAgent {
    config: NodeAgentConfig,
    env: Env,
    runtime: Arc<dyn Runtime>,
    host: Arc<dyn NodeHost>,
    service_rules: Option<Arc<dyn RulesetSink>>,
    /// The nftables client. It is set only on a real machine, where the agent also maintains the host network
    /// and serves cluster DNS.
    machine_network: Option<Nft>,
    images: watch::Receiver<Preload>,
    registries: watch::Receiver<Registries>,
    client_layer: ClientLayer,
    start_permit: Option<OwnedSemaphorePermit>,
    sandbox_report: Option<node::SandboxReport>,
}

impl NodeAgent {
    pub fn new(
        config: NodeAgentConfig,
        env: Env,
        runtime: Arc<dyn Runtime>,
        host: Arc<dyn NodeHost>,
    ) -> Self {
        Self {
            config,
            env,
            runtime,
            host,
            service_rules: None,
            machine_network: None,
            images: watch::channel(Preload::Complete).1,
            registries: watch::channel(Registries::default()).1,
            client_layer: Box::new(|client| client),
            start_permit: None,
            sandbox_report: None,
        }
    }

    /// Makes the agent wait for the import of preloaded images before it reports an image as missing.
    #[must_use]
    pub(crate) fn with_preload(mut self, images: watch::Receiver<Preload>) -> Self {
        self.images = images;
        self
    }

    /// Makes the agent pull images with the node's credentials from `registries`.
    #[must_use]
    pub(crate) fn with_registries(mut self, registries: watch::Receiver<Registries>) -> Self {
        self.registries = registries;
        self
    }

    /// Makes the agent send its requests through the client that `layer` builds around that of
    /// each connection.
    #[must_use]
    pub fn with_client_layer(
        mut self,
        layer: impl Fn(kube::Client) -> kube::Client + Send + Sync + 'static,
    ) -> Self {
        self.client_layer = Box::new(layer);
        self
    }

    /// Makes the agent hold `permit` until it has registered its Node and read it back.
    #[must_use]
    pub(crate) fn with_start_permit(mut self, permit: OwnedSemaphorePermit) -> Self {
        self.start_permit = Some(permit);
        self
    }

    #[must_use]
    pub(crate) fn with_sandbox_report(mut self, report: Option<node::SandboxReport>) -> Self {
        self.sandbox_report = report;
        self
    }

    /// Enables the service proxy and NetworkPolicies, whose rules are written to `sink`.
    #[must_use]
    pub fn with_service_rules(mut self, sink: Arc<dyn RulesetSink>) -> Self {
        self.service_rules = Some(sink);
        self
    }

    /// Makes the agent manage the machine's network: nftables rules, sysctls, the firewall and cluster DNS.
    #[must_use]
    pub(crate) fn with_machine_network(mut self) -> Self {
        let nft = Nft::default();
        self.machine_network = Some(nft.clone());
        self.with_service_rules(Arc::new(nft))
    }

    /// Joins the cluster and runs the node's pods until cancelled. Pods keep running afterwards.
    ///
    /// The future is boxed, so that its code is generated once in this crate and not in every caller.
    ///
    /// # Errors
    /// When the node has no credentials, or its endpoints can't be served.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.live(cancel))
    }

    async fn live(self, cancel: CancellationToken) -> anyhow::Result<()> {
        let (started, running) = watch::channel(None);
        // On cancellation, terminate the pods if the machine is shutting down. The agent's tasks keep running
        // meanwhile.
        let leave = async {
            cancel.cancelled().await;
            let running: Option<Running> = running.borrow().clone();
            if let Some((context, pods)) = running {
                shutdown::end_pods(&context, &pods).await;
                if context.trials.state().sandbox.problem().is_some() {
                    containerd::distrust(&context.config, context.host.as_ref()).await;
                }
                // The pause lasts until the workers are gone.
                std::mem::forget(context.pause_starts().await);
            }
        };
        tokio::select! {
            biased;
            () = leave => Ok(()),
            result = self.serve(started, CancellationToken::new()) => result,
        }
    }

    async fn serve(
        mut self,
        started: watch::Sender<Option<Running>>,
        cancel: CancellationToken,
    ) -> anyhow::Result<()> {
        let service_rules = self.service_rules.take();
        let nft = self.machine_network.take();
        let start_permit = self.start_permit.take();
        let sandbox_report = self.sandbox_report.take();

        let prepared = self.host.prepare().await;
        prepared.context("failed to prepare the machine for pods")?;
        // Every node status contains the runtime's name, so wait for the runtime before reporting anything.
        let runtime_name = wait_for_runtime(self.runtime.as_ref()).await;
        let reserved = node::reserve(&self.config, self.host.as_ref(), nft.as_ref()).await;
        let credentials = credentials(&self.config, &self.env).await?;
        let (context, services) = self.connect(credentials.clone(), runtime_name, reserved).await?;
        limit_pods(&context).await;

        // Running pods need Services and DNS even while no API server responds, and the API server may be a static
        // pod. So all that pods need starts before the node is registered.
        let mut tasks = Tasks::new(Arc::clone(&context));
        tasks.rotate_certificate(credentials);
        let slices = tasks.serve_network(service_rules.clone(), nft.clone());
        // Pods may wait for devices, so this precedes them.
        tasks.supervise("device plugin registry", plugins::serve_device_plugins);
        migrations::link_logs(&context).await;
        let manager = Arc::new(PodManager::new(Arc::clone(&context)));
        started.send_replace(Some((Arc::clone(&context), Arc::clone(&manager))));
        let own_pods = tasks.run_pods(&manager, services, service_rules, cancel.clone());

        node::register(&context).await;
        context.node_event(EventKind::Normal, "Starting", "Starting kubelet.".to_owned());
        // The watch ends when this informer is dropped.
        let own_node = tasks.report_node(sandbox_report);
        tasks.maintain_node(&manager, slices, nft.as_ref());
        tasks.publish_pods(&manager, own_pods, cancel);
        if let Some(permit) = start_permit {
            own_node.synced().await;
            drop(permit);
        }
        tasks.first_end().await
    }

    /// Connects to the API servers, and builds the state that all tasks share. No server has to respond.
    async fn connect(
        self,
        credentials: Credentials,
        runtime_name: String,
        reserved: watch::Sender<Reservations>,
    ) -> anyhow::Result<(Arc<Context>, Informer<Service>)> {
        let Self {
            config,
            env,
            runtime,
            host,
            images,
            registries,
            client_layer,
            ..
        } = self;
        let connections = Arc::new(Connections::new(
            &env,
            config.api_client(credentials),
            client_layer,
        )?);
        let replaced_stores = known_servers::replaced_stores(&config.data_dir);
        match host.load_state(&replaced_stores).await {
            Ok(ids) => connections
                .servers()
                .replaced_stores()
                .add(ids.unwrap_or_default()),
            Err(error) => tracing::warn!(%error, "failed to load the list of replaced stores"),
        }
        let client = connections.client();
        let services: Informer<Service> = Informer::all_with(Api::all(client.clone()), &env, trim_service);
        let resolv = node::name_servers(&config, host.as_ref())
            .await
            .unwrap_or_default();
        let status_due = Arc::new(Notify::new());
        let data_dir = &config.data_dir;
        let context = Context {
            recorder: EventRecorder::new(client.clone(), &env, "kubelet", Some(&config.node_name)),
            objects: Objects::new(&connections, &env),
            connections,
            services: services.store().clone(),
            host_facts: host.facts().await,
            own_node: OwnNode::load(host.as_ref()).await,
            dns: watch::Sender::new(DnsSettings {
                cluster_servers: config.cluster_dns.clone(),
                cluster_domain: config.cluster_domain.clone(),
                node: resolv,
            }),
            runtime_name,
            pulls: Semaphore::new(PARALLEL_PULLS),
            image_records: ImageRecords::new(Arc::clone(&runtime), Arc::clone(&host), data_dir),
            user_ranges: tokio::sync::Mutex::default(),
            starts: tokio::sync::RwLock::default(),
            probes: ProbeCounts::default(),
            csi_drivers: CsiDrivers::default(),
            device_claims: DeviceClaims::new(client.clone(), Arc::clone(&host), data_dir),
            device_plugins: DevicePlugins::load(Arc::clone(&host), data_dir, Arc::clone(&status_due)).await,
            trials: Trials::new(config.stall_limit, Arc::clone(&status_due)),
            network_health: NetworkHealth::new(Arc::clone(&status_due)),
            status_due,
            volumes_reported: watch::Sender::new(Vec::new()),
            shutting_down: CancellationToken::new(),
            rule_states: RuleStates::default(),
            switches: Switches::default(),
            reserved,
            policy_gate: OnceLock::new(),
            zone: watch::Sender::new(None),
            images,
            registries,
            runtime,
            host,
            client,
            config,
            env,
        };
        Ok((Arc::new(context), services))
    }
}

/// Returns the runtime's name once it responds.
async fn wait_for_runtime(runtime: &dyn Runtime) -> String {
    loop {
        match runtime.health().await {
            Ok(health) => return health.name,
            Err(error) => {
                tracing::debug!(%error, "waiting for the container runtime");
                sleep(RUNTIME_POLL_INTERVAL).await;
            }
        }
    }
}

async fn credentials(config: &NodeAgentConfig, env: &Env) -> anyhow::Result<Credentials> {
    if config.ca_pem.is_some() {
        return Ok(Credentials::Certificate(
            node::client_identity(config, env).await?,
        ));
    }
    Ok(config
        .token
        .clone()
        .map_or(Credentials::Anonymous, Credentials::Token))
}

async fn limit_pods(context: &Context) {
    let root = &context.config.cgroup_root;
    if let Err(error) = context.host.limit_pods(root, context.pod_limits()).await {
        tracing::warn!(%error, "failed to limit the pods' cgroup; pods can use the resources that are reserved for the system");
    }
}

/// The agent's background tasks. Dropping this ends them.
struct Tasks {
    context: Arc<Context>,
    set: TaskSet<anyhow::Result<()>>,
}

impl Tasks {
    fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            set: TaskSet::default(),
        }
    }

    fn context(&self) -> Arc<Context> {
        Arc::clone(&self.context)
    }

    /// Starts a task that starts again after a panic.
    fn supervise<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        unit: &'static str,
        start: impl Fn(Arc<Context>) -> F + Send + 'static,
    ) {
        self.set.spawn(supervised(unit, self.context(), start));
    }

    /// Like [`Self::supervise`], for a task that looks at the node's pods.
    fn supervise_with_pods<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        unit: &'static str,
        pods: &Arc<PodManager>,
        start: impl Fn(Arc<Context>, Arc<PodManager>) -> F + Send + 'static,
    ) {
        let pods = Arc::clone(pods);
        self.supervise(unit, move |context| start(context, Arc::clone(&pods)));
    }

    /// Starts a task that supervises itself.
    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.set.spawn(async {
            task.await;
            Ok(())
        });
    }

    /// Renews the node's client certificate, unless the configuration has provided it.
    fn rotate_certificate(&mut self, credentials: Credentials) {
        let context = self.context();
        let (Credentials::Certificate(identity), None) = (credentials, &context.config.identity) else {
            return;
        };
        let certificates = Certificates::new(&context.config, &context.env, Purpose::Client);
        self.spawn(async move {
            let renewed = Notify::new();
            let replace = |identity: &trireme_tls::Identity| {
                // The publication shares this task, so it runs only after the certificate is stored.
                renewed.notify_one();
                let credentials = Credentials::Certificate(identity.clone());
                if let Err(error) = context.connections.replace_credentials(credentials) {
                    tracing::error!(
                        error = &error as &dyn Error,
                        "failed to switch to the new client certificate"
                    );
                }
            };
            let rotate = || certificates.rotate(&context.client, Some(identity.clone()), replace);
            tokio::join!(
                tasks::supervise("certificate rotation", rotate),
                node::keep_published(&context, &renewed)
            );
        });
    }

    /// Starts the service proxy, DNS and the upkeep of the machine's network. Returns their EndpointSlices.
    fn serve_network(
        &mut self,
        service_rules: Option<Arc<dyn RulesetSink>>,
        nft: Option<Nft>,
    ) -> Store<EndpointSlice> {
        let informer = Arc::new(service_proxy::watch_slices(
            &self.context.client,
            &self.context.env,
        ));
        let slices = informer.store().clone();
        if let Some(sink) = service_rules {
            self.supervise("list of disabled parts", disabled_parts::follow);
            self.spawn(service_proxy::proxy_services(
                self.context(),
                slices.clone(),
                sink,
            ));
        }
        if let Some(nft) = nft {
            self.spawn(node::reconcile_machine_network(self.context(), nft.clone()));
            self.supervise("server lookup", node::reserve_new_servers);
            self.supervise("name server update", node::watch_name_servers);
            self.spawn(cluster_dns::serve(self.context(), slices.clone(), nft));
        }
        // This task also keeps the informer alive for the others.
        self.supervise("server list", move |context| {
            watch_api_servers(context, Arc::clone(&informer))
        });
        slices
    }

    /// Runs the pods that are bound to the node and its static ones, under their NetworkPolicies.
    fn run_pods(
        &mut self,
        manager: &Arc<PodManager>,
        services: Informer<Service>,
        service_rules: Option<Arc<dyn RulesetSink>>,
        cancel: CancellationToken,
    ) -> OwnPods {
        let selection =
            ListParams::default().fields(&format!("spec.nodeName={}", self.context.config.node_name));
        let bound = Arc::new(Informer::new(
            Api::all(self.context.client.clone()),
            selection,
            &self.context.env,
        ));
        let manifests = Arc::new(Writer::default());
        let own = OwnPods {
            bound: bound.store().clone(),
            statics: manifests.store().clone(),
        };
        // Set up NetworkPolicy enforcement before any pod can start, so that containers wait for their rules.
        if let Some(sink) = service_rules {
            self.spawn(network_policy::enforce(self.context(), sink, own.clone()));
        }
        self.supervise_with_pods("manifest reader", manager, move |context, manager| {
            pod::watch_manifests(context, manager, Arc::clone(&manifests))
        });
        let statics = own.statics.clone();
        let services = Arc::new(services);
        self.supervise_with_pods("pod manager", manager, move |_, manager| {
            manager.run(
                Arc::clone(&bound),
                statics.clone(),
                Arc::clone(&services),
                cancel.clone(),
            )
        });
        self.supervise_with_pods("log rotation", manager, pod::rotate_logs);
        own
    }

    /// Starts the heartbeat, the status and the trials that decide whether the node is ready.
    /// Returns the informer of the agent's own Node.
    fn report_node(&mut self, sandbox_report: Option<node::SandboxReport>) -> Informer<Node> {
        let own = ListParams::default().fields(&format!("metadata.name={}", self.context.config.node_name));
        let informer = Informer::new(Api::all(self.context.client.clone()), own, &self.context.env);
        self.supervise("lease renewal", node::renew_lease);
        let nodes = informer.store().clone();
        self.supervise("node status", move |context| {
            node::report_status(context, nodes.clone())
        });
        self.supervise("sandbox trial", move |context| {
            node::try_sandboxes(context, sandbox_report.clone())
        });
        self.supervise("disk trial", node::try_disks);
        informer
    }

    /// Starts the upkeep of drivers, routes, images and volumes, and the checks of pods' networks.
    fn maintain_node(&mut self, manager: &Arc<PodManager>, slices: Store<EndpointSlice>, nft: Option<&Nft>) {
        self.supervise("CSI maintenance", pod::maintain_csi_drivers);
        self.supervise("host port report", node::report_host_ports);
        self.supervise("plugin registry", plugins::watch_plugins);
        self.supervise_with_pods("pod resources server", manager, pod_resources::serve);
        // Only a real machine probes its peers.
        let probed = nft.is_some().then(|| slices.clone());
        self.supervise("route update", move |context| {
            node::sync_pod_routes(context, probed.clone())
        });
        self.supervise_with_pods("housekeeping", manager, node::run_housekeeping);
        if self.context.config.simulated.is_none() {
            self.supervise_with_pods("volume retention", manager, pod::provisioned::maintain);
            self.supervise_with_pods("port check", manager, move |context, manager| {
                pod::check_ports(context, manager, slices.clone())
            });
        }
        // A node in a user namespace redirects queries by NAT, and doesn't try that path.
        if nft.map(Nft::dns_redirect) == Some(DnsRedirect::Stateless) {
            self.supervise_with_pods("DNS trial", manager, node::try_dns);
            self.supervise_with_pods("API Service trial", manager, node::try_api_service);
        }
    }

    /// Serves the pods' logs and streams, and shows the static ones in the API.
    fn publish_pods(&mut self, manager: &Arc<PodManager>, own: OwnPods, cancel: CancellationToken) {
        let (context, pods) = (self.context(), Arc::clone(manager));
        self.set.spawn(tasks::supervise("HTTPS server", move || {
            endpoints::serve(Arc::clone(&context), Arc::clone(&pods), cancel.clone())
        }));
        self.supervise_with_pods("mirror pod update", manager, move |context, manager| {
            pod::sync_mirror_pods(context, manager, own.statics.clone(), own.bound.clone())
        });
    }

    /// Waits until a task ends, which ends the agent.
    async fn first_end(mut self) -> anyhow::Result<()> {
        match self.set.join_next().await {
            Some(Ok(result)) => result,
            Some(Err(error)) => Err(error).context("a task of the node agent ended unexpectedly"),
            None => Ok(()),
        }
    }
}

/// Keeps the client's list of API servers in sync with the cluster, and saves it for the next start.
async fn watch_api_servers(context: Arc<Context>, slices: Arc<Informer<EndpointSlice>>) {
    let (learned, mut list) = watch::channel(Vec::new());
    let keep = async {
        let file = known_servers::file(&context.config.data_dir);
        while list.changed().await.is_ok() {
            let servers: Vec<String> = list.borrow_and_update().clone();
            if let Err(error) = context.host.save_state(&file, &servers).await {
                tracing::warn!(%error, "failed to save the list of API servers");
            }
        }
    };
    let follow = context.connections.servers().sync_with(&slices, |list| {
        node::reserve_published_servers(&context, list);
        context.connections.learn(list);
        learned.send_replace(list.to_vec());
    });
    tokio::join!(follow, keep, keep_replaced_stores(&context));
}

async fn keep_replaced_stores(context: &Context) {
    let file = known_servers::replaced_stores(&context.config.data_dir);
    let mut ids = Vec::new();
    loop {
        ids = context
            .connections
            .servers()
            .replaced_stores()
            .other_than(&ids)
            .await;
        if let Err(error) = context.host.save_state(&file, &ids).await {
            tracing::warn!(%error, "failed to save the list of replaced stores");
        }
    }
}

#[cfg(test)]
mod tests;
