//! Finds out in few calls which of many key prefixes have no keys.

use super::client::{bytes_of, kv, requiring_leader, traced};
use super::{StoreClient, StoreError};
use crate::store::layout::prefix_end;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op::Response as Outcome;
use proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use std::collections::BTreeSet;

/// Half of etcd's default for `--max-txn-ops`.
const RANGES_PER_CALL: usize = 64;

impl StoreClient {
    /// Returns those of `prefixes` that have no key. Each is read linearizably.
    pub(crate) async fn empty_prefixes<'a>(
        &self,
        prefixes: &[&'a str],
    ) -> Result<BTreeSet<&'a str>, StoreError> {
        let mut empty = BTreeSet::new();
        for prefixes in prefixes.chunks(RANGES_PER_CALL) {
            let request = TxnRequest {
                success: prefixes.iter().copied().map(count).collect(),
                ..TxnRequest::default()
            };
            let call = self.endpoints.attempt_reads(|channel, _| {
                let request = requiring_leader(request.clone());
                async move { kv(channel).txn(request).await }
            });
            let response = traced("etcdserverpb.KV/Txn", Box::pin(call)).await?;
            for (prefix, outcome) in prefixes.iter().zip(response.responses) {
                if matches!(outcome.response, Some(Outcome::ResponseRange(range)) if range.count == 0) {
                    empty.insert(*prefix);
                }
            }
        }
        Ok(empty)
    }
}

fn count(prefix: &str) -> RequestOp {
    let range = RangeRequest {
        key: bytes_of(prefix),
        range_end: prefix_end(prefix).into(),
        count_only: true,
        ..RangeRequest::default()
    };
    RequestOp {
        request: Some(Op::RequestRange(range)),
    }
}
