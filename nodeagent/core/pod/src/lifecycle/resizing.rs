//! Plans a granted resize, one change at a time. Follows `doPodResizeAction` in
//! `pkg/kubelet/kuberuntime` (1.36).
//!
//! Memory comes before CPU. The containers never exceed their pod: it grows first and shrinks last, and
//! containers that shrink come before those that grow.

use super::starting::stop;
use super::{Action, StopCause, Wake};
use crate::container::{limited, requested};
use crate::observation::{ObservedContainer, PodObservation};
use crate::pod_model::{PodContainer, PodModel};
use crate::pod_state::PodState;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceRequirements;
use kuberules::resources::Side;
use quantity::milli;
use std::cmp::Ordering;

/// The resources of a container, or the totals of a pod, before and after one change.
#[derive(Debug, Clone, PartialEq)]
pub struct ResizeStep {
    pub from: ResourceRequirements,
    pub to: ResourceRequirements,
}

impl ResizeStep {
    pub fn lowers_memory_limit(&self) -> bool {
        self.direction("memory", Side::Limits).is_lt()
    }

    fn direction(&self, resource: &str, side: Side) -> Ordering {
        let amount = |all: &ResourceRequirements| match side {
            Side::Requests => requested(Some(all), resource).map_or(0, milli),
            Side::Limits => limited(Some(all), resource)
                .map(milli)
                .filter(|limit| *limit > 0)
                .unwrap_or(i64::MAX),
        };
        amount(&self.to).cmp(&amount(&self.from))
    }

    /// A changed limit counts more than a changed request.
    fn overall(&self, resource: &str) -> Ordering {
        self.direction(resource, Side::Limits)
            .then(self.direction(resource, Side::Requests))
    }

    /// Returns the part of this step that changes these sides of one resource.
    fn part(&self, resource: &str, sides: &[Side]) -> Self {
        let mut to = self.from.clone();
        for side in sides {
            let (list, wanted) = match side {
                Side::Requests => (&mut to.requests, &self.to.requests),
                Side::Limits => (&mut to.limits, &self.to.limits),
            };
            match wanted.as_ref().and_then(|wanted| wanted.get(resource)) {
                Some(amount) => list
                    .get_or_insert_default()
                    .insert(resource.to_owned(), amount.clone()),
                None => list.as_mut().and_then(|list| list.remove(resource)),
            };
        }
        Self {
            from: self.from.clone(),
            to,
        }
    }
}

/// A running container that doesn't have the resources of its spec.
struct Behind<'a> {
    container: &'a PodContainer,
    running: &'a ObservedContainer,
    whole: ResizeStep,
}

impl Behind<'_> {
    fn needs_restart(&self) -> bool {
        let mut policies = self.container.spec.resize_policy.iter().flatten();
        policies.any(|policy| {
            policy.restart_policy == "RestartContainer" && self.whole.overall(&policy.resource_name).is_ne()
        })
    }
}

pub(super) fn plan(
    model: &PodModel,
    observed: &PodObservation,
    state: &mut PodState,
    now: Timestamp,
    actions: &mut Vec<Action>,
    wake: &mut Wake,
) {
    if state.resize_pending.is_some() || state.is_resizing {
        return;
    }
    let behind = behind(model, observed, state);
    if behind.is_empty() && state.pod_resources.as_ref() == Some(model.totals()) {
        state.resize_waiting = None;
        return;
    }
    for one in behind.iter().filter(|one| one.needs_restart()) {
        stop(model, state, one.running, StopCause::Resized, now, actions);
    }
    if behind
        .iter()
        .any(|one| state.stopping.contains_key(&one.running.id))
    {
        return;
    }
    let Some(from) = state.pod_resources.clone() else {
        return;
    };
    let pod = ResizeStep {
        from,
        to: model.totals().clone(),
    };
    match (
        next("memory", &pod, &behind).or_else(|| next("cpu", &pod, &behind)),
        &state.resize_waiting,
    ) {
        (Some(_), Some(waiting)) if waiting.retry_at > now => wake.at(waiting.retry_at, now),
        (Some(action), _) => {
            state.is_resizing = true;
            actions.push(action);
        }
        // What still differs is in no cgroup.
        (None, _) => {
            (state.pod_resources, state.resize_waiting) = (Some(pod.to), None);
            for one in behind {
                state
                    .resources
                    .insert(one.running.id.clone(), one.container.spec.resources.clone());
            }
        }
    }
}

fn behind<'a>(model: &'a PodModel, observed: &'a PodObservation, state: &PodState) -> Vec<Behind<'a>> {
    let all = model.containers.iter().filter_map(|container| {
        let running = observed.latest(container.name()).filter(|c| c.is_running())?;
        let wanted = &container.spec.resources;
        let has = state.resources.get(&running.id).filter(|has| *has != wanted)?;
        let whole = ResizeStep {
            from: has.clone().unwrap_or_default(),
            to: wanted.clone().unwrap_or_default(),
        };
        Some(Behind {
            container,
            running,
            whole,
        })
    });
    all.collect()
}

fn next(resource: &str, pod: &ResizeStep, behind: &[Behind<'_>]) -> Option<Action> {
    let pod_step = |side: Side, direction: Ordering| {
        let is_in_cgroup = resource == "cpu" || matches!(side, Side::Limits);
        (is_in_cgroup && pod.direction(resource, side) == direction)
            .then(|| Action::ResizePod(pod.part(resource, &[side])))
    };
    let shrinking = behind.iter().rfind(|one| one.whole.overall(resource).is_lt());
    let growing = behind.iter().find(|one| one.whole.overall(resource).is_gt());
    let container_step = shrinking.or(growing).map(|one| Action::Resize {
        id: one.running.id.clone(),
        name: one.running.name.clone(),
        step: one.whole.part(resource, &[Side::Limits, Side::Requests]),
    });
    // A first CPU limit can't be below that of a container, because there is none.
    let is_first_limit = resource == "cpu" && limited(Some(&pod.from), resource).is_none();
    pod_step(
        Side::Limits,
        if is_first_limit {
            Ordering::Less
        } else {
            Ordering::Greater
        },
    )
    .or_else(|| pod_step(Side::Requests, Ordering::Greater))
    .or(container_step)
    .or_else(|| pod_step(Side::Requests, Ordering::Less))
    .or_else(|| pod_step(Side::Limits, Ordering::Less))
}
