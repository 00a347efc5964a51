//! Regression tests for vulnerabilities of etcd. `docs/advisories.md` says which test is for which.

use super::client::{DENIED, NOBODY, guarded, refused};
use proto::authpb::permission::Type;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{PutRequest, RequestOp, StatusRequest, TxnRequest};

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

#[test]
fn a_client_without_a_login_adds_nothing_to_the_log() {
    guarded(async |store| {
        let index = async || {
            let status = store
                .root
                .maintenance()
                .status(store.root.say(StatusRequest {}))
                .await;
            status.unwrap().into_inner().raft_index
        };
        let before = index().await;
        for _ in 0..10 {
            refused(store.nobody.put("key", "value").await, NOBODY);
            refused(store.nobody.delete("a", "z").await, NOBODY);
            refused(store.nobody.add_role("role").await, NOBODY);
        }
        // The member may have written a few entries of its own.
        assert!(index().await < before + 10);
    });
}
