//! Regression tests for vulnerabilities of etcd. `docs/advisories.md` says which test is for which.

use super::client::{DENIED, guarded, refused};
use proto::authpb::permission::Type;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

fn only(op: Op) -> TxnRequest {
    TxnRequest {
        success: vec![RequestOp { request: Some(op) }],
        ..TxnRequest::default()
    }
}

#[test]
fn a_put_in_a_transaction_needs_the_same_permissions_at_any_depth() {
    guarded(async |store| {
        store.root.allow("role", Type::Write, "w", "").await.unwrap();
        let foreign = store.root.grant_lease(600).await.unwrap();
        store.root.put_leased("roots", "leased", foreign).await.unwrap();
        for depth in 0..3 {
            let put = async |key: &'static str, prev_kv, lease| {
                let put = Op::RequestPut(PutRequest {
                    key: key.into(),
                    prev_kv,
                    lease,
                    ..PutRequest::default()
                });
                let request = (0..depth).fold(only(put), |inner, _| only(Op::RequestTxn(inner)));
                store.alice.kv().txn(store.alice.say(request)).await
            };
            put("w", false, 0).await.unwrap();
            refused(put("roots", false, 0).await, DENIED);
            refused(put("w", true, 0).await, DENIED);
            refused(put("w", false, foreign).await, DENIED);
        }
    });
}
