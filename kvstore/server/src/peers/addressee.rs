//! Names the cluster in the calls to other members, because an address may have passed to a member of another
//! cluster. Raft's own messages name it in their `Receiver`.

use http::{HeaderMap, HeaderValue};
use kvstore_core::ClusterId;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

const HEADER: &str = "trireme-cluster";

/// A connection whose calls only the members of one cluster accept.
pub type PeerChannel = InterceptedService<Channel, Addressee>;

/// The cluster for which calls are meant. A member that has none yet may call any.
#[derive(Debug, Clone, Copy, Default)]
pub struct Addressee(pub Option<ClusterId>);

impl Interceptor for Addressee {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(cluster) = self.0 {
            request.metadata_mut().insert(HEADER, cluster.0.into());
        }
        Ok(request)
    }
}

/// Checks that a call with these headers isn't meant for another cluster than `own`.
///
/// # Errors
/// `FAILED_PRECONDITION`, which tells the caller that nothing was done.
pub fn check_addressee(headers: &HeaderMap, own: ClusterId) -> Result<(), Status> {
    match headers.get(HEADER) {
        Some(named) if *named != HeaderValue::from(own.0) => Err(Status::failed_precondition(format!(
            "this member belongs to another cluster, {own}"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Addressee, check_addressee};
    use kvstore_core::ClusterId;
    use tonic::service::Interceptor as _;
    use tonic::{Code, Request};

    #[test]
    fn only_a_call_for_another_cluster_is_refused() {
        let outcome = |addressee| {
            let request = Addressee(addressee).call(Request::new(())).unwrap();
            check_addressee(request.metadata().as_ref(), ClusterId(7)).map_err(|status| status.code())
        };
        assert_eq!(outcome(Some(ClusterId(7))), Ok(()));
        assert_eq!(outcome(None), Ok(()));
        assert_eq!(outcome(Some(ClusterId(8))), Err(Code::FailedPrecondition));
    }
}
