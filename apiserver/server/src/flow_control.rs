//! API Priority and Fairness: a request runs at once, waits in a queue, or gets 429.
//!
//! The cluster's FlowSchemas determine a request's priority level.
//! Until they have been read, upstream's defaults apply. `apiserver_core::flow_control` makes the decisions.

mod dump;

use crate::cache::{Filter, Start, Subscription};
use crate::config::ServingLimits;
use crate::permits::Vacate;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::flow_control::{Admission, Flow, FlowRequest, FlowSchemas, PriorityLevels};
use apiserver_core::{ApiError, RequestInfo};
use http::{HeaderName, HeaderValue};
use jsontree::Value;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use support::metrics::{Exposition, Labels};
use tokio::sync::oneshot;

const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const SCHEMAS: &str = "flowschemas";
const LEVELS: &str = "prioritylevelconfigurations";

pub(crate) struct FlowController {
    schemas: RwLock<FlowSchemas>,
    queues: Mutex<QueueSet>,
    /// The longest time in a queue: a quarter of the request timeout, as upstream.
    max_wait: Duration,
}

#[derive(Default)]
struct QueueSet {
    levels: PriorityLevels,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    next_ticket: u64,
    /// The number of requests by priority level, flow schema and outcome.
    counts: BTreeMap<(String, String, &'static str), u64>,
}

impl QueueSet {
    fn leave(&mut self, level: &str) {
        for ticket in self.levels.leave(level) {
            if let Some(waiting) = self.waiting.remove(&ticket) {
                // If the client has just disconnected, the send fails, and its `Waiting` releases
                // the seat when dropped.
                let _ = waiting.send(());
            }
        }
    }

    /// Forgets the counts of deleted objects.
    fn prune_counts(&mut self, schemas: &[Value], levels: &[Value]) {
        let has = |all: &[Value], name: &str| {
            all.iter()
                .any(|one| one["metadata"]["name"].as_str() == Some(name))
        };
        self.counts
            .retain(|(level, schema, _), _| has(levels, level) && has(schemas, schema));
    }

    fn count(&mut self, flow: &Flow, what: &'static str) {
        let key = (flow.level.clone(), flow.schema.clone(), what);
        *self.counts.entry(key).or_default() += 1;
    }
}

/// A seat of a priority level. It is released when dropped.
pub(crate) struct Seat {
    flow_controller: Arc<FlowController>,
    pub flow: Flow,
    is_limited: bool,
    holds: AtomicBool,
}

impl Seat {
    /// Returns the response headers with the UIDs of the priority level and the flow schema.
    /// Unlike names, UIDs reveal nothing to users who may not read these objects.
    pub(crate) fn headers(&self) -> Vec<(HeaderName, HeaderValue)> {
        let uids = [
            ("x-kubernetes-pf-flowschema-uid", &self.flow.schema_uid),
            ("x-kubernetes-pf-prioritylevel-uid", &self.flow.level_uid),
        ];
        let present = uids.into_iter().filter(|(_, uid)| !uid.is_empty());
        let headers = present.filter_map(|(name, uid)| {
            let value = HeaderValue::from_str(uid).ok()?;
            Some((HeaderName::from_static(name), value))
        });
        headers.collect()
    }
}

impl Vacate for Seat {
    fn vacate(&self) {
        if self.holds.swap(false, Relaxed) {
            self.flow_controller.queues.lock().leave(&self.flow.level);
        }
    }

    fn resume(&self) {
        if self.is_limited {
            let holds = self.flow_controller.queues.lock().levels.resume(&self.flow.level);
            self.holds.store(holds, Relaxed);
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.vacate();
    }
}

/// A queued request. Dropping it removes it from the queue, or releases its seat if it has just got one.
struct Waiting<'a> {
    flow_controller: &'a FlowController,
    flow: &'a Flow,
    ticket: u64,
    /// The outcome that is counted when the wait ends.
    outcome: &'static str,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut queues = self.flow_controller.queues.lock();
        queues.count(self.flow, self.outcome);
        if self.outcome == "dispatched" {
            return;
        }
        queues.waiting.remove(&self.ticket);
        if !queues.levels.cancel(&self.flow.level, self.ticket) {
            queues.leave(&self.flow.level);
        }
    }
}

impl FlowController {
    pub(crate) fn new(limits: &ServingLimits) -> Self {
        let mut defaults = kubeschema::startup_objects();
        let mut of = |resource: &str| defaults.remove(resource).unwrap_or_default();
        let levels = of(LEVELS);
        Self {
            schemas: RwLock::new(FlowSchemas::new(of(SCHEMAS), &levels)),
            queues: Mutex::new(QueueSet {
                levels: PriorityLevels::new(limits.max_reads + limits.max_writes, &levels),
                ..QueueSet::default()
            }),
            max_wait: limits.request_timeout / 4,
        }
    }

    /// Waits for a seat, which the request holds while it runs.
    ///
    /// # Errors
    /// 429 when the queues are full or the wait times out.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        user: &UserInfo,
        info: &RequestInfo,
    ) -> Result<Seat, ApiError> {
        let request = FlowRequest {
            user: user.subject(),
            info,
        };
        let flow = self.schemas.read().classify(&request);
        let rejected = || ApiError::too_many_requests("Too many requests, please try again later.", 1);
        let seat = |flow: Flow, holds: bool| Seat {
            flow_controller: Arc::clone(self),
            flow,
            is_limited: holds,
            holds: holds.into(),
        };
        // `system:masters` is always exempt, so that administrators can repair a bad configuration.
        if user.in_group("system:masters") {
            return Ok(seat(flow, false));
        }
        let (mut waiting, turn) = {
            let mut queues = self.queues.lock();
            queues.next_ticket += 1;
            let ticket = queues.next_ticket;
            match queues.levels.enter(&flow.level, flow.hash, ticket) {
                Admission::Exempt => return Ok(seat(flow, false)),
                Admission::Execute => {
                    queues.count(&flow, "dispatched");
                    return Ok(seat(flow, true));
                }
                Admission::Rejected => {
                    queues.count(&flow, "queue-full");
                    return Err(rejected());
                }
                Admission::Queued => {
                    let (wake, turn) = oneshot::channel();
                    queues.waiting.insert(ticket, wake);
                    let waiting = Waiting {
                        flow_controller: self,
                        flow: &flow,
                        ticket,
                        outcome: "cancelled",
                    };
                    (waiting, turn)
                }
            }
        };
        let served = matches!(tokio::time::timeout(self.max_wait, turn).await, Ok(Ok(())));
        waiting.outcome = if served { "dispatched" } else { "time-out" };
        drop(waiting);
        if served {
            Ok(seat(flow, true))
        } else {
            Err(rejected())
        }
    }

    /// Watches the FlowSchemas and PriorityLevelConfigurations until dropped.
    pub(crate) async fn run(&self, state: &State) {
        loop {
            if let (Some((mut schemas, schema_objects)), Some((mut levels, level_objects))) =
                (subscribe(state, SCHEMAS).await, subscribe(state, LEVELS).await)
            {
                // The defaults apply until the start-up objects have been created.
                if !schema_objects.is_empty() && !level_objects.is_empty() {
                    self.queues.lock().prune_counts(&schema_objects, &level_objects);
                    *self.schemas.write() = FlowSchemas::new(schema_objects, &level_objects);
                    self.queues.lock().levels.configure(&level_objects);
                }
                tokio::select! {
                    biased;
                    _ = schemas.queue.recv() => {}
                    _ = levels.queue.recv() => {}
                }
            }
            // The pause batches several changes into one reconfiguration.
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Writes upstream's `apiserver_flowcontrol_*` metrics.
    pub(crate) fn write_metrics(&self, all: &mut Exposition) {
        let queues = self.queues.lock();
        for (level, running, waiting, seats) in queues.levels.stats() {
            let labels = Labels::new(&[("priority_level", level)]);
            all.gauge(
                "apiserver_flowcontrol_current_executing_requests",
                &labels,
                running,
            );
            all.gauge("apiserver_flowcontrol_current_inqueue_requests", &labels, waiting);
            all.gauge("apiserver_flowcontrol_nominal_limit_seats", &labels, seats);
        }
        for ((level, schema, outcome), count) in &queues.counts {
            let labels = Labels::new(&[("priority_level", level), ("flow_schema", schema)]);
            if *outcome == "dispatched" {
                all.counter("apiserver_flowcontrol_dispatched_requests_total", &labels, *count);
            } else {
                let labels = labels.with("reason", outcome);
                all.counter("apiserver_flowcontrol_rejected_requests_total", &labels, *count);
            }
        }
    }
}

async fn subscribe(state: &State, resource: &str) -> Option<(Subscription, Vec<Value>)> {
    let cache = state.filled(GROUP, resource).await.ok()?;
    let mut subscription = cache.subscribe(Start::Snapshot, Filter::default()).ok()?;
    let present = std::mem::take(&mut subscription.initial).into_iter();
    let objects = present.filter_map(|(_, event)| Some(event.current.as_ref()?.value()));
    let objects = objects.collect();
    Some((subscription, objects))
}

#[cfg(test)]
mod tests {
    use super::FlowController;
    use crate::config::ServingLimits;
    use crate::user::UserInfo;
    use apiserver_core::RequestInfo;
    use std::sync::Arc;
    use std::time::Duration;

    fn member(name: &str, group: &str) -> UserInfo {
        UserInfo {
            username: name.to_owned(),
            groups: vec![group.to_owned(), "system:authenticated".to_owned()],
            ..UserInfo::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_waits_while_nodes_and_administrators_pass() {
        let limits = ServingLimits {
            max_reads: 1,
            max_writes: 0,
            ..ServingLimits::default()
        };
        let flow_controller = Arc::new(FlowController::new(&limits));
        let write = RequestInfo::read("POST", "/api/v1/namespaces/default/pods", "").expect("a request");
        let ann = member("ann", "people");
        let node = member("system:node:n", "system:nodes");
        // Every level has one seat of its own, and global-default may borrow.
        let mut held = Vec::new();
        while let Ok(seat) =
            tokio::time::timeout(Duration::from_millis(1), flow_controller.enter(&ann, &write)).await
        {
            held.push(seat.expect("a place"));
            assert!(held.len() < 10);
        }
        assert!(flow_controller.enter(&node, &write).await.is_ok());
        assert!(
            flow_controller
                .enter(&member("root", "system:masters"), &write)
                .await
                .is_ok()
        );
        let waiting = tokio::spawn({
            let flow_controller = Arc::clone(&flow_controller);
            let ann = ann.clone();
            let write = write.clone();
            async move { flow_controller.enter(&ann, &write).await.map(drop) }
        });
        tokio::task::yield_now().await;
        drop(held.pop());
        waiting.await.expect("no panic").expect("its turn came");
        held.push(flow_controller.enter(&ann, &write).await.expect("a place"));
        let rejected = flow_controller
            .enter(&ann, &write)
            .await
            .map(drop)
            .expect_err("nobody leaves");
        assert_eq!(rejected.code, 429);
        let dump = flow_controller.dump_priority_levels();
        let header = "PriorityLevelName, ActiveQueues, IsIdle, IsQuiescing, WaitingRequests, ExecutingRequests, \
                      DispatchedRequests, RejectedRequests, TimedoutRequests, CancelledRequests\n";
        assert!(dump.starts_with(header), "{dump}");
        let row = dump.lines().find(|row| row.starts_with("global-default,    0,"));
        let row = row.expect("a row for each level").replace(' ', "");
        let running = held.len();
        let dispatched = held.len() + 2;
        assert_eq!(
            row,
            format!("global-default,0,false,false,0,{running},{dispatched},2,1,1")
        );
        drop(held);
        let mut all = super::Exposition::default();
        flow_controller.write_metrics(&mut all);
        let text = all.into_text();
        assert!(
            text.contains("current_executing_requests{priority_level=\"global-default\"} 0"),
            "{text}"
        );
        assert!(
            text.contains("flow_schema=\"global-default\",reason=\"time-out\"} 1"),
            "{text}"
        );
    }
}
