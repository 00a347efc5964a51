//! The bodies of requests and responses that may have taken a shortcut.

use super::SendError;
use bytes::Bytes;
use http::{HeaderMap, response};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tower::BoxError;

/// How many bytes of a response may wait for the client, unless one frame is larger.
/// This is the stream window of our HTTP/2 clients.
pub(super) const WINDOW: usize = 4 << 20;
/// Frames that are ready are joined up to this size, so that the client wakes once for them.
const JOINED_BYTES: usize = 64 << 10;

/// A part of a response. Without an `End`, the response is incomplete.
pub(super) enum Piece {
    Head(Box<response::Parts>),
    Data(Bytes, OwnedSemaphorePermit),
    End(Option<Box<HeaderMap>>),
}

/// A body that has arrived over the network or through a shortcut.
pub struct Body(Source);

enum Source {
    Network(Incoming),
    /// The mutex only makes it `Sync`.
    Request(Mutex<UnsyncBoxBody<Bytes, BoxError>>),
    Response(UnboundedReceiver<Piece>),
    Ended,
}

impl Body {
    pub(super) fn from_request<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(Source::Request(Mutex::new(
            body.map_err(Into::into).boxed_unsync(),
        )))
    }

    pub(super) fn from_response(pieces: UnboundedReceiver<Piece>) -> Self {
        Self(Source::Response(pieces))
    }
}

impl From<Incoming> for Body {
    fn from(body: Incoming) -> Self {
        Self(Source::Network(body))
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let last = match &mut self.0 {
            Source::Network(body) => return Pin::new(body).poll_frame(cx).map_err(Into::into),
            Source::Request(body) => return Pin::new(body.get_mut()).poll_frame(cx),
            Source::Ended => None,
            Source::Response(pieces) => match ready!(pieces.poll_recv(cx)) {
                Some(Piece::Data(data, _window)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Some(Piece::End(trailers)) => trailers.map(|trailers| Ok(Frame::trailers(*trailers))),
                Some(Piece::Head(_)) | None => Some(Err(SendError::Aborted.into())),
            },
        };
        self.0 = Source::Ended;
        Poll::Ready(last)
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Source::Network(body) => body.is_end_stream(),
            Source::Request(body) => body.lock().is_end_stream(),
            Source::Response(_) => false,
            Source::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Source::Network(body) => body.size_hint(),
            Source::Request(body) => body.lock().size_hint(),
            Source::Response(_) | Source::Ended => SizeHint::default(),
        }
    }
}

/// What follows the data that has been read of a body.
enum Next {
    More,
    End(Option<Box<HeaderMap>>),
    Error,
}

/// Sends the body of a response as fast as the client reads it. A server counts its frames
/// against the client until they are dropped. So they are held until the window has room, and
/// then copied, as a socket would copy them.
pub(super) async fn send(body: impl http_body::Body<Data = Bytes>, pieces: &UnboundedSender<Piece>) {
    let mut body = pin!(body);
    let window = Arc::new(Semaphore::new(WINDOW));
    loop {
        let mut data = Vec::new();
        let mut length = 0;
        let read = poll_fn(|cx| {
            while length < JOINED_BYTES {
                match body.as_mut().poll_frame(cx) {
                    Poll::Pending if length == 0 => return Poll::Pending,
                    Poll::Pending => break,
                    Poll::Ready(None) => return Poll::Ready(Next::End(None)),
                    Poll::Ready(Some(Err(_))) => return Poll::Ready(Next::Error),
                    Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                        Ok(bytes) => {
                            length += bytes.len();
                            data.push(bytes);
                        }
                        Err(frame) => {
                            return Poll::Ready(Next::End(frame.into_trailers().ok().map(Box::new)));
                        }
                    },
                }
            }
            Poll::Ready(Next::More)
        });
        let next = read.await;
        // A send fails only if the client has left, which ends the call.
        if length > 0 {
            let room = Arc::clone(&window).acquire_many_owned(length.min(WINDOW) as u32);
            let room = room.await.expect("the window is never closed");
            let _left = pieces.send(Piece::Data(data.concat().into(), room));
        }
        match next {
            Next::More => {}
            Next::End(trailers) => return drop(pieces.send(Piece::End(trailers))),
            Next::Error => return,
        }
    }
}
