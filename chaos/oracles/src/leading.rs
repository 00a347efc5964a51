//! Only one scheduler and one controller manager act: a lease changes hands only after it was released or
//! offered, or after it wasn't renewed for its whole duration.
//!
//! Source: promise 3 of `ARCHITECTURE.md`; client-go `tools/leaderelection/leaderelection.go`,
//! `tryAcquireOrRenew`. A candidate measures from when it saw the last renewal, which isn't earlier than the
//! time in the lease as long as all clocks agree.

use crate::fields::{number, text};
use crate::{Breach, Change, LEASES};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

const NAMES: [&str; 2] = ["kube-scheduler", "kube-controller-manager"];

pub fn check(changes: &[Change]) -> Result<(), Breach> {
    for change in changes {
        let name = change
            .key
            .strip_prefix(LEASES)
            .and_then(|key| key.strip_prefix("kube-system/"));
        if !name.is_some_and(|name| NAMES.contains(&name)) {
            continue;
        }
        let (Some(before), Some(after)) = (&change.before, &change.after) else {
            continue;
        };
        let old = holder(before);
        let new = holder(after);
        let is_offered =
            text(before, "/metadata/annotations/trireme~1lease-offered") == format!("true {old}");
        if is_offered || old.is_empty() || new.is_empty() || old == new {
            continue;
        }
        let silent = renewed_at(after).duration_since(renewed_at(before));
        let lease_duration = duration(before);
        if silent < lease_duration {
            return Err(Breach::new(
                "a lease is taken over only after it has expired",
                format!(
                    "{} at revision {}: from {old} to {new} after {silent:?} of {lease_duration:?}",
                    change.key, change.revision
                ),
            ));
        }
    }
    Ok(())
}

pub fn holder(lease: &Value) -> &str {
    text(lease, "/spec/holderIdentity")
}

fn renewed_at(lease: &Value) -> Timestamp {
    text(lease, "/spec/renewTime").parse().unwrap_or_default()
}

/// The exact duration if the holder provides it; whole seconds are rounded up.
fn duration(lease: &Value) -> SignedDuration {
    let exact = text(lease, "/metadata/annotations/trireme~1lease-duration-ms");
    let exact = exact
        .split_once(' ')
        .filter(|(_, whose)| *whose == holder(lease))
        .and_then(|(millis, _)| millis.parse().ok());
    if let Some(millis) = exact {
        return SignedDuration::from_millis(millis);
    }
    SignedDuration::from_secs(number(lease, "/spec/leaseDurationSeconds"))
}
