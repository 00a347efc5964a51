//! A response body whose frames are charged until the connection drops them.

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

/// A response of this size costs no more than its connection. It isn't counted.
const SMALL_BYTES: usize = 16 << 10;

impl Transfer {
    /// # Errors
    /// 429 for a large or streamed response, if the user is at the limit.
    pub(in crate::handler_chain) fn admit(&self, response: Response) -> Result<Response, ApiError> {
        if !is_small(&response) {
            self.check()?;
        }
        Ok(response)
    }

    pub(in crate::handler_chain) fn send(
        self: Arc<Self>,
        response: Response,
        seat: Option<Seat>,
    ) -> Response {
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
    /// For a body that is in memory already. Its only frame takes this over.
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
        // The cache holds shared bytes anyway. A small charge still shows whether the client reads them.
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
        // An idle stream costs nothing, so a user may have opened any number of them.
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
