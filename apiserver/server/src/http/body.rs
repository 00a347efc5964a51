//! Reads request bodies, with a size limit.

use apiserver_core::ApiError;
use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;

/// Reads a whole request body.
///
/// # Errors
/// 413 for more than `limit` bytes, 400 for an incomplete body.
pub(crate) async fn read_body(body: Incoming, limit: usize) -> Result<Bytes, ApiError> {
    match Limited::new(body, limit).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(ApiError::request_entity_too_large(format!("limit is {limit}")))
        }
        Err(error) => Err(ApiError::bad_request(error.to_string())),
    }
}
