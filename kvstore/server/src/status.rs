//! The single table that maps errors to what etcd's clients see.

use kvstore_core::{Code, Error, ReadError, Rejection};
use std::error::Error as _;
use tonic::Status;

/// Converts a rejection to the gRPC status that etcd returns for it.
pub fn rejected(rejection: Rejection) -> Status {
    let code = match rejection.code() {
        Code::Unknown => tonic::Code::Unknown,
        Code::InvalidArgument => tonic::Code::InvalidArgument,
        Code::NotFound => tonic::Code::NotFound,
        Code::ResourceExhausted => tonic::Code::ResourceExhausted,
        Code::FailedPrecondition => tonic::Code::FailedPrecondition,
        Code::OutOfRange => tonic::Code::OutOfRange,
        Code::DataLoss => tonic::Code::DataLoss,
        Code::Unimplemented => tonic::Code::Unimplemented,
        Code::Unavailable => tonic::Code::Unavailable,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::Unauthenticated => tonic::Code::Unauthenticated,
    };
    Status::new(code, rejection.to_string())
}

pub fn failed(error: Error) -> Status {
    match error {
        Error::Rejected(rejection) => rejected(rejection),
        Error::Read(error) => unreadable(error),
    }
}

pub fn unreadable(error: ReadError) -> Status {
    Status::internal(error.to_string())
}

/// The error for a request that isn't valid protobuf. Of etcd's messages, only transactions nest without a
/// limit, and the decoder tells that cause only in its text, where it names each level.
pub fn undecodable(error: &prost::DecodeError) -> Status {
    let text = error.to_string();
    if text.ends_with("recursion limit reached") {
        return rejected(Rejection::NestedTooDeep);
    }
    Status::internal(text)
}

/// Whether a member couldn't be reached, or the connection broke during the call.
/// gRPC has no single code for that.
pub fn is_transport_error(status: &Status) -> bool {
    match status.code() {
        tonic::Code::Unavailable | tonic::Code::Unknown | tonic::Code::Cancelled => true,
        // A call that crosses the GOAWAY of a stopping member. A status that the member sent has no source.
        tonic::Code::Internal => status.source().is_some(),
        _ => false,
    }
}

/// Formats a status as grpc-go does (`status.Error`). etcd uses this form as the reason of a rejected watch,
/// and the client of etcd 3.4 compares it to detect that its token has expired.
pub fn in_one_line(status: &Status) -> String {
    let code = match status.code() {
        // Go spells this code with one l.
        tonic::Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    };
    format!("rpc error: code = {code} desc = {}", status.message())
}

pub fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub fn leader_changed() -> Status {
    Status::unavailable("etcdserver: leader changed")
}

pub fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub fn transfer_timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out, leader transfer took too long")
}

pub fn connection_lost() -> Status {
    Status::unavailable("etcdserver: request timed out, possibly due to connection lost")
}

pub fn leader_failed() -> Status {
    Status::unavailable("etcdserver: request timed out, possibly due to previous leader failure")
}

pub fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub fn not_leader() -> Status {
    Status::failed_precondition("etcdserver: not leader")
}

/// The error of a lock whose lease expired while it was waiting.
pub fn session_expired() -> Status {
    Status::unknown("mutex: session is expired")
}

pub fn nobody_elected() -> Status {
    Status::unknown("election: no leader")
}

pub fn not_elected() -> Status {
    Status::unknown("election: not leader")
}

pub fn leader_key_missing() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

pub fn not_for_learners() -> Status {
    Status::failed_precondition("etcdserver: rpc not supported for learner")
}

pub fn bad_transferee() -> Status {
    Status::failed_precondition("etcdserver: bad leader transferee")
}

pub fn unknown_method() -> Status {
    Status::unknown("etcdserver: unknown method")
}

pub fn bad_downgrade_format() -> Status {
    Status::invalid_argument("etcdserver: wrong downgrade target version format")
}

pub fn bad_downgrade_target() -> Status {
    Status::invalid_argument("etcdserver: invalid downgrade target version")
}

/// The error for enabling a downgrade. It isn't one of etcd's: etcd can't open our data directories.
pub fn downgrade_unsupported() -> Status {
    Status::failed_precondition(
        "etcdserver: members can't be downgraded in place; save a snapshot and restore it with etcdutl of the older version",
    )
}

pub fn too_large() -> Status {
    Status::invalid_argument("etcdserver: request is too large")
}

pub fn too_many_requests() -> Status {
    rejected(Rejection::TooManyRequests)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::etcdserverpb::{RangeRequest, kv_client::KvClient};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    /// Responds to the first request as a stopping server does that has not seen it.
    async fn go_away(listener: tokio::net::TcpListener) {
        const HEADERS: u8 = 1;
        const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&SETTINGS).await.unwrap();
        stream.read_exact(&mut [0; 24]).await.unwrap();
        let mut head = [0; 9];
        while stream.read_exact(&mut head).await.is_ok() {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
            if head[3] == HEADERS {
                stream.write_all(&GOAWAY).await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_call_that_crosses_a_goaway_is_a_transport_error() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(go_away(listener));
        let channel = tonic::transport::Channel::from_shared(url)
            .unwrap()
            .connect_lazy();
        let status = KvClient::new(channel)
            .range(RangeRequest::default())
            .await
            .unwrap_err();
        assert_eq!(status.code(), tonic::Code::Internal);
        assert!(is_transport_error(&status));
        assert!(!is_transport_error(&Status::internal("failed to read a key")));
    }
}
