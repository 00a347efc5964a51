//! Enforces NetworkPolicies with nftables rules, and delays each container until its pod's rules
//! are in the kernel.
//!
//! Invariants:
//! - One task writes the rules. It lets a container start only based on state read after the
//!   container asked to start.
//! - The rules are replaced only when policies, own pods and sandboxes are all known.
//!   Until then, the old rules hold.
//! - The rules wait for the lists of peers for a bounded time.
//!   Then they are written without the missing peers, so they allow too little until the lists arrive.
//! - Rules that another program has changed are written again at once.
//! - A sandbox in a namespace whose policies are unknown gets no traffic.
//! - The pods of other nodes are watched only while a policy of a local pod names them.
//! - While the part `network-policy` is off, the node has no rules, as in a cluster without policies.

mod peers;
mod sandboxes;
pub mod scopes;
mod watches;

use crate::network_rules::{self, RejectionEvents};
use crate::nftables::{RECHECK_INTERVAL, RulesetSink, TableState};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kubeclient::Store;
use kuberules::built_in::Part;
use nodeagent_core::{
    PodModel, PodObservation, PodPort, PolicyInput, PolicyPlan, Watched, bridge_rules_removal,
    exemption_rules, plan_policies, policy_rules_probe,
};
use nodeagent_server_host::tasks;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::policy_gate::{BACKLOG, Gate, NotIsolated, Request, RulesError};
use nodeagent_server_runtime::rule_states::Rules;
use sandboxes::Sandboxes;
use scopes::Scopes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use support::Backoff;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use watches::Watches;

/// Changes that arrive within this time are applied together.
/// Requests from starting containers skip the delay.
const DEBOUNCE: Duration = Duration::from_millis(200);
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// If a pod's rules take longer than this, the pod gets an event and its worker retries.
const GATE_TIMEOUT: Duration = Duration::from_secs(30);
/// If the policies or the node's pods can't be listed for this long, the node isn't ready.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long new rules wait for the lists of their peers.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for an agent's first rules. They wait longer, because they replace rules that allow the peers of
/// all running pods.
const FIRST_PEER_TIMEOUT: Duration = Duration::from_secs(20);
/// While only peers change, the runtime's list of sandboxes is reused for this long.
const SANDBOX_LIST_TTL: Duration = Duration::from_secs(2);

/// The pods that this node runs.
#[derive(Clone)]
pub struct OwnPods {
    pub bound: Store<Pod>,
    pub statics: Store<Pod>,
}

/// Makes containers wait for their pod's NetworkPolicy rules before they start.
/// Returns a future that enforces the policies until it is dropped. The rules stay in the kernel afterwards.
pub fn enforce(context: Arc<Context>, sink: Arc<dyn RulesetSink>, own: OwnPods) -> BoxFuture<'static, ()> {
    let (gate, requests) = Gate::new(context.client.clone(), &context.env);
    let policies = context.policy_gate.get_or_init(|| gate).policies().clone();
    let requests = Arc::new(Mutex::new(requests));
    network_rules::set_pending(&context, Rules::NetworkPolicies);
    Box::pin(tasks::supervise("policy writer", move || {
        network_rules::set_pending(&context, Rules::NetworkPolicies);
        let writer = Writer {
            context: Arc::clone(&context),
            sink: Arc::clone(&sink),
            watches: Watches::new(policies.clone(), own.clone()),
            sandboxes: Sandboxes::default(),
            scopes: Scopes::default(),
            rejections: RejectionEvents::default(),
            planned: None,
            incomplete_since: None,
            listed_at: None,
            table_state: TableState::Lost,
        };
        let requests = Arc::clone(&requests);
        async move { writer.run(&mut *requests.lock().await).await }
    }))
}

/// Waits until a container of the pod may start in its current sandbox.
///
/// # Errors
/// When the pod's rules aren't in the kernel, or the pod is `ending`.
pub async fn isolate(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
    ending: &CancellationToken,
) -> Result<(), NotIsolated> {
    let is_exempt = model.host_network() || context.switches.runs(Part::NetworkPolicy) == Some(false);
    let Some(gate) = context.policy_gate.get().filter(|_| !is_exempt) else {
        return Ok(());
    };
    let passed = ending.run_until_cancelled(timeout(GATE_TIMEOUT, gate.pass(model, observed)));
    let passed = passed.await.ok_or(NotIsolated::Pending)?;
    passed.unwrap_or(Err(NotIsolated::Pending)).inspect_err(|error| {
        context.warn(
            model,
            None,
            "NetworkNotReady",
            &format!("network is not ready: {error}"),
        );
    })
}

struct Writer {
    context: Arc<Context>,
    sink: Arc<dyn RulesetSink>,
    watches: Watches,
    sandboxes: Sandboxes,
    scopes: Scopes,
    rejections: RejectionEvents,
    /// The last plan, with its input.
    planned: Option<(Arc<PolicyInput>, PolicyPlan)>,
    /// Since when a list of peers has been missing.
    incomplete_since: Option<Instant>,
    /// When the sandboxes were listed. `None` if that has failed, or a container has asked to start since.
    listed_at: Option<Instant>,
    table_state: TableState,
}

/// The outcome of one attempt to write the rules.
enum Round {
    Written,
    Failed,
    /// Nothing was written. The rules wait at most this much longer for their peers.
    AwaitsPeers(Duration),
}

impl Writer {
    async fn run(mut self, requests: &mut mpsc::Receiver<Request>) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, RECHECK_INTERVAL, self.context.env.random.fork());
        let mut waiting: Vec<Request> = Vec::new();
        let mut known_at = Instant::now();
        self.watches.manifests_read().await;
        loop {
            waiting.retain(|request| !request.reply.is_closed());
            let is_on = self.context.switches.runs(Part::NetworkPolicy);
            let listed = self.watches.begin_round();
            // If the part is off, another program may enforce policies of its own kinds.
            let has_none = is_on == Some(true) && listed == Some(false);
            self.context
                .network_health
                .has_no_policies
                .store(has_none, Ordering::Relaxed);
            let has_policies = is_on.and_then(|is_on| if is_on { listed } else { Some(false) });
            self.scopes
                .update(&self.context, self.watches.policies.store())
                .await;
            let pause = if let Some(has_policies) = has_policies {
                known_at = Instant::now();
                match self.sync(has_policies, &mut waiting).await {
                    Round::Written => {
                        backoff.reset();
                        RECHECK_INTERVAL * self.context.config.recheck_slowdown
                    }
                    Round::Failed => backoff.delay(),
                    Round::AwaitsPeers(left) => left,
                }
            } else {
                if known_at.elapsed() > LIST_TIMEOUT {
                    network_rules::set_pending(&self.context, Rules::NetworkPolicies);
                }
                waiting = self.admit_static_pods(waiting).await;
                DEBOUNCE
            };
            let debounce = if waiting.is_empty() {
                DEBOUNCE
            } else {
                Duration::ZERO
            };
            tokio::select! {
                biased;
                seen = self.sink.interference(Watched::NetworkPolicies) => {
                    self.table_state = self.table_state.min(network_rules::state_after(&self.context, Rules::NetworkPolicies, seen));
                }
                _ = self.context.switches.changed(Part::NetworkPolicy, is_on) => {}
                _ = requests.recv_many(&mut waiting, BACKLOG) => self.listed_at = None,
                () = async { self.watches.changed().await; sleep(debounce).await; } => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Writes the rules and replies to the requests, unless the rules wait for their peers.
    async fn sync(&mut self, has_policies: bool, requests: &mut Vec<Request>) -> Round {
        let mut listed = Ok(());
        let is_current = !std::mem::take(&mut self.watches.has_local_change)
            && has_policies
            && self.listed_at.is_some_and(|at| at.elapsed() < SANDBOX_LIST_TTL);
        if !has_policies {
            self.sandboxes = Sandboxes::default();
            self.listed_at = None;
        } else if !is_current {
            let began = Instant::now();
            listed = self
                .sandboxes
                .refresh(&self.context, self.sink.as_ref(), &self.watches.own)
                .await;
            self.listed_at = listed.is_ok().then_some(began);
        }
        let local = self.sandboxes.pods();
        if !is_current && (listed.is_ok() || self.sandboxes.were_listed()) {
            self.watches.choose_namespaces(&self.context, &local);
        }
        let (input, is_complete) = self.watches.snapshot(&self.context, has_policies, local);
        if let Some(left) = self.wait_for_peers(is_complete) {
            return Round::AwaitsPeers(left);
        }
        let mut unisolated = input.unisolated_pods();
        // If the runtime is down, use the last known sandboxes, so that policy changes still apply to them.
        let written = if listed.is_ok() || self.sandboxes.were_listed() {
            self.write(input).await
        } else {
            listed.clone()
        };
        if written.is_err() {
            unisolated.clear();
        }
        self.context.network_health.set_unisolated(unisolated);
        network_rules::report(&self.context, Rules::NetworkPolicies, &written);
        let result = written.and(listed);
        for request in std::mem::take(requests) {
            let response = match result {
                Ok(()) if has_policies => self.sandboxes.admit(&request, self.sink.as_ref()).await,
                _ => result.clone(),
            };
            let _gone = request.reply.send(response);
        }
        if result.is_ok() {
            Round::Written
        } else {
            Round::Failed
        }
    }

    /// Returns how much longer the rules wait for their peers, if they do.
    fn wait_for_peers(&mut self, is_complete: bool) -> Option<Duration> {
        if is_complete {
            self.incomplete_since = None;
            return None;
        }
        let limit = if self.planned.is_some() {
            PEER_TIMEOUT
        } else {
            FIRST_PEER_TIMEOUT
        };
        let waited = self.incomplete_since.get_or_insert_with(Instant::now).elapsed();
        limit.checked_sub(waited).filter(|left| !left.is_zero())
    }

    async fn write(&mut self, mut input: PolicyInput) -> Result<(), RulesError> {
        let config = &self.context.config;
        let dns = config.own_dns.iter().chain(&config.cluster_dns);
        input.dns = dns.filter_map(|address| address.parse().ok()).collect();
        input.dns.dedup();
        input.node_name.clone_from(&config.node_name);
        input.families = config.families();
        input.has_built_in_network = config.network_plugin.is_none();
        let has_policies = input.has_policies();
        let is_bridged = input
            .local
            .iter()
            .filter_map(|pod| pod.port.as_ref())
            .any(PodPort::is_bridged);
        let planned = match self.planned.take() {
            Some(planned) if *planned.0 == input => planned,
            before => {
                let input = Arc::new(input);
                let shared = Arc::clone(&input);
                let plan = tasks::blocking_as("policy plan", move || Ok(plan_policies(&shared))).await?;
                if before.is_none_or(|(_, before)| before.text != plan.text) {
                    self.table_state = TableState::Lost;
                }
                (input, plan)
            }
        };
        let (_, plan) = &*self.planned.insert(planned);
        self.rejections
            .report(&self.context, self.watches.policies.store(), &plan.rejected);
        if has_policies && self.table_state != TableState::Lost {
            self.table_state
                .check(self.sink.as_ref(), &policy_rules_probe())
                .await;
        }
        if self.table_state == TableState::Lost {
            self.sink.apply(&plan.text).await?;
            if !has_policies && let Err(error) = self.sink.apply(&bridge_rules_removal()).await {
                tracing::debug!(%error, "failed to remove the pod bridge's NetworkPolicy rules");
            }
            self.table_state = TableState::Present(Instant::now());
        }
        if is_bridged {
            self.sink.filter_bridges(&config.families())?;
        }
        Ok(())
    }

    /// Lets static pods start while no API server responds, because the API server may itself be a static
    /// pod. Containers may restart too. Returns the requests that must keep waiting.
    async fn admit_static_pods(&mut self, requests: Vec<Request>) -> Vec<Request> {
        let mut waiting = Vec::new();
        for request in requests {
            let response = match &request.static_pod {
                // The sandbox's rules were written before its first container started.
                _ if !request.is_first => Ok(()),
                Some(pod) if !self.scopes.may_select(pod) => {
                    self.table_state = TableState::Lost;
                    self.sink
                        .apply(&exemption_rules(&sandboxes::addresses(&request.sandbox)))
                        .await
                        .map_err(RulesError::from)
                }
                _ => {
                    waiting.push(request);
                    continue;
                }
            };
            let _gone = request.reply.send(response);
        }
        waiting
    }
}
