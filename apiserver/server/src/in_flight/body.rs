//! A response body whose frames count against the user's limit until the connection drops them.

use super::{Charge, Kind, MARGIN_BYTES, Seat, Transfer, overloaded};
use crate::http::{Body, Response, buffered_size};
use apiserver_core::ApiError;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Responses up to this size aren't counted, because they use no more memory than their connection.
const SMALL_BYTES: usize = 16 << 10;

impl Transfer {
    /// Checks that the user may receive this response.
    ///
    /// # Errors
    /// 429 for a large or streamed response, if the user is at the limit.
    pub(crate) fn admit(&self, response: Response) -> Result<Response, ApiError> {
        if !is_small(&response) {
            self.check()?;
        }
        Ok(response)
    }

    pub(crate) fn send(self: Arc<Self>, response: Response, seat: Option<Seat>) -> Response {
        if is_small(&response) {
            return response;
        }
        self.set_seat(seat);
        let unsent = buffered_size(&response).map(|bytes| self.charge(bytes));
        response.map(|inner| {
            ChargedBody {
                inner,
                unsent,
                transfer: self,
            }
            .boxed_unsync()
        })
    }
}

fn is_small(response: &Response) -> bool {
    buffered_size(response).is_some_and(|bytes| bytes <= SMALL_BYTES)
}

struct ChargedBody {
    inner: Body,
    /// The bytes counted against the user's limit for a buffered body.
    /// The body's only frame takes over this charge.
    unsent: Option<Charge>,
    transfer: Arc<Transfer>,
}

struct ChargedBytes {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ChargedBody {
    fn charged(&mut self, bytes: Bytes) -> Bytes {
        // Bytes shared with the watch cache need no extra memory.
        // A few of them are still counted, because their release shows that the client is reading.
        let is_cached = !bytes.is_unique() && self.transfer.kind != Kind::Stream;
        let size = if is_cached {
            bytes.len().min(SMALL_BYTES)
        } else {
            bytes.len()
        };
        let charge = self.unsent.take().unwrap_or_else(|| self.transfer.charge(size));
        Bytes::from_owner(ChargedBytes {
            bytes,
            _charge: charge,
        })
    }
}

impl http_body::Body for ChargedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some(frame) = ready!(Pin::new(&mut self.inner).poll_frame(context)?) else {
            return Poll::Ready(None);
        };
        // The user's limit is checked for each frame.
        // An idle stream counts no bytes, so a user may have opened many streams that now all send data.
        if matches!(self.transfer.kind, Kind::Watch | Kind::Stream)
            && self.transfer.exceeds_limit_by(MARGIN_BYTES)
        {
            return Poll::Ready(Some(Err(io::Error::other(overloaded()))));
        }
        Poll::Ready(Some(Ok(frame.map_data(|bytes| self.charged(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
