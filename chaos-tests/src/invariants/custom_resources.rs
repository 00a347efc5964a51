//! Custom resources: each object matches its schema, no object is created while its webhook doesn't respond,
//! and concurrent requests don't exceed a quota.
//!
//! Source: `docs/reference/access-authn-authz/extensible-admission-controllers` (`failurePolicy`),
//! `docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions` (pruning, defaulting) and
//! `docs/concepts/policy/resource-quotas` of Kubernetes. After a fault, a quota can be exceeded, upstream
//! too: usage may be counted again before an object that was just charged exists.

use super::{Change, text};
use crate::users::{BERTHS, FLAG, INSPECTED, PLACES};
use chaos_store::{Violation, patience};
use std::collections::BTreeSet;
use std::time::Duration;

const BOATS: &str = "/registry/sea.example.com/boats/";
const HARBOUR: &str = "/registry/admissionregistration.k8s.io/validatingwebhookconfigurations/harbour";
/// The time within which every API server knows a new webhook.
const KNOWN: Duration = Duration::from_secs(3);

/// `troubled_at`: when the first fault happened.
pub(super) fn check(changes: &[Change], troubled_at: Option<Duration>) -> Result<(), Violation> {
    let untroubled = |at: Duration| troubled_at.is_none_or(|trouble| at < trouble);
    let mut there = BTreeSet::new();
    let mut guarded_at = None;
    for change in changes {
        if change.key == HARBOUR && change.before.is_none() {
            guarded_at = Some(change.at + patience(KNOWN, 2));
        }
        if !change.is_of(BOATS) {
            continue;
        }
        let Some(boat) = &change.after else {
            there.remove(&change.key);
            continue;
        };
        there.insert(&change.key);
        let broken = |invariant: &str, what: String| {
            let at = format!("revision {}: {}", change.revision, change.key);
            Err(Violation::safety(invariant, format!("{at}: {what}")))
        };
        if text(boat, "/spec/flag") != FLAG || boat.pointer("/spec/ballast").is_some() {
            return broken("a custom resource matches its schema", boat.to_string());
        }
        let label = format!("/metadata/labels/{INSPECTED}");
        // Once every server knows the webhook, none forgets it.
        let guarded = guarded_at.is_some_and(|known| untroubled(known) && change.at > known);
        if guarded && change.before.is_none() && !text(boat, &label).is_empty() {
            let what = "its webhook never responds".to_owned();
            return broken("no object is created without its webhook's response", what);
        }
        if untroubled(change.at) && there.len() > PLACES {
            let what = format!("{} boats, {BERTHS} allows {PLACES}", there.len());
            return broken("concurrent requests don't exceed a quota", what);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn change(second: u64, key: &str, after: Option<Value>) -> Change {
        Change {
            revision: 1,
            at: Duration::from_secs(second),
            key: key.to_owned(),
            before: None,
            after,
        }
    }

    fn boat(second: u64, name: &str, labels: &Value) -> Change {
        let boat = json!({"metadata": {"labels": labels}, "spec": {"flag": FLAG}});
        change(second, &format!("{BOATS}default/{name}"), Some(boat))
    }

    #[test]
    fn each_violation_is_detected() {
        let harbour = || change(0, HARBOUR, Some(json!({})));
        let plain = json!({});
        let four = || -> Vec<Change> { ["a", "b", "c", "d"].map(|name| boat(9, name, &plain)).into() };
        assert!(check(&four()[..3], None).is_ok());
        assert!(check(&four(), None).is_err());
        let trouble = Some(Duration::from_secs(8));
        assert!(check(&four(), trouble).is_ok());
        let inspected = json!({INSPECTED: "yes"});
        assert!(check(&[harbour(), boat(2, "a", &inspected)], None).is_ok());
        assert!(check(&[harbour(), boat(9, "a", &inspected)], trouble).is_err());
        let raw = json!({"spec": {"ballast": 1}});
        assert!(check(&[change(9, &format!("{BOATS}default/a"), Some(raw))], None).is_err());
    }
}
