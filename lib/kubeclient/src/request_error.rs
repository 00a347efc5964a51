//! The error of an API request, in a form that fits into events and logs.

use std::error::Error;
use std::fmt;

/// A failed API request.
///
/// It displays only the server's message, whereas [`kube::Error`] displays the whole `Status` as debug
/// output. It also doesn't repeat the text of its cause.
#[derive(Debug)]
pub struct RequestError(pub kube::Error);

impl RequestError {
    /// Whether the server responded with 404.
    pub fn is_not_found(&self) -> bool {
        matches!(&self.0, kube::Error::Api(status) if status.code == 404)
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&summary(&self.0))
    }
}

impl Error for RequestError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        deeper_cause(&self.0)
    }
}

/// Returns the text of a [`RequestError`] and of all its causes, for an Event or a status.
pub fn error_message(error: &kube::Error) -> String {
    let causes = std::iter::successors(deeper_cause(error), |&cause| cause.source());
    causes.fold(summary(error), |text, cause| format!("{text}: {cause}"))
}

fn summary(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        kube::Error::Service(cause) => cause.to_string(),
        kube::Error::HyperError(cause) => cause.to_string(),
        other => other.to_string(),
    }
}

/// Skips the direct cause, because the summary already has its text.
fn deeper_cause(error: &kube::Error) -> Option<&(dyn Error + 'static)> {
    error.source()?.source()
}

#[cfg(test)]
mod tests {
    use super::{Error as _, RequestError, error_message};
    use crate::transport::TransportError;
    use hyper_util::rt::TokioIo;
    use kube::core::Status;
    use tokio::io::AsyncWriteExt as _;

    #[test]
    fn a_rejection_prints_only_the_message_of_the_server() {
        let status = Status::failure("no such pod", "NotFound").with_code(404);
        let error = RequestError(kube::Error::Api(Box::new(status)));
        assert_eq!(error.to_string(), "no such pod");
        assert!(error.is_not_found() && error.source().is_none());
    }

    #[test]
    fn each_cause_appears_once() {
        let error = RequestError(kube::Error::Service(Box::new(TransportError::Unreachable {
            tried: "a".to_owned(),
            last: std::io::Error::other("refused"),
        })));
        assert_eq!(error.to_string(), "no API server answers; tried a");
        assert_eq!(error.source().unwrap().to_string(), "refused");
        assert_eq!(error_message(&error.0), "no API server answers; tried a: refused");
    }

    #[tokio::test]
    async fn a_failed_connection_prints_its_cause_without_the_name_of_a_library() {
        // hyper's errors have no constructor, so an invalid request provokes one.
        let (mut client, server) = tokio::io::duplex(1024);
        client.write_all(b"\0\r\n\r\n").await.unwrap();
        let service = hyper::service::service_fn(|_: http::Request<hyper::body::Incoming>| {
            std::future::pending::<Result<http::Response<String>, !>>()
        });
        let builder = hyper::server::conn::http1::Builder::new();
        let served = builder.serve_connection(TokioIo::new(server), service).await;
        let cause = served.unwrap_err();
        let expected = cause.to_string();
        assert_eq!(error_message(&kube::Error::HyperError(cause)), expected);
    }
}
