//! Applying one command to the state.

use crate::command::Command;
use crate::ids::{LeaseId, MemberId};
use crate::meta::Meta;
use crate::mutation::{Changes, Effect, Mutation, revoke_lease};
use crate::overlay::Overlay;
use crate::read::{Read, ReadError};
use crate::rejection::{Error, Rejection};
use crate::response::Response;
use crate::response_memory::Reservation;
use crate::revision::Revision;
use crate::{alarm, auth, compaction, lease, meta, removed_member, txn};
use proto::etcdserverpb::{
    AlarmType, CompactionResponse, LeaseGrantResponse, LeaseRevokeResponse, RequestOp, request_op,
};
use proto::mvccpb::Event;

/// The result of a command.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    pub reply: Result<Response, Rejection>,
    /// The revision after the command.
    pub revision: Revision,
    /// The events that the command caused, with their previous values, unless they were
    /// [omitted](Changes::omitted). All belong to `revision`.
    pub events: Vec<Event>,
    pub changes: Changes,
    /// About how much memory the stored records in the reply take.
    pub reply_bytes: usize,
}

impl Applied {
    /// The result of a command that changes nothing.
    pub fn rejected(view: &dyn Read, rejection: Rejection) -> Result<Self, ReadError> {
        Ok(Self {
            reply: Err(rejection),
            revision: Meta::read(view)?.revision,
            events: Vec::new(),
            changes: Changes::default(),
            reply_bytes: 0,
        })
    }
}

/// Applies `command`. A rejected command changes nothing.
///
/// # Errors
/// When the store can't be read. The member must then stop, because it can't compute the result that the
/// other members got.
pub fn apply(state: &mut Overlay<'_>, command: &Command) -> Result<Applied, ReadError> {
    apply_within(state, command, usize::MAX)
}

/// Like [`apply`], with at most `reply_bytes` of memory for the reply. If that isn't enough, the command has
/// its whole effect all the same, and the reply is [`Rejection::ResponseLost`].
pub fn apply_within(
    state: &mut Overlay<'_>,
    command: &Command,
    reply_bytes: usize,
) -> Result<Applied, ReadError> {
    let mut memory = Reservation::up_to(reply_bytes);
    let (response, Effect { events, changes }) = match Error::split(run(state, command, &mut memory))? {
        Ok(outcome) => outcome,
        Err(rejection) => return Applied::rejected(state, rejection),
    };
    Ok(Applied {
        reply: if memory.was_refused() {
            Err(Rejection::ResponseLost)
        } else {
            Ok(response)
        },
        revision: Meta::read(state)?.revision,
        events,
        changes,
        reply_bytes: memory.bytes(),
    })
}

fn run(
    state: &mut Overlay<'_>,
    command: &Command,
    memory: &mut Reservation,
) -> Result<(Response, Effect), Error> {
    check_alarms(state, command)?;
    if let Some(request) = &command.put {
        // As in etcd, a single put checks the lease first, whereas a put in a transaction checks
        // the key first.
        txn::check_lease(state, request)?;
        txn::check_put_state(state, request)?;
        let mut mutation = Mutation::begin(state, memory)?;
        let response = txn::put(&mut mutation, request)?;
        return Ok((Response::Put(response), mutation.finish()));
    }
    if let Some(request) = &command.txn {
        let (response, effect) = txn::txn(state, request, memory)?;
        return Ok((Response::Txn(response), effect));
    }
    if let Some(request) = &command.delete_range {
        let mut mutation = Mutation::begin(state, memory)?;
        let response = txn::delete_range(&mut mutation, request)?;
        return Ok((Response::DeleteRange(response), mutation.finish()));
    }
    if let Some(request) = &command.lease_grant {
        let ttl = lease::grant(state, LeaseId(request.id), request.ttl)?;
        let response = LeaseGrantResponse {
            header: Some(txn::header(Meta::read(state)?.revision)),
            id: request.id,
            ttl,
            error: String::new(),
        };
        return Ok((Response::LeaseGrant(response), Effect::default()));
    }
    if let Some(request) = &command.lease_revoke {
        let effect = revoke_lease(state, LeaseId(request.id))?;
        let response = LeaseRevokeResponse {
            header: Some(txn::header(Meta::read(state)?.revision)),
        };
        return Ok((Response::LeaseRevoke(response), effect));
    }
    if let Some(request) = &command.compaction {
        compaction::compact(state, Revision(request.revision))?;
        let response = CompactionResponse {
            header: Some(txn::header(Meta::read(state)?.revision)),
        };
        return Ok((Response::Compaction(response), Effect::default()));
    }
    if let Some(request) = &command.alarm {
        let mut response = alarm::alarm(state, request)?;
        response.header = Some(txn::header(Meta::read(state)?.revision));
        return Ok((Response::Alarm(response), Effect::default()));
    }
    if command.checkpoint.is_some() {
        // A checkpoint doesn't change the state. It only tells each member to hash its data at
        // this log position.
        return Ok((Response::Done, Effect::default()));
    }
    if command.lease_clock.is_some() {
        // Deadlines aren't part of the replicated state. Each member's lessor derives them.
        return Ok((Response::Done, Effect::default()));
    }
    if let Some(request) = &command.cluster_member_attr_set {
        let attributes = request.member_attributes.clone().unwrap_or_default();
        // Ignore attributes that a member published but that are applied only after its removal.
        if !removed_member::is_removed_member(state, MemberId(request.member_id))? {
            meta::write_member_attributes(state, MemberId(request.member_id), &attributes);
        }
        return Ok((Response::Done, Effect::default()));
    }
    if let Some(response) = auth::run(state, command)? {
        return Ok((response, Effect::default()));
    }
    Err(Rejection::UnsupportedCommand.into())
}

/// Rejects all writes if the cluster is corrupt, and writes that add data if the store is full (etcd
/// `applierV3Corrupt`, `applierV3Capped`). A single corrupt member is no reason to reject writes,
/// because it stops serving.
///
/// etcd checks the alarms before it checks the sender's permission.
pub(crate) fn check_alarms(state: &dyn Read, command: &Command) -> Result<(), Error> {
    let grows = match command {
        Command { put: Some(_), .. }
        | Command {
            lease_grant: Some(_), ..
        } => true,
        Command { txn: Some(txn), .. } => writes(&txn.success) || writes(&txn.failure),
        Command {
            delete_range: Some(_),
            ..
        }
        | Command {
            lease_revoke: Some(_),
            ..
        }
        | Command {
            compaction: Some(_), ..
        } => false,
        _ => return Ok(()),
    };
    for alarm in meta::read_alarms(state)?.alarms {
        match alarm.alarm() {
            AlarmType::Corrupt if alarm.member_id == 0 => return Err(Rejection::Corrupt.into()),
            AlarmType::Nospace if grows => return Err(Rejection::NoSpace.into()),
            _ => {}
        }
    }
    Ok(())
}

fn writes(ops: &[RequestOp]) -> bool {
    ops.iter().any(|op| match &op.request {
        Some(request_op::Request::RequestPut(_)) => true,
        Some(request_op::Request::RequestTxn(txn)) => writes(&txn.success) || writes(&txn.failure),
        _ => false,
    })
}
