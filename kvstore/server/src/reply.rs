//! The reply to a command, and how the leader encodes it for the member that forwarded the command.

use crate::status;
use kvstore_core::{Command, Rejection, Response};
use prost::Message;
use proto::raftpb::ProposeResponse;
use tonic::Status;

/// The result of a command: etcd's response or etcd's error.
pub type Reply = Result<Response, Rejection>;

/// Encodes the reply to a forwarded command, which has been applied at log index `index`.
pub fn encode_reply(reply: Reply, index: u64) -> ProposeResponse {
    let (rejection, response) = match reply {
        Err(rejection) => (rejection.to_string(), Vec::new()),
        Ok(response) => (
            String::new(),
            match response {
                Response::Put(response) => response.encode_to_vec(),
                Response::DeleteRange(response) => response.encode_to_vec(),
                Response::Txn(response) => response.encode_to_vec(),
                Response::Compaction(response) => response.encode_to_vec(),
                Response::LeaseGrant(response) => response.encode_to_vec(),
                Response::LeaseRevoke(response) => response.encode_to_vec(),
                Response::Alarm(response) => response.encode_to_vec(),
                Response::Authenticate(response) => response.encode_to_vec(),
                Response::Done => Vec::new(),
            },
        ),
    };
    ProposeResponse {
        refusal: rejection,
        response: response.into(),
        index,
        ..ProposeResponse::default()
    }
}

/// Decodes the leader's reply to `command`, whose kind determines the type of the response.
pub fn decode_reply(command: &Command, response: ProposeResponse) -> Result<Reply, Status> {
    if !response.refusal.is_empty() {
        return match Rejection::from_text(&response.refusal) {
            Some(rejection) => Ok(Err(rejection)),
            None => Err(Status::unknown(response.refusal)),
        };
    }
    fn parse<M: Message + Default>(
        response: &ProposeResponse,
        wrap: fn(M) -> Response,
    ) -> Result<Reply, Status> {
        M::decode(response.response.clone())
            .map(|message| Ok(wrap(message)))
            .map_err(|error| Status::internal(format!("failed to decode the leader's reply: {error}")))
    }
    if command.put.is_some() {
        parse(&response, Response::Put)
    } else if command.txn.is_some() {
        parse(&response, Response::Txn)
    } else if command.delete_range.is_some() {
        parse(&response, Response::DeleteRange)
    } else if command.compaction.is_some() {
        parse(&response, Response::Compaction)
    } else if command.lease_grant.is_some() {
        parse(&response, Response::LeaseGrant)
    } else if command.lease_revoke.is_some() {
        parse(&response, Response::LeaseRevoke)
    } else if command.alarm.is_some() {
        parse(&response, Response::Alarm)
    } else if command.authenticate.is_some() {
        parse(&response, Response::Authenticate)
    } else {
        Ok(Ok(Response::Done))
    }
}

/// Unwraps the response of the given kind, or returns an error. A response of another kind is a bug.
macro_rules! expect_response {
    ($reply:expr, $kind:ident) => {
        match $reply.map_err($crate::status::rejected)? {
            kvstore_core::Response::$kind(response) => response,
            other => return Err($crate::reply::mismatch(&other)),
        }
    };
}
pub(crate) use expect_response;

pub fn mismatch(response: &Response) -> Status {
    tracing::error!(
        ?response,
        "the type of a reply doesn't match the kind of its command"
    );
    status::stopped()
}
