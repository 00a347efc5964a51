//! A fuzz target for the way of a write: from the request through the log to the reply.

use crate::Target;
use bytes::Bytes;
use kvstore_core::{
    Applied, Command, Error, Gate, Overlay, Rejection, Reservation, Response, VisitedPuts, check_delete,
    check_put, check_txn, compaction_step, decode_command, may_take_long, rehearse, state_hash,
};
use kvstore_storage::{MemoryDisk, StateCache};
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use std::sync::Arc;
use std::time::Duration;

/// The input is a series of length-delimited commands. Those that pass the services' checks go to two members:
/// one with plenty of memory, and one that writes each event as a piece, has no room for replies, and removes
/// compacted versions at once. Both must apply all of them, and have equal states.
pub const REQUESTS: Target = Target {
    name: "store-requests",
    run: |mut input| {
        let [roomy, short] = [(); 2].map(|()| {
            StateCache::open(Arc::new(MemoryDisk::new().open(Duration::ZERO))).expect("an empty store")
        });
        let mut applied = None;
        while let Ok(command) = Command::decode_length_delimited(&mut input) {
            if check(&roomy, &command).is_err() {
                continue;
            }
            let entry = Bytes::from(command.encode_to_vec());
            let command = decode_command(entry).expect("a checked command can be decoded from the log");
            let expected = apply(&roomy, &command, usize::MAX);
            let actual = apply(&short, &command, 0);
            assert!(actual.reply == expected.reply || actual.reply == Err(Rejection::ResponseLost));
            assert!(expected.events.is_empty() || expected.reply.is_ok());
            if let Ok(Response::Txn(response)) = &expected.reply {
                assert_decodes(response);
            }
            let mut visited = VisitedPuts::default();
            loop {
                let step = compaction_step(&*short.view(), 1, &mut visited).expect("the state is whole");
                short.write(&step.batch).expect("memory works");
                if step.finished {
                    break;
                }
            }
            applied = Some(());
        }
        let [expected, actual] = [roomy, short].map(|state| state_hash(&*state.view(), &mut || true));
        assert_eq!(actual, expected);
        applied
    },
    seeds: || [0, 2, 48].map(seed).into(),
};

/// What the services check before they propose a command.
fn check(state: &StateCache, command: &Command) -> Result<(), Error> {
    command.put.iter().try_for_each(check_put)?;
    command.delete_range.iter().try_for_each(check_delete)?;
    command.txn.iter().try_for_each(|txn| check_txn(txn, 128))?;
    rehearse(&*state.view(), command, &mut Reservation::up_to(1 << 20))
}

fn apply(cache: &StateCache, command: &Command, memory: usize) -> Applied {
    let mut draft = cache.draft();
    let mut state = Overlay::on_draft(&mut draft, memory);
    state.allow_pieces(may_take_long(command));
    let applied = Gate::open(&state).and_then(|mut gate| gate.apply(&mut state, command, memory));
    let batch = state.into_batch();
    draft.commit(&batch).expect("memory works");
    applied.expect("a committed command can be applied")
}

/// A follower decodes the leader's reply, and a client the follower's.
fn assert_decodes<M: Message + Default>(response: &M) {
    M::decode(response.encode_to_vec().as_slice()).expect("a reply can be decoded");
}

fn seed(depth: usize) -> Vec<u8> {
    let put = |key: &'static str, lease| PutRequest {
        key: key.into(),
        value: key.into(),
        lease,
        prev_kv: true,
        ..PutRequest::default()
    };
    let delete = DeleteRangeRequest {
        key: "b".into(),
        range_end: "d".into(),
        prev_kv: true,
    };
    let range = RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 1,
        sort_target: 3,
        ..RangeRequest::default()
    };
    let txn = |ops: Vec<Request>| TxnRequest {
        compare: vec![Compare {
            key: "x".into(),
            range_end: "y".into(),
            ..Compare::default()
        }],
        success: ops
            .into_iter()
            .map(|op| RequestOp { request: Some(op) })
            .collect(),
        failure: Vec::new(),
    };
    let inner = txn(vec![
        Request::RequestPut(put("a", 5)),
        Request::RequestDeleteRange(delete),
        Request::RequestRange(range),
    ]);
    let mut commands = vec![Command::default(); 8];
    commands[0].lease_grant = Some(LeaseGrantRequest { id: 5, ttl: 60 });
    for (command, key) in commands[1..].iter_mut().zip(["a", "b", "c", "d"]) {
        command.put = Some(put(key, 5));
    }
    commands[5].txn = Some((0..depth).fold(inner, |inner, _| txn(vec![Request::RequestTxn(inner)])));
    commands[6].lease_revoke = Some(LeaseRevokeRequest { id: 5 });
    commands[7].compaction = Some(CompactionRequest {
        revision: 6,
        physical: false,
    });
    commands
        .iter()
        .flat_map(Command::encode_length_delimited_to_vec)
        .collect()
}
