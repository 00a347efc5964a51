//! The rule for a control plane that has fewer machines than it should, or whose store is moving.

use crate::finding::Finding;

/// The name of the rule.
pub const SIZE: &str = "size";

#[derive(Debug, Clone, Copy, Default)]
pub struct Count {
    pub present: usize,
    pub wanted: usize,
}

#[derive(Debug, Clone, Default)]
pub struct Facts {
    pub servers: Count,
    pub store_machines: Count,
    /// The names of the servers that should have a member of the store, but have none.
    pub lacking_member: Vec<String>,
    /// The value of `--to` of an unfinished move.
    pub moving_to: Option<String>,
}

pub fn check(facts: &Facts) -> Option<Finding> {
    let mut lacks = Vec::new();
    let mut remedies = Vec::new();
    for (count, what, flag) in [
        (facts.servers, "servers", "--server"),
        (facts.store_machines, "store machines", "--store"),
    ] {
        if count.present < count.wanted {
            lacks.push(format!("it has {} of {} {what}", count.present, count.wanted));
            remedies.push(format!("Add the missing {what} with `trireme join {flag}`."));
        }
    }
    if !lacks.is_empty() {
        remedies.push("If the cluster is meant to stay smaller, run `trireme store shrink`.".to_owned());
    }
    if !facts.lacking_member.is_empty() {
        lacks.push(format!(
            "the store has no member on {}",
            facts.lacking_member.join(", ")
        ));
        remedies.push("`trireme store move --to stacked` gives each server a member.".to_owned());
    }
    let finding = if lacks.is_empty() {
        let to = facts.moving_to.as_ref()?;
        let remedy =
            format!("`trireme store move --to {to}` shows the progress, or what the move waits for.");
        Finding::warning(
            SIZE,
            &format!("The store is moving to the topology {to}."),
            &remedy,
        )
    } else {
        let cause = format!("The cluster is below its size: {}.", lacks.join(", and "));
        Finding::failing(SIZE, &cause, &remedies.join(" "))
    };
    Some(finding.for_cluster())
}
