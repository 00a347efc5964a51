//! Reads request bodies, with a size limit.

use crate::clients::{Claim, Load};
use crate::http::RequestBody;
use apiserver_core::ApiError;
use bytes::Bytes;
use http_body::Body as _;
use http_body_util::BodyExt as _;

/// A body of this size needs no claim, so a client at its limit can still renew a Lease or delete an object.
const FREE_BYTES: usize = 16 << 10;

/// Reads a whole request body. Its declared length is added to `claim` first, and otherwise each
/// part as it arrives.
///
/// # Errors
/// 413 for more than `limit` bytes, 400 for an incomplete body, 429 if the claim can't grow.
pub(crate) async fn read_body(
    mut body: RequestBody,
    limit: usize,
    mut claim: Option<&mut Claim>,
) -> Result<Bytes, ApiError> {
    let declared = usize::try_from(body.size_hint().lower()).map_or(limit, |bytes| bytes.min(limit));
    let mut bytes = Vec::new();
    let mut claimed = FREE_BYTES;
    loop {
        let needed = declared.max(bytes.len());
        if let Some(claim) = claim.as_mut().filter(|_| needed > claimed) {
            claim.grow(Load::memory(needed - claimed))?;
            claimed = needed;
        }
        let Some(frame) = body.frame().await else {
            return Ok(bytes.into());
        };
        let frame = frame.map_err(|error| ApiError::bad_request(error.to_string()))?;
        let data = frame.into_data().unwrap_or_default();
        if bytes.len() + data.len() > limit {
            return Err(ApiError::request_entity_too_large(format!("limit is {limit}")));
        }
        bytes.reserve(needed - bytes.len());
        bytes.extend_from_slice(&data);
    }
}
