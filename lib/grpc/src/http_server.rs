//! The limits of all HTTP servers.
//!
//! hyper's defaults are tighter than those of Go's servers, and clients that were written against those
//! exceed them. So each limit is set here: to the value of `net/http` and `golang.org/x/net/http2`, or as
//! near as hyper gets. The length of a URL can't be set, because the `http` crate ends at 65,534 bytes.

use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto::Builder;
use std::time::Duration;

/// The size of a request's line and headers. Go has `DefaultMaxHeaderBytes`, and reads 4 KiB beyond it.
const MAX_HEAD_BYTES: u32 = (1 << 20) + 4096;
/// The number of headers in an HTTP/1 request. A proxy sends one for each group of its user. Go limits only
/// their size, but hyper allocates a table of this length for each request.
const MAX_HEADERS: usize = 2048;
/// How many requests a client may cancel before the server has looked at them, as happens while the process
/// pauses. One more closes the connection with all its watches. Go allows four times its 250 streams.
const MIN_CANCELLED_STREAMS: u32 = 1000;
/// How many malformed requests a connection may send in its life. Go has no such limit, but each one queues a
/// reset that a client need not read (CVE-2019-9514).
const MAX_MALFORMED_STREAMS: usize = 1024;
/// The flow control window of a stream, as in Go.
const STREAM_WINDOW: u32 = 1 << 20;
/// Clients learn this size from the server's settings, so Go's larger one would only take more memory.
const MAX_FRAME_BYTES: u32 = 16 << 10;
/// How much of a response may wait for the client's window. A handler with more waits too.
const SEND_BUFFER_BYTES: usize = 400 << 10;

/// The limits in which servers differ. The defaults are those of a kubelet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HttpLimits {
    /// The number of concurrent streams on an HTTP/2 connection.
    pub streams: u32,
    /// The flow control window of an HTTP/2 connection. Unread frames of under 256 bytes count as 256 against
    /// half of it, and `h2` closes a connection that has more.
    pub connection_window: u32,
    /// How long an HTTP/1 client may stay idle or take to send a request's headers.
    pub head_timeout: Duration,
    /// A silent HTTP/2 client is pinged after this time. `None` disables pings.
    pub ping_interval: Option<Duration>,
    /// It is disconnected if it doesn't respond within this time.
    pub ping_timeout: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        Self {
            streams: 250,
            connection_window: 1 << 20,
            head_timeout: Duration::from_secs(90),
            ping_interval: None,
            ping_timeout: Duration::from_secs(15),
        }
    }
}

/// Returns a builder for connections that speak HTTP/1.1 or HTTP/2. `executor` runs the streams of HTTP/2.
///
/// Responses get no `Date` header, because the bytes on the wire must not depend on the real clock.
pub fn http_server<E>(executor: E, limits: HttpLimits) -> Builder<E> {
    let mut builder = Builder::new(executor);
    builder
        .http1()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .header_read_timeout(limits.head_timeout)
        .max_buf_size(MAX_HEAD_BYTES as usize)
        .max_headers(MAX_HEADERS);
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .keep_alive_interval(limits.ping_interval)
        .keep_alive_timeout(limits.ping_timeout)
        .max_concurrent_streams(limits.streams)
        .max_pending_accept_reset_streams(limits.streams.max(MIN_CANCELLED_STREAMS) as usize)
        .max_local_error_reset_streams(MAX_MALFORMED_STREAMS)
        .max_header_list_size(MAX_HEAD_BYTES)
        .max_frame_size(MAX_FRAME_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(limits.connection_window);
    builder
}

#[cfg(test)]
mod tests;
