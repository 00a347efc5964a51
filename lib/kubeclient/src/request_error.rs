//! The error of an API request, in a form that fits into events and logs.

use std::error::Error;
use std::fmt;

/// A failed API request.
///
/// It displays only the server's message, whereas [`kube::Error`] displays the whole `Status` as debug output. It also
/// doesn't repeat the text of its cause.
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
        match &self.0 {
            kube::Error::Api(status) => f.write_str(&status.message),
            kube::Error::Service(cause) => cause.fmt(f),
            other => other.fmt(f),
        }
    }
}

impl Error for RequestError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        // Skip the direct cause, because `Display` already prints it.
        self.0.source()?.source()
    }
}

#[cfg(test)]
mod tests {
    use super::{Error as _, RequestError};
    use crate::transport::TransportError;
    use kube::core::Status;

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
    }
}
