//! The plugin watcher: registers the drivers that put a socket into `plugins_registry`. CSI
//! drivers are published in the node's CSINode, and their topology as node labels. DRA drivers
//! publish their devices themselves.
//!
//! During a rolling update, a driver has several sockets.
//! The newest one is used, and the driver goes with the last.
//!
//! Follows kubelet `pkg/kubelet/pluginmanager` and `pkg/volume/csi/nodeinfomanager` (1.36).

use super::slices::SliceCleanup;
use crate::context::Context;
use crate::csi::Driver;
use crate::device_claims::DeviceDriver;
use crate::grpc_client::{DriverError, unix_channel};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, Patch, PatchParams, PostParams};
use proto::plugins::registration_client::RegistrationClient;
use proto::plugins::{InfoRequest, PluginInfo, RegistrationStatus};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The gRPC service that DRA drivers must list among their supported versions.
const DRA: &str = "v1.DRAPlugin";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before retrying a plugin that was rejected or didn't respond.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The timeout of a registration call. The kubelet allows 10 s to connect, and 1 s for `GetInfo`.
const TIMEOUT: Duration = Duration::from_secs(11);
/// Plugins are registered concurrently, so that one that doesn't respond holds up no other.
const MAX_ATTEMPTS: usize = 64;
/// How often the CSINode is checked. It is missing after the Node has been deleted and registered again.
const CSI_NODE_SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The same for a node without CSI drivers. Its CSINode can only be wrong after a restore.
const UNUSED_CSI_NODE_SYNC_INTERVAL: Duration = Duration::from_secs(1800);

#[derive(Debug, thiserror::Error)]
enum RegistrationError {
    #[error("the plugin doesn't respond")]
    TimedOut,
    #[error("{}", .0.message())]
    Plugin(tonic::Status),
    #[error(transparent)]
    Driver(#[from] DriverError),
    #[error("the driver must support {0}, but offers {1:?}")]
    Version(&'static str, String),
    #[error("plugins of type {0:?} are not supported by this node")]
    Type(String),
}

/// The registration state of a plugin's socket.
enum Plugin {
    Registered {
        socket_id: u64,
        at: Instant,
        driver: Box<Accepted>,
    },
    Rejected {
        socket_id: u64,
        until: Instant,
    },
}

#[derive(Clone)]
enum Accepted {
    Storage(Driver),
    Devices(DeviceDriver),
    /// A device plugin counts as present while it is connected, even without a socket file.
    Resource,
}

impl Accepted {
    fn is_same_driver(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Storage(one), Self::Storage(other)) => one.name() == other.name(),
            (Self::Devices(one), Self::Devices(other)) => one.name() == other.name(),
            _ => false,
        }
    }
}

impl Plugin {
    fn is_settled(&self, socket: u64) -> bool {
        match self {
            Self::Registered { socket_id, .. } => *socket_id == socket,
            Self::Rejected { socket_id, until } => *socket_id == socket && Instant::now() < *until,
        }
    }
}

/// Registers and deregisters plugins as their sockets come and go, until dropped.
pub fn watch_plugins(context: Arc<Context>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let dir = context.config.kubelet_dir.join("plugins_registry");
        let mut plugins: BTreeMap<String, Plugin> = BTreeMap::new();
        let mut reported_at: Option<Instant> = None;
        let mut cleanup = SliceCleanup::default();
        let mut ticks = interval(CHECK_INTERVAL * context.config.recheck_slowdown);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut attempts: JoinSet<(String, Plugin)> = JoinSet::new();
        let mut pending: BTreeSet<String> = BTreeSet::new();
        let mut gone: Vec<Plugin> = Vec::new();
        let started = Instant::now();
        loop {
            tokio::select! {
                biased;
                Some(finished) = attempts.join_next() => {
                    let (name, plugin) = match finished {
                        Ok(finished) => finished,
                        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                        Err(_) => return,
                    };
                    if let Plugin::Registered { driver, .. } = &plugin {
                        reported_at.take_if(|_| matches!(**driver, Accepted::Storage(_)));
                        activate(&context, driver, &mut cleanup);
                    }
                    pending.remove(&name);
                    gone.extend(plugins.insert(name, plugin));
                }
                _ = ticks.tick() => {}
            }
            let sockets = match context.host.sockets(&dir).await {
                Ok(sockets) => sockets,
                Err(error) => {
                    tracing::warn!(%error, "failed to list the plugin sockets in {}", dir.display());
                    continue;
                }
            };
            let removed = plugins.extract_if(.., |name, _| !sockets.contains_key(name));
            gone.extend(removed.map(|(_, plugin)| plugin));
            for (name, socket_id) in sockets {
                let is_settled = plugins.get(&name).is_some_and(|it| it.is_settled(socket_id));
                if !is_settled && pending.len() < MAX_ATTEMPTS && pending.insert(name.clone()) {
                    let context = Arc::clone(&context);
                    let socket = dir.join(&name);
                    attempts.spawn(async move { (name, attempt(&context, &socket, socket_id).await) });
                }
            }
            for plugin in std::mem::take(&mut gone) {
                if let Plugin::Registered { driver, .. } = plugin {
                    reported_at.take_if(|_| matches!(*driver, Accepted::Storage(_)));
                    match newest_instance(&plugins, &driver) {
                        Some(other) => activate(&context, other, &mut cleanup),
                        None => deregister(&context, &driver, &mut cleanup),
                    }
                }
            }
            // After a restart, the CSINode keeps its drivers until they have had the time to respond.
            if !pending.is_empty() && started.elapsed() < TIMEOUT {
                continue;
            }
            context.csi_drivers.scanned.cancel();
            let is_registered = |driver: &str| context.device_claims.has(driver);
            cleanup.remove_due(&context, is_registered).await;
            let is_unused = context.csi_drivers.list().is_empty();
            let period = if is_unused {
                UNUSED_CSI_NODE_SYNC_INTERVAL
            } else {
                CSI_NODE_SYNC_INTERVAL
            };
            reported_at.take_if(|_| context.csi_drivers.take_new_limit());
            if reported_at.is_none_or(|at| at.elapsed() >= period) {
                match update_csi_node(&context).await {
                    Ok(()) => reported_at = Some(Instant::now()),
                    Err(error) => tracing::warn!(
                        error = &error as &dyn Error,
                        "failed to update the node's CSINode"
                    ),
                }
            }
        }
    })
}

fn newest_instance<'a>(plugins: &'a BTreeMap<String, Plugin>, of: &Accepted) -> Option<&'a Accepted> {
    let instances = plugins.values().filter_map(|plugin| match plugin {
        Plugin::Registered { at, driver, .. } if driver.is_same_driver(of) => Some((*at, &**driver)),
        _ => None,
    });
    instances.max_by_key(|(at, _)| *at).map(|(_, driver)| driver)
}

/// Sends all further calls of a driver to this instance.
fn activate(context: &Context, instance: &Accepted, cleanup: &mut SliceCleanup) {
    match instance.clone() {
        Accepted::Storage(driver) => context.csi_drivers.insert(driver),
        Accepted::Devices(driver) => {
            cleanup.driver_registered(driver.name());
            context.device_claims.insert(driver);
        }
        Accepted::Resource => {}
    }
}

fn deregister(context: &Context, last: &Accepted, cleanup: &mut SliceCleanup) {
    match last {
        Accepted::Storage(driver) => {
            tracing::info!(driver = driver.name(), "deregistered a CSI driver");
            context.csi_drivers.remove(driver.name());
        }
        Accepted::Devices(driver) => {
            tracing::info!(driver = driver.name(), "deregistered a DRA driver");
            context.device_claims.remove(driver.name());
            cleanup.driver_removed(driver.name());
        }
        Accepted::Resource => {}
    }
}

async fn attempt(context: &Context, socket: &Path, socket_id: u64) -> Plugin {
    match register(context, socket).await {
        Ok(driver) => Plugin::Registered {
            socket_id,
            at: Instant::now(),
            driver: Box::new(driver),
        },
        Err(error) => {
            tracing::warn!(socket = %socket.display(), %error, "failed to register a plugin");
            let until = Instant::now() + RETRY_DELAY;
            Plugin::Rejected { socket_id, until }
        }
    }
}

/// Asks the plugin at `socket` what it is, and tells it whether it is accepted.
async fn register(context: &Context, socket: &Path) -> Result<Accepted, RegistrationError> {
    let mut plugin = RegistrationClient::new(unix_channel(socket));
    let info = timeout(TIMEOUT, plugin.get_info(InfoRequest {})).await;
    let info = info.map_err(|_| RegistrationError::TimedOut)?;
    let info = info.map_err(RegistrationError::Plugin)?.into_inner();
    let accepted = accept(context, &info, socket).await;
    let status = RegistrationStatus {
        plugin_registered: accepted.is_ok(),
        error: accepted
            .as_ref()
            .err()
            .map(ToString::to_string)
            .unwrap_or_default(),
    };
    let notified = timeout(TIMEOUT, plugin.notify_registration_status(status)).await;
    let accepted = accepted?;
    // A plugin may wait for this call, so its failure repeats the registration.
    let notified = notified.map_err(|_| RegistrationError::TimedOut)?;
    notified.map_err(RegistrationError::Plugin)?;
    tracing::info!(kind = info.r#type, name = info.name, "registered a plugin");
    Ok(accepted)
}

async fn accept(context: &Context, info: &PluginInfo, socket: &Path) -> Result<Accepted, RegistrationError> {
    let endpoint = match info.endpoint.as_str() {
        "" => socket,
        endpoint => Path::new(endpoint),
    };
    if info.r#type == "DRAPlugin" {
        let versions = &info.supported_versions;
        if !versions.iter().any(|version| version == DRA) {
            return Err(RegistrationError::Version(DRA, versions.join(", ")));
        }
        return Ok(Accepted::Devices(DeviceDriver::new(&info.name, endpoint)));
    }
    if info.r#type == "DevicePlugin" {
        let plugins = &context.device_plugins;
        let registered = plugins.register(&info.supported_versions, &info.name, endpoint);
        registered.await.map_err(RegistrationError::Plugin)?;
        return Ok(Accepted::Resource);
    }
    if info.r#type != "CSIPlugin" {
        return Err(RegistrationError::Type(info.r#type.clone()));
    }
    let is_first = |version: &String| version.trim_start_matches('v').starts_with("1.");
    if !info.supported_versions.iter().any(is_first) {
        let versions = info.supported_versions.join(", ");
        return Err(RegistrationError::Version("CSI 1.x", versions));
    }
    let driver = Driver::connect(&info.name, endpoint).await?;
    Ok(Accepted::Storage(driver))
}

/// Writes the node's drivers to its CSINode and labels.
async fn update_csi_node(context: &Context) -> kube::Result<()> {
    let drivers = context.csi_drivers.list();
    let listed: Vec<CSINodeDriver> = drivers.iter().map(|driver| driver.listed.clone()).collect();
    let name = &context.config.node_name;
    let all: Api<CSINode> = Api::all(context.client.clone());
    let found = all.get_opt(name).await?;
    let current = found.as_ref().map(|node| node.spec.drivers.as_slice());
    if current.unwrap_or_default() == listed {
        return Ok(());
    }
    let nodes: Api<Node> = Api::all(context.client.clone());
    let topology: BTreeMap<&String, &String> = drivers.iter().flat_map(|driver| &driver.topology).collect();
    // Set the node's topology labels before listing the drivers in the CSINode, because clients
    // look up those labels.
    let ids: BTreeMap<&String, &String> = listed.iter().map(|it| (&it.name, &it.node_id)).collect();
    let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
    let annotations = json!({"csi.volume.kubernetes.io/nodeid": ids});
    let labels = json!({"metadata": {"labels": topology, "annotations": annotations}});
    let node = nodes
        .patch(name, &PatchParams::default(), &Patch::Merge(labels))
        .await?;
    match found {
        Some(mut found) => {
            // The ID and the topology keys of a listed driver are immutable, so a changed driver
            // is removed first.
            let is_changed = |old: &CSINodeDriver| {
                let keys = |driver: &CSINodeDriver| driver.topology_keys.clone().unwrap_or_default();
                let mut same_name = listed.iter().filter(|new| new.name == old.name);
                same_name.any(|new| new.node_id != old.node_id || keys(new) != keys(old))
            };
            if found.spec.drivers.iter().any(is_changed) {
                found.spec.drivers.retain(|old| !is_changed(old));
                found = all.replace(name, &PostParams::default(), &found).await?;
            }
            found.spec.drivers = listed;
            all.replace(name, &PostParams::default(), &found).await?;
        }
        None => {
            let owner = context.node_owner(node.metadata.uid.unwrap_or_default());
            let metadata = ObjectMeta {
                name: Some(name.clone()),
                owner_references: Some(vec![owner]),
                ..ObjectMeta::default()
            };
            let spec = CSINodeSpec { drivers: listed };
            let node = CSINode { metadata, spec };
            all.create(&PostParams::default(), &node).await?;
        }
    }
    Ok(())
}
