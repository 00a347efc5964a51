//! Reconciles a machine's routes to pods with the cluster's Nodes. Agents and API servers both use it.

use super::server_keys::ServerKeys;
use crate::host::RouteTable;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kubeclient::{Changes, Store};
use nodeagent_core::{PodRoutes, PublicKey, RouteOrigin, encrypt, plan_pod_routes};
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep_until, timeout};

/// How often the kernel's state is checked even without a notification.
const RECHECK: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);
/// The minimum delay between a kernel notification and the reconciliation that it triggers. This prevents a busy loop
/// if another program keeps undoing the changes.
const REST: Duration = Duration::from_millis(500);
/// The minimum delay between two reconciliations that Nodes trigger, for each Node of the cluster. A reconciliation
/// visits all routes, so this keeps their share of the time the same at any size.
const REST_PER_NODE: Duration = Duration::from_micros(400);
/// Bounds the time for which a write to the API can delay route updates.
const API_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct RouteSettings {
    /// The node's name. `None` in an API server.
    pub node_name: Option<String>,
    pub address: Ipv4Addr,
    pub cluster: Vec<IpNet>,
    pub encrypts: bool,
}

/// The result of reconciling the kernel's routes once.
pub(crate) struct Pass {
    /// This machine's pod CIDRs.
    pub own: Vec<IpNet>,
    pub pod_mtu: u32,
    /// The machine's WireGuard key.
    pub key: Option<PublicKey>,
    /// The nodes that became unreachable in this pass, or whose reason changed, each with the reason.
    pub newly_unreachable: BTreeMap<String, String>,
}

pub(crate) struct RouteReconciler<'a> {
    settings: RouteSettings,
    table: &'a dyn RouteTable,
    nodes: &'a Store<Node>,
    changes: Changes<Node>,
    servers: Option<ServerKeys>,
    applied: Option<(RouteOrigin, PodRoutes)>,
    unreachable: BTreeMap<String, String>,
    /// When a change of the Nodes or servers was last compared with the routes.
    planned_at: Instant,
    passed_at: Instant,
    due_at: Instant,
}

impl<'a> RouteReconciler<'a> {
    /// Creates a reconciler once the cluster's machines are known. Until then, the routes of an earlier process stay.
    /// `nodes` must be trimmed, so that every difference between two versions of a Node is one that routes read.
    pub async fn new(
        settings: RouteSettings,
        table: &'a dyn RouteTable,
        nodes: &'a Store<Node>,
        client: &Client,
        env: &Env,
    ) -> Self {
        let changes = nodes.subscribe();
        nodes.synced().await;
        let servers = if settings.encrypts {
            Some(ServerKeys::watch(client, env).await)
        } else {
            None
        };
        Self {
            settings,
            table,
            nodes,
            changes,
            servers,
            applied: None,
            unreachable: BTreeMap::new(),
            planned_at: Instant::now(),
            passed_at: Instant::now(),
            due_at: Instant::now(),
        }
    }

    /// Waits until the desired routes or the kernel's state has changed, then updates the kernel.
    pub async fn next(&mut self) -> io::Result<Pass> {
        self.wait().await;
        let pass = self.pass().await;
        self.passed_at = Instant::now();
        self.due_at = self.passed_at + RECHECK;
        if !matches!(pass, Ok((_, false))) {
            self.retry();
        }
        pass.map(|(pass, _)| pass)
    }

    /// Schedules another reconciliation after a short delay.
    pub fn retry(&mut self) {
        self.due_at = Instant::now() + RETRY;
    }

    /// Runs `write`. If it fails or times out, logs the failure and schedules another reconciliation.
    pub async fn retry_unless(&mut self, what: &str, write: impl Future<Output = kube::Result<()>>) {
        let error = match timeout(API_TIMEOUT, write).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => anyhow::Error::new(error),
            Err(late) => late.into(),
        };
        tracing::warn!(error = format!("{error:#}"), "failed to {what}");
        self.retry();
    }

    /// Returns the published WireGuard key of the API server on this machine.
    pub fn server_key(&self) -> Option<PublicKey> {
        self.servers.as_ref()?.published(self.settings.address)
    }

    async fn wait(&mut self) {
        loop {
            let servers = async {
                match &mut self.servers {
                    Some(servers) => servers.changed().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = sleep_until(self.due_at) => return,
                () = self.table.changed() => return sleep_until(self.passed_at + REST).await,
                change = self.changes.recv() => if change.old == change.new {
                    continue;
                },
                () = servers => {}
            }
            let nodes = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
            sleep_until(self.due_at.min(self.planned_at + REST_PER_NODE * nodes)).await;
            while self.changes.try_recv().is_some() {}
            self.planned_at = Instant::now();
            let is_same = |(origin, plan): &(RouteOrigin, PodRoutes)| self.plan(origin) == *plan;
            if self.applied.as_ref().is_some_and(|applied| !is_same(applied)) {
                return;
            }
        }
    }

    /// Reconciles the routes once. Also returns whether the pass must be repeated.
    async fn pass(&mut self) -> io::Result<(Pass, bool)> {
        self.applied = None;
        let origin = RouteOrigin {
            node_name: self.settings.node_name.clone(),
            address: self.settings.address,
            uplink: self.table.uplink(self.settings.address).await?,
            cluster: self.settings.cluster.clone(),
        };
        let plan = self.plan(&origin);
        let set = self.table.set(&origin, &plan).await?;
        let mut unreachable = plan.unreachable.clone();
        unreachable.extend(set.rejected);
        let before = std::mem::replace(&mut self.unreachable, unreachable.clone());
        unreachable.retain(|node, reason| before.get(node) != Some(reason));
        for (node, reason) in &unreachable {
            tracing::warn!(node, reason, "failed to route to the pods of a node");
        }
        let pass = Pass {
            own: plan.own_ranges(),
            pod_mtu: plan.pod_mtu(&origin),
            key: set.key,
            newly_unreachable: unreachable,
        };
        self.applied = Some((origin, plan));
        Ok((pass, set.is_new_key))
    }

    fn plan(&self, origin: &RouteOrigin) -> PodRoutes {
        let nodes = self.nodes.list();
        let plan = plan_pod_routes(&nodes, origin);
        match &self.servers {
            Some(servers) => encrypt(plan, &nodes, &servers.others(origin.address)),
            None => plan,
        }
    }
}
