//! The simulated machines: real components, created again at every boot.

use crate::identities::{Directory, token};
use crate::leader_client::signing;
use crate::topology::{Machine, Role};
use apiserver_server::{
    ApiServer, ApiServerConfig, Budgets, ServiceAccountConfig, ServingLimits, StoreConfig,
};
use chaos_store::{Exit, Exits, FaultKind, Terminator};
use controllers::{ControllerManager, InvalidWrite};
use k8s_openapi::api::coordination::v1::Lease;
use kvstore_server::{ClusterPeer, DataDir, Member, MemberConfig};
use kvstore_storage::MemoryDisk;
use nodeagent_server::{FakeBehaviour, FakeDisk, FakeHost, FakeRuntime, NodeAgent, NodeAgentConfig};
use scheduler_server::{Scheduler, SchedulerConfig};
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use support::shortcut::Shortcuts;
use support::sim::{SimClock, Skew};
use support::{Env, Random};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long a container takes to stop. Shorter than the grace period that users specify.
const STOP: Duration = Duration::from_millis(600);
/// A role that can't start, because another one on the machine doesn't respond yet, is restarted
/// after this time.
const RESTART: Duration = Duration::from_millis(500);
/// Those of a small server. The users stay far below them.
const BUDGETS: Budgets = Budgets {
    memory_bytes: 256 << 20,
    store_quota_bytes: Some(64 << 20),
};

/// All nodes together have at least this many CPUs: what three Deployments of five pods during a roll-out and
/// two StatefulSets of three pods request at most.
const PROCESSORS: u32 = 8;
/// Each node has at least this many CPUs: few, so that not every pod fits everywhere.
const FEW_PROCESSORS: u32 = 4;

/// The parts of a node that survive a restart of its agent.
#[derive(Clone)]
pub(crate) struct NodeHardware {
    pub(crate) runtime: Arc<FakeRuntime>,
    host: Arc<FakeHost>,
    /// The skew of the machine's clock.
    pub(crate) skew: Skew,
    pub(crate) terminator: Terminator,
}

impl NodeHardware {
    /// The machine with this number in a cluster of `nodes` nodes.
    pub(crate) fn new(number: usize, nodes: u32) -> Self {
        let skew = Skew::default();
        let runtime = FakeRuntime::new(Arc::new(SimClock::new(&skew)), &format!("10.244.{number}"));
        runtime.set_behaviour(FakeBehaviour {
            stop: STOP,
            ..FakeBehaviour::default()
        });
        Self {
            skew,
            terminator: Terminator::default(),
            runtime: Arc::new(runtime),
            host: Arc::new(FakeHost::new(
                PROCESSORS.div_ceil(nodes.max(1)).max(FEW_PROCESSORS),
                8 << 30,
            )),
        }
    }

    /// Begins or ends one of [`FaultKind::NODE_FAULTS`].
    pub(crate) fn set_fault(&self, kind: FaultKind, is_active: bool, random: &Random) {
        let mut behaviour = self.runtime.behaviour();
        match kind {
            FaultKind::RuntimeDown => behaviour.down = is_active,
            FaultKind::RuntimeHangs => behaviour.hung = is_active,
            FaultKind::NodeDisk => self.host.set_disk(match random.below(0..3) {
                _ if !is_active => FakeDisk::Working,
                0 => FakeDisk::Failing,
                1 => FakeDisk::ReadOnly,
                _ => FakeDisk::Hung,
            }),
            _ => unreachable!("{kind} isn't a fault of nodes"),
        }
        self.runtime.set_behaviour(behaviour);
    }
}

/// Everything on a machine that survives a restart.
#[derive(Clone)]
pub(crate) struct Hardware {
    pub(crate) machine: Machine,
    pub(crate) directory: Arc<Directory>,
    pub(crate) disk: MemoryDisk,
    /// The simulated duration of an fsync.
    pub(crate) sync: Duration,
    /// The cluster id of this machine's store member, if it had one at startup.
    /// The API server is pinned to it.
    pub(crate) store_cluster: Rc<Cell<Option<u64>>>,
    pub(crate) node: NodeHardware,
    pub(crate) signing_key_pem: Arc<str>,
    pub(crate) has_budgets: bool,
    /// The shortcuts of each boot, for the report.
    pub(crate) shortcuts: Rc<RefCell<Vec<Arc<Shortcuts>>>>,
}

/// Runs all roles of a machine from one boot to the next power failure. A store that stops by
/// itself is recorded in `exits` and takes the machine's process with it, as in an installation.
/// The same happens when the last role of a machine that was asked to stop has ended, or when a
/// controller's write is rejected as invalid.
pub(crate) async fn live(hardware: Hardware, mut env: Env, exits: Exits) {
    // The tokens have their own generator, so they don't shift the random numbers of the components.
    env.shortcuts = Some(Shortcuts::new(Random::seeded(0)));
    hardware.shortcuts.borrow_mut().extend(env.shortcuts.clone());
    env.machine_faults = Some(Arc::default());
    let name = hardware.machine.name;
    let asked = hardware.node.terminator.boot();
    let mut roles = JoinSet::new();
    for role in hardware.machine.roles.clone() {
        let hardware = hardware.clone();
        let env = env.clone();
        let asked = asked.clone();
        roles.spawn_local(async move {
            loop {
                let outcome = run(role, &hardware, env.clone(), asked.clone()).await;
                if asked.is_cancelled() {
                    return Exit::Asked;
                }
                if role == Role::Store || outcome.as_ref().is_err_and(anyhow::Error::is::<InvalidWrite>) {
                    return match outcome {
                        Ok(()) => Exit::Own("without being asked".to_owned()),
                        Err(error) => Exit::from_error(error),
                    };
                }
                tracing::warn!(?role, ?outcome, "a role ended and is started again");
                tokio::time::sleep(RESTART).await;
            }
        });
    }
    while let Some(Ok(why)) = roles.join_next().await {
        if why != Exit::Asked || roles.is_empty() {
            exits.push(name, why);
            return;
        }
    }
}

async fn run(role: Role, hardware: &Hardware, env: Env, asked: CancellationToken) -> anyhow::Result<()> {
    match role {
        Role::Store => store(hardware, env, asked).await,
        Role::Api => api_server(hardware, env, asked).await,
        Role::Scheduler => scheduler(hardware, env, asked).await,
        Role::Controllers => controllers(hardware, env, asked).await,
        Role::Agent => node_agent(hardware, env, asked).await,
    }
}

pub(crate) fn member_config(hardware: &Hardware) -> MemberConfig {
    let name = hardware.machine.name;
    let peers = hardware.directory.stores.iter();
    MemberConfig {
        peer_listen: Some(format!("{name}:2380")),
        initial_cluster: peers
            .map(|name| ClusterPeer::new(*name, format!("http://{name}:2380")))
            .collect(),
        ..MemberConfig::single(
            name,
            DataDir::Simulated(hardware.disk.clone(), hardware.sync),
            &format!("{name}:2379"),
        )
    }
}

async fn store(hardware: &Hardware, env: Env, asked: CancellationToken) -> anyhow::Result<()> {
    let member = Member::new(member_config(hardware), env)?;
    hardware.store_cluster.set(member.cluster().map(|id| id.0));
    member.run(asked).await?;
    Ok(())
}

async fn api_server(hardware: &Hardware, env: Env, asked: CancellationToken) -> anyhow::Result<()> {
    let name = hardware.machine.name;
    let config = ApiServerConfig {
        listen: vec![format!("{name}:6443")],
        advertise_address: turmoil::lookup(name).to_string(),
        advertise_port: None,
        serving: None,
        client_ca_pem: String::new(),
        store: StoreConfig {
            endpoints: hardware.directory.store_addresses(name),
            tls: None,
            encryption_key: None,
        },
        service_account: ServiceAccountConfig {
            signing_key_pem: hardware.signing_key_pem.to_string(),
            issuer: "https://kubernetes.default.svc".to_owned(),
        },
        static_tokens: hardware.directory.static_tokens(),
        service_cidr: "10.96.0.0/12".parse()?,
        second_service_cidr: None,
        node_ports: 30_000..=32_767,
        kubelet: None,
        limits: ServingLimits::default(),
    };
    let mut server = ApiServer::new(config, env)?;
    if let Some(cluster) = hardware.store_cluster.get() {
        server = server.with_store_cluster(cluster);
    }
    if hardware.has_budgets {
        server = server.with_budgets(BUDGETS);
    }
    server.run(asked).await
}

async fn scheduler(hardware: &Hardware, env: Env, asked: CancellationToken) -> anyhow::Result<()> {
    let name = hardware.machine.name;
    let config = hardware.directory.client_of(name, Role::Scheduler);
    let client = kubeclient::client(&env, &config)?;
    let blind = hardware.directory.blind_scheduler;
    if blind.is_some_and(|blind| blind != name) {
        let leases = kube::Api::<Lease>::namespaced(client.clone(), "kube-system");
        while leases.get("kube-scheduler").await.is_err() {
            tokio::time::sleep(RESTART).await;
        }
    }
    let client = signing(client, name, blind == Some(name));
    Scheduler::new(SchedulerConfig::new(client, name), env)
        .run(asked)
        .await;
    Ok(())
}

async fn controllers(hardware: &Hardware, env: Env, asked: CancellationToken) -> anyhow::Result<()> {
    let name = hardware.machine.name;
    let client = hardware.directory.client_of(name, Role::Controllers);
    let config = controllers::Config {
        cluster_cidr: Some("10.244.0.0/16".to_owned()),
        root_ca_pem: Some("simulated".to_owned()),
        ..controllers::Config::new(client, name)
    };
    let client = signing(kubeclient::client(&env, &config.client)?, name, false);
    let manager = ControllerManager::with_client(config, env, client);
    let invalid_writes = manager.invalid_writes();
    tokio::select! {
        biased;
        write = invalid_writes.wait() => Err(write.into()),
        () = manager.run(asked) => Ok(()),
    }
}

async fn node_agent(hardware: &Hardware, env: Env, asked: CancellationToken) -> anyhow::Result<()> {
    let name = hardware.machine.name;
    let mut config = NodeAgentConfig::new(
        name,
        turmoil::lookup(name),
        PathBuf::from(format!("/var/lib/{name}")),
        PathBuf::from(format!("/run/{name}")),
    );
    config.api_servers = hardware.directory.api_addresses();
    config.token = Some(token(name, Role::Agent));
    config.listen = format!("{name}:10250");
    let node = hardware.node.clone();
    NodeAgent::new(config, env, node.runtime, node.host)
        .run(asked)
        .await?;
    Ok(())
}
