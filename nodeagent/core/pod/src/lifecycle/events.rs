//! The events that follow from a pod's state, and not from an action.

use crate::go_json::object;
use crate::observation::PodObservation;
use crate::pod_model::PodModel;
use crate::pod_state::{PodEvent, PodState, ResizeReport};
use crate::status::{RESIZING, resizing};
use k8s_openapi::api::core::v1::{Container, Pod};
use serde_json::{Value, json};

/// Records each new stage of a resize. Follows `pkg/kubelet/events/resize.go` (1.36).
pub(super) fn follow_resize(model: &PodModel, observed: &PodObservation, state: &mut PodState) {
    let generation = model.pod.metadata.generation.unwrap_or(0);
    let progress = resizing(model, observed, state);
    let report = &mut state.resize_report;
    let events = &mut state.events;
    if let Some(pending) = &state.resize_pending {
        if report.deferred.replace(generation) != Some(generation) {
            let text = summary(&pending.reason, &model.pod, generation, Some(&pending.message));
            events.push(PodEvent::warning("ResizeDeferred", text));
        }
        return;
    }
    if progress.is_some() && report.started.is_none() {
        // An earlier agent may have started it.
        let mut conditions = model
            .pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        report.started = conditions
            .find(|c| c.type_ == RESIZING)
            .and_then(|c| c.observed_generation);
        report.is_granted |= report.started.is_none();
    }
    let pod = &model.allocated;
    if report.is_granted {
        *report = ResizeReport {
            started: Some(generation),
            ..ResizeReport::default()
        };
        events.push(PodEvent::normal(
            "ResizeStarted",
            summary("started", pod, generation, None),
        ));
    }
    let Some(started) = report.started else { return };
    match progress {
        Some(Some(error)) if report.error.as_ref() != Some(&error) => {
            events.push(PodEvent::warning(
                "ResizeError",
                summary("error", pod, started, Some(&error)),
            ));
            report.error = Some(error);
        }
        None if state.starting.is_empty() => {
            *report = ResizeReport::default();
            events.push(PodEvent::normal(
                "ResizeCompleted",
                summary("completed", pod, started, None),
            ));
        }
        _ => {}
    }
}

fn summary(stage: &str, pod: &Pod, generation: i64, error: Option<&str>) -> String {
    let list = |containers: &Vec<Container>| -> Vec<Value> {
        let entry =
            |c: &Container| json!({"name": c.name, "resources": c.resources.clone().unwrap_or_default()});
        containers.iter().map(entry).collect()
    };
    let spec = pod.spec.as_ref();
    let init = spec.and_then(|spec| spec.init_containers.as_ref()).map(list);
    let regular = spec.map(|spec| list(&spec.containers));
    let all =
        json!({"initContainers": init, "containers": regular, "generation": generation, "error": error});
    let all = object(&all, &["initContainers", "containers", "generation", "error"]);
    format!("Pod resize {stage}: {all}")
}
