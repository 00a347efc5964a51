//! The conditions of a transaction (etcd `server/etcdserver/txn/txn.go`, `applyCompare`).

use crate::encoding::{parse_head, parse_kv};
use crate::key_range::KeyRange;
use crate::range::each_live;
use crate::read::{Read, ReadError, Space};
use bytes::Bytes;
use proto::etcdserverpb::Compare;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::mvccpb::KeyValue;
use std::cmp::Ordering;
use std::ops::ControlFlow;

/// Whether all conditions hold. This is true for an empty list.
pub fn all_hold(view: &dyn Read, compares: &[Compare]) -> Result<bool, ReadError> {
    for compare in compares {
        if !holds(view, compare)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn holds(view: &dyn Read, compare: &Compare) -> Result<bool, ReadError> {
    let range = KeyRange::new(compare.key.clone(), compare.range_end.clone());
    let mut holds = None;
    if range.is_single() {
        // Unlike the visit of a range, this copies nothing.
        if let Some(record) = view.get(Space::Live, &range.start)? {
            holds = Some(holds_for(compare, &parse_kv(Space::Live, record)?));
        }
    } else {
        each_live::<ReadError>(view, &range, |record| {
            let kv = match compare.target() {
                CompareTarget::Value => parse_kv(Space::Live, Bytes::copy_from_slice(record))?,
                _ => parse_head(record)?.into(),
            };
            Ok(if *holds.insert(holds_for(compare, &kv)) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;
    }
    // A missing key has no value to compare, and its version, revisions and lease count as zero.
    let holds_for_none =
        || compare.target() != CompareTarget::Value && holds_for(compare, &KeyValue::default());
    Ok(holds.unwrap_or_else(holds_for_none))
}

/// As in etcd, an unknown `target` compares as equal, and a condition with an unknown `result`
/// operator is true.
fn holds_for(compare: &Compare, kv: &KeyValue) -> bool {
    let union = compare.target_union.as_ref();
    let ordering = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Value) => match union {
            Some(TargetUnion::Value(value)) => kv.value.cmp(value),
            _ => kv.value.as_ref().cmp(&[]),
        },
        Ok(CompareTarget::Create) => kv.create_revision.cmp(&match union {
            Some(TargetUnion::CreateRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => kv.mod_revision.cmp(&match union {
            Some(TargetUnion::ModRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Version) => kv.version.cmp(&match union {
            Some(TargetUnion::Version(version)) => *version,
            _ => 0,
        }),
        Ok(CompareTarget::Lease) => kv.lease.cmp(&match union {
            Some(TargetUnion::Lease(lease)) => *lease,
            _ => 0,
        }),
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering == Ordering::Equal,
        Ok(CompareResult::NotEqual) => ordering != Ordering::Equal,
        Ok(CompareResult::Greater) => ordering == Ordering::Greater,
        Ok(CompareResult::Less) => ordering == Ordering::Less,
        Err(_) => true,
    }
}
