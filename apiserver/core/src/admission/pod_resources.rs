//! The requests and limits of a whole pod (`component-helpers/resource/helpers.go`, `PodRequests` and `PodLimits`).

use crate::tree;
use quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) type Amounts = BTreeMap<String, Quantity>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Requests,
    Limits,
}

impl Side {
    fn field(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Limits => "limits",
        }
    }
}

/// Parses the map of resource quantities at `path`, skipping invalid ones.
pub(super) fn amounts(object: &Value, path: &[&str]) -> Amounts {
    let map = tree::map(object, path).into_iter().flatten();
    map.filter_map(|(name, amount)| Some((name.clone(), Quantity::from_value(amount).ok()?)))
        .collect()
}

/// Returns the total requests or limits in the pod's spec, without its overhead.
pub(super) fn specified(pod: &Value, side: Side) -> Amounts {
    total(pod, side, |_, container| {
        amounts(container, &["resources", side.field()])
    })
}

/// Returns the pod's effective requests or limits, including overhead. During a resize, the greater of the desired and
/// the actual amounts is used.
pub(super) fn effective(pod: &Value, side: Side) -> Amounts {
    let infeasible = tree::list(pod, &["status", "conditions"])
        .iter()
        .any(|condition| {
            tree::text(condition, &["type"]) == "PodResizePending"
                && tree::text(condition, &["reason"]) == "Infeasible"
        });
    let mut total = total(pod, side, |statuses, container| {
        let requested = amounts(container, &["resources", side.field()]);
        let name = tree::text(container, &["name"]);
        let status = tree::list(pod, &["status", statuses])
            .iter()
            .find(|status| tree::text(status, &["name"]) == name);
        let Some(status) = status.filter(|status| tree::at(status, &["resources"]).is_some()) else {
            return requested;
        };
        let mut effective = if infeasible { Amounts::new() } else { requested };
        raise(&mut effective, amounts(status, &["resources", side.field()]));
        if side == Side::Requests {
            raise(&mut effective, amounts(status, &["allocatedResources"]));
        }
        effective
    });
    for (name, amount) in amounts(pod, &["spec", "overhead"]) {
        let limited = total.get(&name).is_some_and(|limit| !limit.is_zero());
        if side == Side::Requests || limited {
            add(&mut total, Amounts::from([(name, amount)]));
        }
    }
    total
}

/// Sums resources over containers and sidecars. If an init container plus the sidecars started before it needs more,
/// that amount is used. Pod-level resources override both.
fn total(pod: &Value, side: Side, of: impl Fn(&'static str, &Value) -> Amounts) -> Amounts {
    let mut total = Amounts::new();
    for container in tree::list(pod, &["spec", "containers"]) {
        add(&mut total, of("containerStatuses", container));
    }
    let (mut sidecars, mut initial) = (Amounts::new(), Amounts::new());
    for container in tree::list(pod, &["spec", "initContainers"]) {
        let own = of("initContainerStatuses", container);
        if tree::text(container, &["restartPolicy"]) == "Always" {
            add(&mut total, own.clone());
            add(&mut sidecars, own);
            raise(&mut initial, sidecars.clone());
        } else {
            let mut needed = sidecars.clone();
            add(&mut needed, own);
            raise(&mut initial, needed);
        }
    }
    raise(&mut total, initial);
    for (name, amount) in amounts(pod, &["spec", "resources", side.field()]) {
        if is_pod_level(&name) {
            total.insert(name, amount);
        }
    }
    total
}

/// Whether the resource can be set at pod level.
fn is_pod_level(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Whether the pod sets pod-level resources, in which case its containers don't have to set any.
pub(super) fn has_pod_level_resources(pod: &Value) -> bool {
    ["requests", "limits"].into_iter().any(|side| {
        let requested = tree::map(pod, &["spec", "resources", side]).into_iter().flatten();
        requested.into_iter().any(|(name, _)| is_pod_level(name))
    })
}

pub(super) fn add(total: &mut Amounts, more: Amounts) {
    for (name, amount) in more {
        let sum = total.get(&name).map_or(amount, |so_far| *so_far + amount);
        total.insert(name, sum);
    }
}

fn raise(total: &mut Amounts, least: Amounts) {
    for (name, amount) in least {
        if total.get(&name).is_none_or(|so_far| *so_far < amount) {
            total.insert(name, amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Side, effective, specified};
    use serde_json::{Value, json};

    fn shown(amounts: &super::Amounts) -> Vec<String> {
        amounts
            .iter()
            .map(|(name, amount)| format!("{name}={amount}"))
            .collect()
    }

    fn container(name: &str, cpu: &str, sidecar: bool) -> Value {
        let mut container = json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
        if sidecar {
            container["restartPolicy"] = json!("Always");
        }
        container
    }

    #[test]
    fn sidecars_add_up_and_init_containers_set_the_least() {
        let mut pod = json!({"spec": {"containers": [container("a", "1", false)], "initContainers": [
            container("early", "3", false), container("side", "500m", true), container("late", "2", false)],
            "overhead": {"cpu": "250m", "memory": "1Mi"}}});
        assert_eq!(shown(&specified(&pod, Side::Requests)), ["cpu=3"]);
        pod["spec"]["initContainers"][2]["resources"]["requests"]["cpu"] = json!("2750m");
        assert_eq!(shown(&specified(&pod, Side::Requests)), ["cpu=3250m"]);
        assert_eq!(
            shown(&effective(&pod, Side::Requests)),
            ["cpu=3500m", "memory=1Mi"]
        );
        pod["spec"]["resources"] = json!({"requests": {"cpu": "4"}});
        assert_eq!(shown(&specified(&pod, Side::Requests)), ["cpu=4"]);
        assert!(effective(&pod, Side::Limits).is_empty());
    }

    #[test]
    fn a_pod_that_shrinks_holds_the_old_amount_until_it_has_the_new() {
        let mut pod = json!({"spec": {"containers": [container("a", "1", false)]}, "status": {"containerStatuses": [
            {"name": "a", "resources": {"requests": {"cpu": "2"}}, "allocatedResources": {"cpu": "1"}}]}});
        assert_eq!(shown(&effective(&pod, Side::Requests)), ["cpu=2"]);
        assert_eq!(shown(&specified(&pod, Side::Requests)), ["cpu=1"]);
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("9");
        pod["status"]["conditions"] = json!([{"type": "PodResizePending", "reason": "Infeasible"}]);
        assert_eq!(shown(&effective(&pod, Side::Requests)), ["cpu=2"]);
    }
}
