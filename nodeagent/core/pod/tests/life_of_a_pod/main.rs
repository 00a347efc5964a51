//! Scenarios for the pod state machine: a pod, a fake runtime that executes every action, and the actions
//! that are planned.

mod configuration;
mod fields;
mod resizing;
mod restarts;
mod starting;
mod status;
mod stopping;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use nodeagent_pod_core::{
    Action, ContainerState, ObservedContainer, ObservedSandbox, Plan, PodEvent, PodModel, PodObservation,
    PodState, StatusInputs, plan,
};
use serde_json::{Value, json};
use std::sync::Arc;

// The tests reuse its compiled decoders.
use kubekinds as _;

/// One pod on a node whose runtime executes actions at once, so that scenarios test only the plan.
struct Story {
    pod: Value,
    /// The pod before a resize that is pending.
    granted: Option<Pod>,
    observed: PodObservation,
    state: PodState,
    now: Timestamp,
    status: PodStatus,
    events: Vec<PodEvent>,
}

impl Story {
    fn new(spec: Value) -> Self {
        Self {
            pod: json!({
                "metadata": {"name": "p", "namespace": "d", "uid": "u", "generation": 1},
                "spec": spec,
            }),
            granted: None,
            observed: PodObservation::default(),
            state: PodState::default(),
            now: "2026-01-01T00:00:00Z".parse().expect("a time"),
            status: PodStatus::default(),
            events: Vec::new(),
        }
    }

    fn model(&self) -> PodModel {
        let mut pod: Pod = serde_json::from_value(self.pod.clone()).expect("a pod");
        pod.status = Some(self.status.clone());
        match &self.granted {
            Some(granted) => PodModel::with_resources_of(Arc::new(pod), granted),
            None => PodModel::new(Arc::new(pod)),
        }
    }

    fn pass(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    fn step(&mut self) -> Plan {
        let inputs = StatusInputs {
            host_ips: vec!["10.200.0.11".to_owned()],
            runtime_name: "containerd".to_owned(),
        };
        let plan = plan(&self.model(), &self.observed, &mut self.state, &inputs, self.now);
        self.status = plan.status.clone();
        self.events.extend_from_slice(&plan.events);
        plan
    }

    /// Executes the planned actions until there are none. Returns them as short descriptions.
    fn settle(&mut self) -> Vec<String> {
        let mut said = Vec::new();
        for _ in 0..30 {
            let actions = self.step().actions;
            if actions.is_empty() {
                return said;
            }
            for action in actions {
                said.push(self.perform(action));
            }
        }
        panic!("the plan never comes to rest: {said:?}");
    }

    fn perform(&mut self, action: Action) -> String {
        match action {
            Action::CreateSandbox { attempt } => {
                self.state.busy.remove("sandbox");
                self.observed.sandboxes.push(ObservedSandbox {
                    id: format!("s{attempt}"),
                    attempt,
                    ready: true,
                    created_at: self.now,
                    ips: vec!["10.244.1.5".to_owned()],
                });
                format!("sandbox {attempt}")
            }
            Action::StartContainer {
                name,
                attempt,
                sandbox_id,
            } => {
                self.state.starting.remove(&name);
                let hash = self
                    .model()
                    .container(&name)
                    .map(|c| c.hash())
                    .unwrap_or_default();
                self.observed.containers.push(ObservedContainer {
                    id: format!("{name}-{attempt}"),
                    sandbox_id,
                    attempt,
                    state: ContainerState::Running,
                    created_at: self.now,
                    started_at: Some(self.now),
                    finished_at: None,
                    exit_code: 0,
                    reason: String::new(),
                    message: String::new(),
                    image: "busybox:1".to_owned(),
                    image_id: "sha256:1".to_owned(),
                    spec_hash: hash,
                    user: None,
                    name: name.clone(),
                });
                format!("start {name} {attempt}")
            }
            Action::StopContainer {
                id, grace_seconds, ..
            } => {
                self.exit(&id, 137);
                format!("stop {id} {grace_seconds}")
            }
            Action::PreStop { id, .. } => {
                let said = format!("hook {id}");
                self.state.hooks.insert(id, true);
                said
            }
            Action::ResizePod(step) => {
                self.state.resized(None, Ok(step.to));
                "resize pod".to_owned()
            }
            Action::Resize { id, step, .. } => {
                self.state.resized(Some(id.clone()), Ok(step.to));
                format!("resize {id}")
            }
            Action::StopSandbox { id } => {
                self.state.stopped_sandboxes.insert(id.clone());
                self.state.busy.remove(&id);
                for sandbox in self.observed.sandboxes.iter_mut().filter(|s| s.id == id) {
                    sandbox.ready = false;
                }
                format!("stop sandbox {id}")
            }
            Action::RemoveContainer { id } => {
                self.state.busy.remove(&id);
                self.observed.containers.retain(|c| c.id != id);
                format!("remove {id}")
            }
            Action::RemoveSandbox { id } => {
                self.state.busy.remove(&id);
                self.observed.sandboxes.retain(|s| s.id != id);
                format!("remove sandbox {id}")
            }
            Action::ReleaseVolumes => "release volumes".to_owned(),
            Action::UnmountClaims => "unmount claims".to_owned(),
            Action::Finalize => "finalize".to_owned(),
        }
    }

    fn exit(&mut self, id: &str, code: i32) {
        let now = self.now;
        let container = self.observed.containers.iter_mut().find(|c| c.id == id);
        let container = container.expect("a container");
        container.state = ContainerState::Exited;
        container.exit_code = code;
        container.finished_at = Some(now);
    }

    fn reasons(&self) -> Vec<&str> {
        self.events.iter().map(|event| event.reason).collect()
    }

    fn phase(&self) -> &str {
        self.status.phase.as_deref().unwrap_or_default()
    }

    fn condition(&self, type_: &str) -> &str {
        let conditions = self.status.conditions.iter().flatten();
        conditions
            .filter(|c| c.type_ == type_)
            .map(|c| c.status.as_str())
            .next()
            .unwrap_or("absent")
    }

    fn waiting_reason(&self, index: usize) -> Option<String> {
        let status = &self.status.container_statuses.as_ref()?[index];
        status.state.as_ref()?.waiting.as_ref()?.reason.clone()
    }
}

fn one(extra: Value) -> Value {
    let mut spec = json!({"containers": [{"name": "c", "image": "busybox:1"}]});
    if let (Some(spec), Value::Object(extra)) = (spec.as_object_mut(), extra) {
        spec.extend(extra);
    }
    spec
}

impl Story {
    fn reported(&self, pointer: &str) -> Value {
        json!(self.status).pointer(pointer).cloned().unwrap_or_default()
    }
}
