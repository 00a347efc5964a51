//! Fences a write with a Lease: the store applies the write only if the writer is still the leader.
//!
//! A leader's term is the pair of `holderIdentity` and `acquireTime`. The `Txn` compares the stored Lease
//! itself, so it doesn't matter which API server or client changes the Lease. An election's Lease is stored
//! with these two fields first, so renewals don't change the prefix of its value. The `Txn` tests for that
//! prefix with a lower and an upper bound on the value. If another kind of API server has stored the Lease,
//! its whole value is compared instead.

use bytes::Bytes;
use jiff::Timestamp;
use jsontree::{Value, json};
use kubeview::View;
use kubeview::coordination_v1::Lease;
use kubeview::meta_v1::{ObjectMeta, TypeMeta};
use proto::etcdserverpb::Compare;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};

/// The annotation that marks a Lease as used for a leader election whose leader fences its writes.
const ELECTION: &str = "trireme/lease-duration-ms";
const HEAD: &str = r#"{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","spec":{"#;
/// The maximum offset of `metadata` in a stored Lease.
/// Readers look for that field only in the first 512 bytes.
const MAX_BEFORE_METADATA: usize = 490;

/// The leader's term on which a write depends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fence {
    pub namespace: String,
    pub name: String,
    acquired: String,
    holder: String,
}

impl Fence {
    /// Parses `NAMESPACE/NAME ACQUIRE-TIME HOLDER`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (lease, term) = text.split_once(' ')?;
        let (namespace, name) = lease.split_once('/')?;
        let (acquired, holder) = term.split_once(' ')?;
        let is_valid = [namespace, name, holder].iter().all(|part| !part.is_empty())
            && !name.contains('/')
            && acquired.parse::<Timestamp>().is_ok();
        is_valid.then(|| Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            acquired: acquired.to_owned(),
            holder: holder.to_owned(),
        })
    }

    /// Returns the prefix that the stored Lease has during this term, if [`term_first`] serialized it.
    pub(super) fn beginning(&self) -> Bytes {
        beginning(&self.holder, &self.acquired).into()
    }

    /// Whether the stored Lease names this term.
    pub(super) fn is_named_in(&self, stored: &[u8]) -> bool {
        let lease = super::read_object(stored).unwrap_or_default();
        let time = |text: &str| text.parse::<Timestamp>().ok();
        let spec = Lease::new(&lease).spec();
        spec.holder_identity() == Some(&self.holder)
            && spec.acquire_time().and_then(time) == time(&self.acquired)
    }
}

/// Returns two comparisons that both hold if the value of `key` has the prefix `beginning`.
pub(super) fn begins_with(key: &str, beginning: &Bytes) -> [Compare; 2] {
    let compare = |result: CompareResult, value: Bytes| Compare {
        result: result.into(),
        target: CompareTarget::Value.into(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::Value(value)),
    };
    // UTF-8 never contains the byte 0xff, so these two bounds enclose exactly the values with this prefix.
    let mut below = beginning.to_vec();
    if let Some(last) = below.last_mut() {
        *last = last.saturating_sub(1);
    }
    below.push(0xff);
    [
        compare(CompareResult::Greater, below.into()),
        compare(CompareResult::Less, [&beginning[..], &[0xff]].concat().into()),
    ]
}

/// Serializes an election's Lease with its term first. Returns `None` for all other objects.
pub(crate) fn term_first(object: &Value) -> Option<Vec<u8>> {
    let kind = TypeMeta::new(object);
    let lease = Lease::new(object);
    if kind.kind() != "Lease" || kind.api_version() != "coordination.k8s.io/v1" {
        return None;
    }
    lease.metadata().annotations().get(ELECTION)?;
    let spec = lease.spec().raw()?.as_object()?;
    let mut text = beginning(lease.spec().holder_identity()?, lease.spec().acquire_time()?);
    for (name, value) in spec {
        if name != "holderIdentity" && name != "acquireTime" {
            if value.is_object() || value.is_array() {
                return None;
            }
            text += &format!(",{}:{value}", json!(name));
        }
    }
    if text.len() > MAX_BEFORE_METADATA || object.as_object()?.len() != 4 {
        return None;
    }
    let mut metadata = lease.metadata().raw()?.clone();
    ObjectMeta::edit(&mut metadata).remove(ObjectMeta::RESOURCE_VERSION);
    Some(format!(r#"{text}}},"metadata":{metadata}}}"#).into_bytes())
}

fn beginning(holder: &str, acquired: &str) -> String {
    let holder = json!(holder);
    let acquired = json!(acquired);
    format!(r#"{HEAD}"holderIdentity":{holder},"acquireTime":{acquired}"#)
}

#[cfg(test)]
mod tests {
    use super::{ELECTION, Fence, term_first};
    use crate::cache::with_resource_version;
    use jsontree::{Value, json};

    const TIME: &str = "2026-01-01T00:00:00.500000Z";

    fn lease(holder: &str) -> Value {
        json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "l", "resourceVersion": "7", "annotations": {ELECTION: "1700 a"}},
            "spec": {"acquireTime": TIME, "holderIdentity": holder, "leaseDurationSeconds": 10}})
    }

    #[test]
    fn a_lease_is_stored_with_its_term_first_and_read_back_unchanged() {
        for holder in ["a", "a b", r#"a","metadata":{"#] {
            let stored = term_first(&lease(holder)).expect("an election");
            let read = jsontree::parse(&with_resource_version(stored.clone(), 7)).expect("JSON");
            assert_eq!(read, lease(holder));
            let fence = Fence::parse(&format!("n/l {TIME} {holder}")).expect("a fence");
            assert!(stored.starts_with(&fence.beginning()) && fence.is_named_in(&stored));
            let other = term_first(&lease(&format!("{holder}2"))).expect("an election");
            assert!(!other.starts_with(&fence.beginning()) && !fence.is_named_in(&other));
        }
    }

    #[test]
    fn a_term_that_would_hide_the_metadata_is_not_put_first() {
        let lengths = (300..600).filter_map(|length| term_first(&lease(&"a".repeat(length))));
        let stored: Vec<Vec<u8>> = lengths.collect();
        assert!((1..300).contains(&stored.len()));
        for value in stored {
            assert!(with_resource_version(value.clone(), 7).len() > value.len());
        }
    }

    #[test]
    fn malformed_fences_are_rejected() {
        for text in ["", "n/l", "l T a", "n/l soon a", "/l T a", "n/l/m T a", "n/l T "] {
            assert_eq!(Fence::parse(&text.replace('T', TIME)), None, "{text}");
        }
    }
}
