//! Starts the node agent: obtains its credentials, then runs its watches, background tasks and endpoints.

use crate::endpoints;
use crate::node::{self, Certificates, Purpose};
use anyhow::Context as _;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::Api;
use kube::runtime::watcher;
use kubeclient::{Credentials, EventKind, EventRecorder, Informer, Writer};
use nodeagent_core::{DnsRedirect, DnsSettings, Registries, trim_service};
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_host::known_servers;
use nodeagent_server_host::tasks::{self, supervised};
use nodeagent_server_network::cluster_dns;
use nodeagent_server_network::disabled_parts;
use nodeagent_server_network::network_policy::{self, OwnPods};
use nodeagent_server_network::nftables::{Nft, RulesetSink};
use nodeagent_server_network::service_proxy;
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
        self,
        started: watch::Sender<Option<Running>>,
        cancel: CancellationToken,
    ) -> anyhow::Result<()> {
        let Self {
            config,
            env,
            runtime,
            host,
            service_rules,
            machine_network,
            images,
            registries,
            client_layer,
            start_permit,
            sandbox_report,
        } = self;
        host.prepare()
            .await
            .context("failed to prepare the machine for pods")?;
        // Every node status contains the runtime's name, so wait for the runtime before reporting anything.
        let health = loop {
            match runtime.health().await {
                Ok(health) => break health,
                Err(error) => {
                    tracing::debug!(%error, "waiting for the container runtime");
                    sleep(RUNTIME_POLL_INTERVAL).await;
                }
            }
        };
        let reserved = node::reserve(&config, host.as_ref(), machine_network.as_ref()).await;
        let secure = config.ca_pem.is_some();
        let credentials = if secure {
            Credentials::Certificate(node::client_identity(&config, &env).await?)
        } else {
            config
                .token
                .clone()
                .map_or(Credentials::Anonymous, Credentials::Token)
        };
        let api = config.api_client(credentials.clone());
        let connections = Arc::new(Connections::new(&env, api, client_layer)?);
        match host
            .load_state(&known_servers::replaced_stores(&config.data_dir))
            .await
        {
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
        let context = Arc::new(Context {
            recorder: EventRecorder::new(client.clone(), &env, "kubelet", Some(&config.node_name)),
            objects: Objects::new(&connections, &env),
            connections: Arc::clone(&connections),
            services: services.store().clone(),
            host_facts: host.facts().await,
            own_node: OwnNode::load(host.as_ref()).await,
            dns: watch::Sender::new(DnsSettings {
                cluster_servers: config.cluster_dns.clone(),
                cluster_domain: config.cluster_domain.clone(),
                node: resolv,
            }),
            runtime_name: health.name,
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
            client: client.clone(),
            config,
            env: env.clone(),
        });
        let shared = || Arc::clone(&context);
        let root = &context.config.cgroup_root;
        if let Err(error) = context.host.limit_pods(root, context.pod_limits()).await {
            tracing::warn!(%error, "failed to limit the pods' cgroup; pods can use the resources that are reserved for the system");
        }
        let mut tasks: TaskSet<anyhow::Result<()>> = TaskSet::default();
        let rotated = context.config.identity.is_none() && secure;
        if let (true, Credentials::Certificate(identity)) = (rotated, credentials) {
            let certificates = Certificates::new(&context.config, &env, Purpose::Client);
            let client = client.clone();
            let context = shared();
            tasks.spawn(async move {
                let renewed = Notify::new();
                let replace = |identity: &trireme_tls::Identity| {
                    // The publication shares this task, so it runs only after the certificate is stored.
                    renewed.notify_one();
                    if let Err(error) =
                        connections.replace_credentials(Credentials::Certificate(identity.clone()))
                    {
                        tracing::error!(
                            error = &error as &dyn Error,
                            "failed to switch to the new client certificate"
                        );
                    }
                };
                let rotate = || certificates.rotate(&client, Some(identity.clone()), replace);
                tokio::join!(
                    tasks::supervise("certificate rotation", rotate),
                    node::keep_published(&context, &renewed)
                );
                Ok(())
            });
        }
        // Start the watches for Services and DNS before the node is registered, because running pods need
        // both even while no API server responds.
        let slices = service_proxy::watch_slices(&client, &env);
        if let Some(sink) = service_rules.clone() {
            tasks.spawn(supervised(
                "list of disabled parts",
                shared(),
                disabled_parts::follow,
            ));
            let proxy = service_proxy::proxy_services(shared(), slices.store().clone(), sink);
            tasks.spawn(forever(proxy));
        }
        let probed = machine_network.is_some().then(|| slices.store().clone());
        // A node in a user namespace redirects queries by NAT, and doesn't try that path.
        let tries_access = machine_network.as_ref().map(Nft::dns_redirect) == Some(DnsRedirect::Stateless);
        if let Some(nft) = machine_network {
            tasks.spawn(forever(node::reconcile_machine_network(shared(), nft.clone())));
            tasks.spawn(supervised("server lookup", shared(), node::reserve_new_servers));
            tasks.spawn(supervised(
                "name server update",
                shared(),
                node::watch_name_servers,
            ));
            tasks.spawn(forever(cluster_dns::serve(shared(), slices.store().clone(), nft)));
        }
        let endpoint_slices = slices.store().clone();
        // The task that watches the API servers also keeps the EndpointSlice informer alive for
        // the other tasks.
        let input = (shared(), Arc::new(slices));
        tasks.spawn(supervised("server list", input, |(context, slices)| {
            watch_api_servers(context, slices)
        }));
        // Start the plugin registry before any pod, because pods may wait for devices.
        tasks.spawn(supervised(
            "device plugin registry",
            shared(),
            plugins::serve_device_plugins,
        ));
        pod::adopt_logs(&context).await;
        let manager = Arc::new(PodManager::new(shared()));
        started.send_replace(Some((Arc::clone(&context), Arc::clone(&manager))));
        let running = || (shared(), Arc::clone(&manager));
        let bound = format!("spec.nodeName={}", context.config.node_name);
        let selection = watcher::Config {
            page_size: None,
            ..watcher::Config::default()
        };
        let pods = Informer::new(Api::all(client.clone()), selection.fields(&bound), &env);
        let mirrors = pods.store().clone();
        let manifests = Arc::new(Writer::default());
        let statics = manifests.store().clone();
        // Set up NetworkPolicy enforcement before any pod can start, so that containers wait for their rules.
        if let Some(sink) = service_rules {
            let own = OwnPods {
                bound: pods.store().clone(),
                statics: statics.clone(),
            };
            tasks.spawn(forever(network_policy::enforce(shared(), sink, own)));
        }
        // Read static pods before the node is registered, because the API server may be one of them.
        tasks.spawn(supervised(
            "manifest reader",
            (running(), manifests),
            |((context, pods), manifests)| pod::watch_manifests(context, pods, manifests),
        ));
        let pods = Arc::new(pods);
        let services = Arc::new(services);
        let stop = cancel.clone();
        tasks.spawn(supervised(
            "pod manager",
            (Arc::clone(&manager), statics.clone()),
            move |(manager, statics)| {
                manager.run(Arc::clone(&pods), statics, Arc::clone(&services), stop.clone())
            },
        ));
        tasks.spawn(supervised("log rotation", running(), |(context, pods)| {
            pod::rotate_logs(context, pods)
        }));
        node::register(&context).await;
        context.node_event(EventKind::Normal, "Starting", "Starting kubelet.".to_owned());
        let own = watcher::Config::default().fields(&format!("metadata.name={}", context.config.node_name));
        // This informer has only the agent's own Node. It lives until this function returns.
        let nodes: Informer<Node> = Informer::new(Api::all(client), own, &env);
        tasks.spawn(supervised("lease renewal", shared(), node::renew_lease));
        let input = (shared(), nodes.store().clone());
        tasks.spawn(supervised("node status", input, |(context, nodes)| {
            node::report_status(context, nodes)
        }));
        tasks.spawn(supervised("sandbox trial", shared(), move |context| {
            node::try_sandboxes(context, sandbox_report.clone())
        }));
        tasks.spawn(supervised("disk trial", shared(), node::try_disks));
        tasks.spawn(supervised("CSI maintenance", shared(), pod::maintain_csi_drivers));
        tasks.spawn(supervised("host port report", shared(), node::report_host_ports));
        tasks.spawn(supervised("plugin registry", shared(), plugins::watch_plugins));
        tasks.spawn(supervised(
            "pod resources server",
            running(),
            |(context, pods)| pod_resources::serve(context, pods),
        ));
        tasks.spawn(supervised("route update", shared(), move |context| {
            node::sync_pod_routes(context, probed.clone())
        }));
        tasks.spawn(supervised("housekeeping", running(), |(context, pods)| {
            node::run_housekeeping(context, pods)
        }));
        if context.config.simulated.is_none() {
            tasks.spawn(supervised("volume retention", running(), |(context, pods)| {
                pod::provisioned::maintain(context, pods)
            }));
            tasks.spawn(supervised("port check", running(), move |(context, pods)| {
                pod::check_ports(context, pods, endpoint_slices.clone())
            }));
        }
        if tries_access {
            tasks.spawn(supervised("DNS trial", running(), |(context, pods)| {
                node::try_dns(context, pods)
            }));
            tasks.spawn(supervised("API Service trial", running(), |(context, pods)| {
                node::try_api_service(context, pods)
            }));
        }
        let (served, pods) = running();
        tasks.spawn(tasks::supervise("HTTPS server", move || {
            endpoints::serve(Arc::clone(&served), Arc::clone(&pods), cancel.clone())
        }));
        tasks.spawn(supervised(
            "mirror pod update",
            running(),
            move |(context, pods)| pod::sync_mirror_pods(context, pods, statics.clone(), mirrors.clone()),
        ));
        if let Some(permit) = start_permit {
            nodes.synced().await;
            drop(permit);
        }
        match tasks.join_next().await {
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

async fn forever(task: impl Future<Output = ()>) -> anyhow::Result<()> {
    task.await;
    Ok(())
}

#[cfg(test)]
mod tests;
