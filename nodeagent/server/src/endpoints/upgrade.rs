//! The responses to requests for streams that can't be upgraded.

use super::response::{self, Response};
use http::StatusCode;

pub(super) fn no_common_protocol() -> Response {
    response::text(StatusCode::FORBIDDEN, "unable to negotiate a streaming protocol")
}

pub(super) fn must_upgrade() -> Response {
    response::text(StatusCode::BAD_REQUEST, "Upgrade request required")
}
