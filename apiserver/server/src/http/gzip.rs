//! Compression of large responses.

use super::{Body, Response, buffered_size, full, stream_body};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue};
use http_body_util::BodyExt as _;
use std::io::{self, Write as _};

/// Responses of at least this size are compressed, as upstream (endpoints/handlers/responsewriters:
/// defaultGzipThresholdBytes).
const COMPRESS_FROM: usize = 128 << 10;

/// A response extension that marks a stream as worth compressing: it is large and has no pauses.
#[derive(Clone)]
pub(crate) struct Compressible;

/// Compresses a large body if the client accepts gzip. A streamed body stays streamed.
pub(crate) async fn compress(request_headers: &HeaderMap, response: Response) -> Response {
    let size = buffered_size(&response);
    let is_large = size >= Some(COMPRESS_FROM) || response.extensions().get::<Compressible>().is_some();
    if !is_large || !accepts_gzip(request_headers) || response.headers().contains_key(CONTENT_ENCODING) {
        return response;
    }
    let (mut parts, plain) = response.into_parts();
    parts
        .headers
        .insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts
        .headers
        .append(VARY, HeaderValue::from_static("Accept-Encoding"));
    // Level 1, as upstream, gives most of the compression for little CPU time.
    let encoder = GzEncoder::new(Vec::new(), Compression::new(1));
    let mut body = stream_body(futures::stream::try_unfold(Some((plain, encoder)), next_chunk));
    if size.is_some() {
        // A buffered body is compressed now. That frees the uncompressed bytes and the encoder
        // even if the client is slow.
        body = match body.collect().await {
            Ok(packed) => full(packed.to_bytes()),
            Err(error) => stream_body(futures::stream::iter([Err(error)])),
        };
    }
    Response::from_parts(parts, body)
}

/// The remaining body and its encoder. `None` after the last chunk.
type Rest = Option<(Body, GzEncoder<Vec<u8>>)>;

async fn next_chunk(rest: Rest) -> io::Result<Option<(Bytes, Rest)>> {
    let Some((mut plain, mut encoder)) = rest else {
        return Ok(None);
    };
    while let Some(frame) = plain.frame().await {
        encoder.write_all(&frame?.into_data().unwrap_or_default())?;
        let packed = std::mem::take(encoder.get_mut());
        if !packed.is_empty() {
            return Ok(Some((packed.into(), Some((plain, encoder)))));
        }
    }
    Ok(Some((encoder.finish()?.into(), None)))
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok());
    values
        .flat_map(|value| value.split(','))
        .any(|coding| coding.trim().split(';').next() == Some("gzip"))
}
