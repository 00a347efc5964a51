//! The events about changes of the node's state. Follows `pkg/kubelet/nodestatus/setters.go` (1.36).

use k8s_openapi::api::core::v1::{Node, NodeStatus};

/// Each condition, with the reasons of its events when it becomes true and false.
const CONDITIONS: [(&str, &str, &str); 4] = [
    (
        "MemoryPressure",
        "NodeHasInsufficientMemory",
        "NodeHasSufficientMemory",
    ),
    ("DiskPressure", "NodeHasDiskPressure", "NodeHasNoDiskPressure"),
    ("PIDPressure", "NodeHasInsufficientPID", "NodeHasSufficientPID"),
    ("Ready", "NodeReady", "NodeNotReady"),
];

/// Returns the reasons of the events for a new status. In the first one, the absence of pressure is no news.
pub(super) fn for_conditions(old: Option<&NodeStatus>, new: &NodeStatus) -> Vec<&'static str> {
    let mut reasons = Vec::new();
    for (kind, if_true, if_false) in CONDITIONS {
        let holds = |status: &NodeStatus| {
            let mut all = status.conditions.iter().flatten();
            all.any(|one| one.type_ == kind && one.status == "True")
        };
        let is_true = holds(new);
        if old.map_or(is_true || kind == "Ready", |old| holds(old) != is_true) {
            reasons.push(if is_true { if_true } else { if_false });
        }
    }
    reasons
}

/// Returns the reason of the event if the node has been cordoned or uncordoned, and updates `is_cordoned`.
pub(super) fn for_cordon(is_cordoned: &mut bool, stored: Option<&Node>) -> Option<&'static str> {
    let now = stored?.spec.as_ref()?.unschedulable == Some(true);
    let reason = if now {
        "NodeNotSchedulable"
    } else {
        "NodeSchedulable"
    };
    (std::mem::replace(is_cordoned, now) != now).then_some(reason)
}

/// Returns the new boot ID if the stored status is from an earlier boot.
pub(super) fn reboot(stored: &NodeStatus, new: &NodeStatus) -> Option<String> {
    let old = stored.node_info.as_ref()?;
    let new = new.node_info.as_ref()?;
    (!old.boot_id.is_empty() && old.boot_id != new.boot_id).then(|| new.boot_id.clone())
}

#[cfg(test)]
mod tests {
    use super::{Node, NodeStatus, for_conditions, for_cordon, reboot};
    use serde_json::{from_value, json};

    #[test]
    fn only_a_change_of_a_condition_is_an_event() {
        let [calm, full] = ["False", "True"].map(|disk| {
            let all = json!([{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": disk}]);
            from_value::<NodeStatus>(json!({"conditions": all})).unwrap()
        });
        assert_eq!(for_conditions(None, &calm), ["NodeReady"]);
        assert_eq!(for_conditions(Some(&calm), &full), ["NodeHasDiskPressure"]);
        assert_eq!(for_conditions(Some(&full), &calm), ["NodeHasNoDiskPressure"]);
    }

    #[test]
    fn a_cordon_and_its_end_are_told_once() {
        let mut is_cordoned = false;
        let told = [false, true, true, false].map(|flag| {
            let node: Node = from_value(json!({"spec": {"unschedulable": flag}})).unwrap();
            for_cordon(&mut is_cordoned, Some(&node))
        });
        assert_eq!(
            told,
            [None, Some("NodeNotSchedulable"), None, Some("NodeSchedulable")]
        );
    }

    #[test]
    fn a_first_boot_is_no_reboot() {
        let status = |id: &str| from_value::<NodeStatus>(json!({"nodeInfo": {"bootID": id}})).unwrap();
        let found = ["", "a", "b"].map(|old| reboot(&status(old), &status("b")));
        assert_eq!(found, [None, Some("b".to_owned()), None]);
    }
}
