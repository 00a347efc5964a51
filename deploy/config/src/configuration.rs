//! Builds each component's configuration from the command-line flags and the files in the PKI directory.

mod local_server;
mod server;

use crate::flags::{
    Agent, ApiClient, ApiServer, ClusterNetwork, Cni, Controllers, NodeMonitoring, Scheduler, Scheduling,
    Server, StoreState, Tolerations,
};
use crate::machine::{self, Part};
use crate::members;
use crate::pki::{Holder, Pki};
use anyhow::{Context as _, bail};
use apiserver_server::{
    ApiServerConfig, DefaultTolerations, KubeletConfig, ServiceAccountConfig, ServingLimits, StoreConfig,
};
use controllers::{NodeConfig, SigningConfig};
use kubeclient::{ClientConfig, Credentials};
use kvstore_cli::Surroundings;
use kvstore_server::{InitialState, MemberConfig};
use nodeagent_server::{NetworkPlugin, NodeAgentConfig, PodRoutesConfig};
use scheduler_server::{Configuration, SchedulerConfig};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use trireme_host::files;
use trireme_tls::{ClientTls, IdentityFiles, TlsFiles, TlsPolicy, Trust};

pub use crate::flags::API_PORT;
/// Upstream's default for `--cluster-signing-duration`.
const SIGNING_DURATION: Duration = Duration::from_hours(365 * 24);
/// How many times a node renews its lease per lease duration, as in upstream.
pub(crate) const LEASE_RENEWALS: u32 = 4;
/// The default duration of a node's lease. It grows in a large cluster even if it is set explicitly, because
/// many a saved `agent.yaml` has it without anybody having chosen it.
pub(crate) const DEFAULT_LEASE_SECONDS: u32 = 12;
/// Memory that a server's node reserves for the control plane if `--kube-reserved` isn't set.
const SERVER_MEMORY_BYTES: i64 = 256 << 20;
/// The node agent's port, which is the same as the kubelet's.
pub const AGENT_PORT: u16 = 10250;

impl ClusterNetwork {
    /// Checks that pods and Services use the same IP families.
    fn check(&self) -> anyhow::Result<()> {
        if self.service_cidr.v6.is_some() != self.pod_cidr.v6.is_some() {
            bail!("--service-cidr and --pod-cidr need an IPv6 range each, or neither may have one");
        }
        Ok(())
    }

    /// Returns the API server's cluster IP: the first address of the Service CIDR.
    fn api(&self) -> anyhow::Result<Ipv4Addr> {
        self.service_cidr
            .v4
            .hosts()
            .next()
            .context("--service-cidr contains no usable address")
    }

    /// Returns the DNS server's cluster IP: the tenth address of the Service CIDR, as in kubeadm.
    pub fn dns(&self) -> anyhow::Result<Ipv4Addr> {
        self.service_cidr
            .v4
            .hosts()
            .nth(9)
            .context("--service-cidr has fewer than ten addresses")
    }
}

impl Tolerations {
    pub fn defaults(&self) -> DefaultTolerations {
        DefaultTolerations {
            not_ready_seconds: self.default_not_ready_toleration_seconds,
            unreachable_seconds: self.default_unreachable_toleration_seconds,
        }
    }
}

impl Scheduling {
    /// Reads the scheduler's configuration.
    ///
    /// # Errors
    /// Fails if the file is missing or invalid, or has a setting that isn't supported.
    pub fn read(&self) -> anyhow::Result<Configuration> {
        let Some(file) = &self.scheduler_config else {
            return Ok(Configuration::default());
        };
        let text = files::read(file)?;
        let read = || {
            let document = yaml::Document::parse(text.as_bytes())?;
            // kube-scheduler refuses a repeated key, but a server whose saved file has one must still start.
            for part in document.ignored() {
                tracing::warn!(%part, "a part of the scheduler's configuration is ignored");
            }
            anyhow::Ok(Configuration::read(&document.root)?)
        };
        read().with_context(|| format!("in {}", file.display()))
    }
}

impl NodeMonitoring {
    fn config(&self) -> anyhow::Result<NodeConfig> {
        Ok(NodeConfig {
            monitor_period: self.node_monitor_period,
            monitor_grace_period: self.node_monitor_grace_period.try_into()?,
            startup_grace_period: self.node_startup_grace_period.try_into()?,
            eviction_rate: self.node_eviction_rate,
            secondary_eviction_rate: self.secondary_node_eviction_rate,
            large_cluster_size_threshold: self.large_cluster_size_threshold,
            unhealthy_zone_threshold: self.unhealthy_zone_threshold,
        })
    }
}

/// Builds the configuration of a server's store member, as `trireme kvstore` would from the same flags.
pub fn member(options: &Server) -> anyhow::Result<MemberConfig> {
    let known = members::known(&options.keys.pki)?;
    let store = kvstore_cli::options(&options.store_flags(&known)?, &Surroundings::default())?;
    let mut config = store.member(&Env::production())?;
    config.budget_cap_bytes = options.api.budgets.store_quota_bytes()?;
    if let Some(bytes) = options.api.budgets.memory_bytes()? {
        config.memory = kvstore_server::MemoryLimits::within(bytes);
    }
    if options.store_state == StoreState::Existing {
        config.initial_state = InitialState::Join;
    }
    Ok(config)
}

/// Returns the TLS settings with which an API server connects to the store, or `None` for plain connections.
pub fn store_tls(options: &ApiServer) -> anyhow::Result<Option<ClientTls>> {
    if options.plain_store {
        return Ok(None);
    }
    let pki = Pki::new(&options.keys.pki);
    let own = pki.identity_files(Holder::StoreClient);
    let files = TlsFiles {
        identity: IdentityFiles {
            cert: options.store_cert.clone().unwrap_or(own.cert),
            key: options.store_key.clone().unwrap_or(own.key),
        },
        trust: Some(Trust::File(
            options.store_ca.clone().unwrap_or_else(|| pki.store_ca_file()),
        )),
        revoked: None,
    };
    Ok(Some(ClientTls::from_files(files, TlsPolicy::default())?))
}

pub fn apiserver(options: &ApiServer) -> anyhow::Result<ApiServerConfig> {
    let pki = Pki::new(&options.keys.pki);
    let ca_pem = pki.ca()?;
    let tls = store_tls(options)?;
    Ok(ApiServerConfig {
        listen: options.listen.clone(),
        advertise_address: options.address.to_string(),
        advertise_port: None,
        serving: Some(pki.identity(Holder::ApiServer)?),
        static_tokens: BTreeMap::new(),
        client_ca_pem: ca_pem.clone(),
        store: StoreConfig {
            endpoints: options.stores.clone(),
            tls,
            encryption_key: pki.encryption_keys()?.first().copied(),
        },
        service_account: ServiceAccountConfig {
            signing_key_pem: pki.account_key()?,
            issuer: options.api.issuer(&options.network.cluster_domain),
        },
        service_cidr: options.network.service_cidr.v4.into(),
        second_service_cidr: options.network.service_cidr.v6.map(Into::into),
        node_ports: options.api.node_ports(),
        kubelet: Some(KubeletConfig {
            client: pki.identity(Holder::KubeletClient)?,
            client_files: Some(pki.identity_files(Holder::KubeletClient)),
            ca_pem,
            insecure_tls: options.api.kubelet_insecure_tls,
        }),
        limits: ServingLimits::default(),
    })
}

/// Returns the configuration for the API server's routes to pods.
/// Returns `None` if the server has no IPv4 address, or if a CNI plugin manages the routes.
pub fn pod_routes(options: &ApiServer) -> anyhow::Result<Option<(ClientConfig, PodRoutesConfig)>> {
    let IpAddr::V4(address) = options.address else {
        return Ok(None);
    };
    if !options.network.cni.is_built_in() {
        return Ok(None);
    }
    let port = options
        .listen
        .first()
        .and_then(|listen| listen.rsplit(':').next());
    let own = format!("{address}:{}", port.unwrap_or("6443"));
    let pods = &options.network.pod_cidr;
    let config = PodRoutesConfig {
        address,
        pod_ranges: [pods.v4.into()]
            .into_iter()
            .chain(pods.v6.map(Into::into))
            .collect(),
        peers_file: Some(options.keys.pki.join("server-wireguard-peers.json")),
        stores: options.stores.clone(),
        encrypts_pods: options.network.cni == Cni::Wireguard,
        service_cidr: options.network.service_cidr.v4,
    };
    let client = client(&Pki::new(&options.keys.pki), &[own], Holder::KubeletClient)?;
    Ok(Some((client, config)))
}

/// Returns the scheduler's configuration, and the settings of its client.
pub fn scheduler(options: &Scheduler, env: &Env) -> anyhow::Result<(SchedulerConfig, ClientConfig)> {
    let configuration = options.scheduling.read()?;
    for setting in configuration.without_effect {
        tracing::warn!(setting, "a setting of the scheduler has no effect");
    }
    let options = &options.client;
    let client = client(&Pki::new(&options.keys.pki), &options.servers, Holder::Scheduler)?;
    let config = SchedulerConfig {
        profiles: configuration.profiles,
        lease: configuration.lease,
        ..SchedulerConfig::new(kubeclient::client(env, &client)?, &candidate(options))
    };
    Ok((config, client))
}

pub fn controllers(flags: &Controllers) -> anyhow::Result<controllers::Config> {
    let node = flags.monitoring.config()?;
    let threshold = flags.monitoring.unscheduled_pod_threshold;
    let options = &flags.client;
    let pki = Pki::new(&options.keys.pki);
    let ca_pem = pki.ca()?;
    let client = client(&pki, &options.servers, Holder::ControllerManager)?;
    let mut config = controllers::Config::new(client, &candidate(options));
    options.network.check()?;
    config.cluster_cidr = Some(options.network.pod_cidr.to_string());
    config.virtual_ip = flags.virtual_ip;
    config.controllers = flags.controllers.0.clone();
    config
        .leader_election
        .take_if(|_| flags.leader_elect == Some(false));
    config.job_backoff = flags.job_backoff.unwrap_or(config.job_backoff);
    config.pod_gc_delay = flags.pod_gc_delay.unwrap_or(config.pod_gc_delay);
    config.cluster_dns = Some(options.network.dns()?.into());
    config.node = node;
    config.unscheduled_pod_threshold = threshold.map_or(config.unscheduled_pod_threshold, usize::from);
    config.root_ca_pem = Some(pki.ca_for_clients(jiff::Timestamp::now())?);
    config.api_server_names = pki.api_server_names()?;
    config.signing = Some(SigningConfig {
        cert_pem: ca_pem,
        key_pem: pki.ca_key()?,
        duration: SIGNING_DURATION,
    });
    Ok(config)
}

pub fn agent(options: &Agent) -> anyhow::Result<NodeAgentConfig> {
    let mut config = NodeAgentConfig::new(
        &options.name,
        options.address,
        options.directories.data.clone(),
        options.directories.run.clone(),
    );
    config.external_ip = options.nat.external_address.map(IpAddr::V4);
    config.api_servers = api_servers(options);
    if let Some(pki) = options.ca.parent() {
        config.local_server = Some(Arc::new(local_server::ServerFiles(pki.into())));
    }
    config.labels = options.place.labels();
    config.ca_pem = Some(files::read(&options.ca)?);
    if let Some(file) = &options.token_file
        && file.exists()
    {
        config.bootstrap_token = Some(bootstrap_token(&files::read(file)?));
    }
    options.runtime.apply(&mut config)?;
    let has_server = options
        .ca
        .parent()
        .is_some_and(|pki| machine::config(pki, Part::Server).exists());
    if has_server && options.runtime.kube_reserved.is_empty() {
        config.reserved.memory_bytes = config.reserved.memory_bytes.saturating_add(SERVER_MEMORY_BYTES);
    }
    if config.has_cloud_provider {
        // Listen on all addresses, because the cloud provider may report a NAT address for this machine.
        config.listen = format!("0.0.0.0:{AGENT_PORT}");
    } else if options.address != Ipv4Addr::LOCALHOST {
        config.listen_on_loopback = Some(format!("127.0.0.1:{AGENT_PORT}"));
    }
    if let Some(seconds) = options.heartbeats.node_lease_duration_seconds {
        config.lease_renewal = Duration::from_secs(seconds.into()) / LEASE_RENEWALS;
        config.lease_renewal_adapts = seconds == DEFAULT_LEASE_SECONDS;
    }
    config.status_interval = options.heartbeats.node_status_update_frequency;
    config.cluster_domain.clone_from(&options.network.cluster_domain);
    config.dns_program = Some("/proc/self/exe".into());
    config.own_dns = vec![options.network.dns()?.to_string()];
    config.cluster_dns = match options.pods.cluster_dns.as_slice() {
        [] => config.own_dns.clone(),
        servers => servers.iter().map(ToString::to_string).collect(),
    };
    if !options.network.cni.is_built_in() {
        config.network_plugin = Some(NetworkPlugin::default());
    }
    config.encrypts_pods = options.network.cni == Cni::Wireguard;
    config.static_pods.clone_from(&options.pods.pod_manifest_path);
    config.shutdown_grace = options.pods.shutdown_grace_period;
    config.shutdown_grace_of_critical = options.pods.shutdown_grace_period_critical_pods;
    options.network.check()?;
    if options.network.pod_cidr.v6.is_some() && !options.network.cni.is_built_in() {
        bail!("IPv6 ranges need the built-in pod network; omit --cni");
    }
    config.cluster_cidr = options.network.pod_cidr.v4.to_string();
    config.cluster_cidr_v6 = options.network.pod_cidr.v6;
    // Log collectors expect pod logs below this directory.
    config.logs_dir = "/var/log".into();
    config.service_cidr = options.network.service_cidr.v4.to_string();
    config.service_cidr_v6 = options.network.service_cidr.v6;
    Ok(config)
}

/// Returns the API servers that the agent saved in an earlier run, then those in its flags.
pub fn api_servers(options: &Agent) -> Vec<String> {
    let mut servers = nodeagent_server::known_servers::load(&options.directories.data);
    for server in &options.servers {
        if !servers.contains(server) {
            servers.push(server.clone());
        }
    }
    servers
}

/// The settings with which `holder` connects to `servers`.
pub fn client(pki: &Pki, servers: &[String], holder: Holder) -> anyhow::Result<ClientConfig> {
    Ok(ClientConfig {
        servers: servers.to_vec(),
        ca_pem: Some(pki.ca()?),
        credentials: Credentials::Files(pki.identity_files(holder)),
        user_agent: concat!("trireme/", env!("CARGO_PKG_VERSION")).to_owned(),
    })
}

/// Returns this process's name in leader elections: that of its server, or else the host name.
/// The election code adds a unique suffix.
fn candidate(options: &ApiClient) -> String {
    if let Some(name) = &options.server_name {
        return name.clone();
    }
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim().to_owned()
}

/// Extracts the bootstrap token, `ID.SECRET`, from a join token.
pub fn bootstrap_token(text: &str) -> String {
    let parts: Vec<&str> = text.trim().splitn(3, '.').take(2).collect();
    parts.join(".")
}

/// Validates an agent's flags. Its CA file and token file need not exist yet.
///
/// # Errors
/// Fails if an agent would refuse to start with these flags.
pub fn check_agent(options: &Agent) -> anyhow::Result<()> {
    let without_files = Agent {
        ca: "/dev/null".into(),
        token_file: None,
        ..options.clone()
    };
    agent(&without_files).map(drop)
}

#[cfg(test)]
mod tests {
    use crate::flags::{Cli, Command, Server};
    use apiserver_server::DefaultTolerations;
    use clap::Parser as _;
    use controllers::NodeConfig;
    use nodeagent_server::NodeAgentConfig;
    use std::time::Duration;

    fn server(line: &str) -> Server {
        match parse(line) {
            Command::Server(server) => *server,
            other => panic!("another command: {other:?}"),
        }
    }

    fn parse(line: &str) -> Command {
        Cli::try_parse_from(line.split(' ')).expect("a good line").command
    }

    #[test]
    fn without_flags_nodes_are_lost_as_the_components_say() {
        let server = server("trireme server --pki /p --address 10.0.0.1 --data /d");
        assert_eq!(server.tolerations.defaults(), DefaultTolerations::default());
        let node = server.monitoring.config().expect("good");
        assert_eq!(format!("{node:?}"), format!("{:?}", NodeConfig::default()));
        let Command::Agent(agent) =
            parse("trireme agent --name n --address 10.0.0.2 --server 10.0.0.1:6443 --ca Cargo.toml")
        else {
            panic!("another command");
        };
        let config = super::agent(&agent).expect("good");
        let defaults =
            NodeAgentConfig::new("n", agent.address, agent.directories.data, agent.directories.run);
        assert_eq!(config.lease_renewal, defaults.lease_renewal);
        assert!(config.lease_renewal_adapts);
        assert_eq!(config.status_interval, defaults.status_interval);
    }

    #[test]
    fn a_servers_limits_reach_its_member_and_its_controllers() {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = super::Pki::new(directory.path());
        pki.ensure(
            &[[10, 0, 0, 1].into()],
            &support::Random::from_os(),
            jiff::Timestamp::now(),
        )
        .expect("keys");
        let path = directory.path().display();
        for (flags, expected) in [
            ("", (None, 2000)),
            (
                " --store-quota 1Gi --unscheduled-pod-threshold 9",
                (Some(1 << 30), 9),
            ),
        ] {
            let server = server(&format!(
                "trireme server --pki {path} --address 10.0.0.1 --data {path}/data{flags}"
            ));
            let member = super::member(&server).expect("a member");
            let controllers = super::controllers(&server.controllers()).expect("controllers");
            assert_eq!(
                (member.budget_cap_bytes, controllers.unscheduled_pod_threshold),
                expected
            );
        }
    }

    #[test]
    fn only_a_lease_duration_other_than_the_default_is_fixed() {
        let Command::Agent(agent) =
            parse("trireme agent --name n --address 10.0.0.2 --server 10.0.0.1:6443 --ca Cargo.toml")
        else {
            panic!("another command");
        };
        let saved = yaml::to_string(&agent).expect("YAML");
        assert!(!saved.contains("node-lease-duration-seconds"), "{saved}");
        for (seconds, renewal, adapts) in [(12, 3, true), (40, 10, false), (8, 2, false)] {
            let text = format!("{}\nnode-lease-duration-seconds: {seconds}\n", saved.trim_end());
            let config = super::agent(&crate::saved::agent_of(&text).expect("good")).expect("good");
            assert_eq!(config.lease_renewal, Duration::from_secs(renewal));
            assert_eq!(config.lease_renewal_adapts, adapts);
        }
    }

    /// With default settings, replacement pods are bound within 20 s.
    /// One second of that is left for scheduling and other work.
    #[test]
    fn a_lost_nodes_pods_are_replaced_in_less_than_twenty_seconds_by_default() {
        let node = NodeConfig::default();
        let tolerated = DefaultTolerations::default().unreachable_seconds.unsigned_abs();
        let grace = Duration::try_from(node.monitor_grace_period).expect("positive");
        let sum = grace + node.monitor_period + Duration::from_secs(tolerated);
        assert!(sum <= Duration::from_secs(19), "{sum:?}");
    }

    /// If all components used the first server, all would wait when its machine is disconnected.
    #[test]
    fn every_api_server_asks_its_own_member_first() {
        let line = "trireme server --pki /p --data /d --address 10.0.0.2 --name b";
        let members = "--member a=10.0.0.1 --member b=10.0.0.2 --member c=10.0.0.3";
        let server = server(&format!("{line} {members}"));
        let stores = server.apiserver(&[]).expect("good").stores;
        assert_eq!(stores, ["10.0.0.2:2379", "10.0.0.1:2379", "10.0.0.3:2379"]);
    }

    #[test]
    fn members_are_refused_by_the_names_of_our_own_flags() {
        let rejection = |members: &str| {
            let line = format!("trireme server --pki /p --address 10.0.0.2 --name b {members}");
            let server = server(&line);
            server.store_flags(&[]).expect_err("refused").to_string()
        };
        assert_eq!(
            rejection("--member b:10.0.0.2"),
            "--member b:10.0.0.2: expected NAME=ADDRESS"
        );
        let alone = rejection("--member a=10.0.0.1");
        assert!(alone.contains("--name is b, but no --member"), "{alone}");
        let elsewhere = rejection("--member b=10.0.0.3");
        assert!(elsewhere.contains("--address says 10.0.0.2"), "{elsewhere}");
    }

    #[test]
    fn what_a_configuration_file_of_a_server_says_is_what_it_was_made_of() {
        let line = "trireme server --pki /p --address 10.0.0.2 --name b --endpoint api.example.com --store-state existing \
                    --store https://10.0.0.9:2379 --node-monitor-period 1500ms --service-cidr 10.43.0.0/16 \
                    --external-address 203.0.113.2 --region no --zone 010 --heartbeat-interval 200 --election-timeout 2000 --lease-reads --cluster-domain example.test \
                    --service-account-issuer https://a --service-account-issuer b --api-audiences c,d \
                    --service-node-port-range 80+9 --enable-admission-plugins AlwaysPullImages,PodNodeSelector \
                    --disable-admission-plugins Priority";
        let server = server(&line.split_whitespace().collect::<Vec<_>>().join(" "));
        let text = yaml::to_string(&server).expect("text");
        let read = crate::saved::server_of(&text).expect("good");
        assert_eq!(format!("{read:?}"), format!("{server:?}"), "{text}");
    }

    /// After a rollback, the previous release rejects a configuration file with a key that it doesn't know.
    #[test]
    fn place_and_timers_are_passed_on_only_if_they_are_given() {
        let line = "trireme server --pki /p --address 10.0.0.2";
        let plain = server(line);
        let written =
            yaml::to_string(&plain).expect("text") + &plain.store_flags(&[]).expect("good").concat();
        for key in [
            "external-address",
            "region",
            "zone:",
            "heartbeat",
            "election",
            "domain",
            "issuer",
            "audiences",
            "admission",
            "port-range",
        ] {
            assert!(!written.contains(key), "{written}");
        }
        let tuned = server(&format!("{line} --election-timeout 2500"));
        let flags = tuned.store_flags(&[]).expect("good");
        assert_eq!(flags.last().expect("flags"), "--election-timeout=2500");
        tuned.timers.check().expect("good");
        let hasty = server(&format!("{line} --heartbeat-interval 500 --election-timeout 600"));
        let rejection = hasty.timers.check().expect_err("refused").to_string();
        assert!(rejection.contains("5 times"), "{rejection}");
    }

    #[test]
    fn a_node_is_labelled_with_its_place() {
        let Command::Agent(agent) = parse(
            "trireme agent --name n --address 10.0.0.2 --server s:1 --ca Cargo.toml --region eu --zone eu-1",
        ) else {
            panic!("another command");
        };
        let labels = super::agent(&agent).expect("good").labels;
        assert_eq!(labels["topology.kubernetes.io/region"], "eu");
        assert_eq!(labels["topology.kubernetes.io/zone"], "eu-1");
    }

    #[test]
    fn upstreams_figures_can_be_had() {
        let Command::Controllers(controllers) =
            parse("trireme controllers --pki /p --node-monitor-period 5s --node-monitor-grace-period 50s")
        else {
            panic!("another command");
        };
        let node = controllers.monitoring.config().expect("good");
        assert_eq!(node.monitor_grace_period.as_secs(), 50);
        assert_eq!(node.monitor_period, Duration::from_secs(5));
        let refused = Cli::try_parse_from(["trireme", "controllers", "--node-monitor-grace-period=0s"]);
        assert!(refused.is_err());
    }
}
