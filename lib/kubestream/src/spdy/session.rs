//! A SPDY connection and its streams.

use super::frame::{
    self, FIN, Frame, FrameReader, GOAWAY, HEADERS, MAX_DATA, PING, RST_STREAM, SYN_REPLY, SYN_STREAM,
};
use super::headers::{Decoder, Encoder, Headers};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::BoxedIo;
use support::panics::{self, Panicked};
use tokio::io::{AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The capacity of the queue of outgoing frames. Senders wait when it is full.
const WRITE_BACKLOG: usize = 32;
/// The number of data frames that are buffered for one stream.
/// Beyond it the whole connection waits, because there is no flow control per stream.
const READ_BACKLOG: usize = 64;
/// The number of incoming streams that can wait to be accepted.
const ACCEPT_BACKLOG: usize = 64;
/// The limit for the unread bytes of all streams together. Beyond it, the whole connection waits.
const MAX_UNREAD_BYTES: usize = 8 << 20;
/// The maximum number of streams that the peer may have open. Each forwarded connection needs two.
const MAX_STREAMS: usize = 2048;
/// How long the peer may take to reply to a new stream, as in `httpstream/spdy/connection.go` of
/// `k8s.io/streaming` (Kubernetes 1.36). A runtime that has given up waiting for streams never replies, and
/// leaves the connection open.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const REFUSED_STREAM: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The side that opened the connection. It uses odd stream IDs.
    Client,
    Server,
}

/// Why a stream wasn't opened.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("the connection has ended")]
    Ended,
    #[error("the peer refused the stream")]
    Refused,
    #[error("timed out waiting for the peer to accept the stream")]
    Timeout,
}

/// The peer's first response to a stream.
#[derive(Clone, Copy, Default)]
struct Reply {
    id: u32,
    is_accepted: bool,
}

/// Received data, with a permit for its share of [`MAX_UNREAD_BYTES`].
type Unread = (Bytes, OwnedSemaphorePermit);
type Readers = Arc<Mutex<BTreeMap<u32, mpsc::Sender<Unread>>>>;

enum Outgoing {
    Frame(Vec<u8>),
    /// A frame whose headers aren't encoded yet. The writer task encodes them, because
    /// compression depends on frame order.
    Headers {
        kind: u16,
        prefix: Vec<u8>,
        headers: Headers,
    },
    /// The end of the session. All earlier frames have been written when the writer task gets it.
    End,
}

/// A SPDY connection. Dropping it closes the connection.
pub struct Session {
    outgoing: mpsc::Sender<Outgoing>,
    readers: Readers,
    next_id: u32,
    /// The reply to the newest stream that has one. Streams are opened one at a time.
    reply: watch::Receiver<Reply>,
    incoming: mpsc::Receiver<Stream>,
    _reader: AbortOnDropHandle<Result<(), Panicked>>,
    writer: AbortOnDropHandle<Result<(), Panicked>>,
}

/// One bidirectional stream of a session.
pub struct Stream {
    pub id: u32,
    pub headers: Headers,
    data: mpsc::Receiver<Unread>,
    /// The permit that counts this stream against [`MAX_STREAMS`], if the peer opened the stream.
    _permit: Option<OwnedSemaphorePermit>,
    writer: StreamWriter,
}

/// A handle for the sending half of a stream.
#[derive(Clone)]
pub struct StreamWriter {
    id: u32,
    outgoing: mpsc::Sender<Outgoing>,
}

impl Session {
    pub fn start(io: BoxedIo, role: Role) -> io::Result<Self> {
        let (read, write) = tokio::io::split(io);
        let (outgoing, receiver) = mpsc::channel(WRITE_BACKLOG);
        let (accept, incoming) = mpsc::channel(ACCEPT_BACKLOG);
        let (replied, reply) = watch::channel(Reply::default());
        let readers = Readers::default();
        let reader = Reader {
            io: read,
            decoder: Decoder::new()?,
            outgoing: outgoing.clone(),
            readers: Arc::clone(&readers),
            replied,
            accept,
            stream_permits: Arc::new(Semaphore::new(MAX_STREAMS)),
            room: Arc::new(Semaphore::new(MAX_UNREAD_BYTES)),
        };
        Ok(Self {
            outgoing,
            readers,
            next_id: if role == Role::Client { 1 } else { 2 },
            reply,
            incoming,
            _reader: AbortOnDropHandle::new(panics::spawn("stream", reader.run())),
            writer: AbortOnDropHandle::new(panics::spawn("stream", write_all(write, receiver))),
        })
    }

    /// Returns the next stream that the peer opened, which is already acknowledged.
    /// `None` when the connection has ended.
    pub async fn accept(&mut self) -> Option<Stream> {
        self.incoming.recv().await
    }

    /// Closes the connection after all that the streams have sent. Dropping the session would lose the last frames.
    pub async fn close(self) {
        if send(&self.outgoing, Outgoing::End).await.is_ok() {
            // A panic of the task has been logged.
            let _ = self.writer.await;
        }
    }

    /// Opens a new stream, and waits until the peer has accepted it.
    ///
    /// # Errors
    /// When the peer refuses the stream or doesn't reply, or the connection ends.
    pub async fn open(&mut self, headers: Headers) -> Result<Stream, OpenError> {
        let id = self.next_id;
        self.next_id += 2;
        let (sender, data) = mpsc::channel(READ_BACKLOG);
        self.readers.lock().insert(id, sender);
        let mut prefix = id.to_be_bytes().to_vec();
        prefix.extend_from_slice(&[0; 6]);
        let message = Outgoing::Headers {
            kind: SYN_STREAM,
            prefix,
            headers: headers.clone(),
        };
        let replying = async {
            send(&self.outgoing, message).await.ok()?;
            let reply = self.reply.wait_for(|reply| reply.id >= id).await;
            reply.ok().map(|reply| *reply)
        };
        let reply = timeout(REPLY_TIMEOUT, replying).await;
        let reply = reply.map_err(|_| OpenError::Timeout)?.ok_or(OpenError::Ended)?;
        if reply.id != id || !reply.is_accepted {
            return Err(OpenError::Refused);
        }
        let writer = StreamWriter {
            id,
            outgoing: self.outgoing.clone(),
        };
        Ok(Stream {
            id,
            headers,
            data,
            _permit: None,
            writer,
        })
    }
}

impl Stream {
    /// Receives the next bytes. Returns `None` when the peer has closed its half.
    pub async fn recv(&mut self) -> Option<Bytes> {
        self.data.recv().await.map(|(data, _)| data)
    }

    pub fn writer(&self) -> StreamWriter {
        self.writer.clone()
    }
}

impl StreamWriter {
    /// Sends data on the stream.
    ///
    /// # Errors
    /// When the connection has ended.
    pub async fn send(&self, data: &[u8]) -> io::Result<()> {
        for chunk in data.chunks(MAX_DATA) {
            send(&self.outgoing, Outgoing::Frame(frame::data(self.id, 0, chunk))).await?;
        }
        Ok(())
    }

    /// Closes the sending half. The receiving half stays open.
    pub async fn finish(&self) {
        // If the connection has ended, the stream is already closed.
        let _ = send(&self.outgoing, Outgoing::Frame(frame::data(self.id, FIN, &[]))).await;
    }
}

async fn send(outgoing: &mpsc::Sender<Outgoing>, message: Outgoing) -> io::Result<()> {
    let sent = outgoing.send(message).await;
    sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
}

async fn write_all(mut io: WriteHalf<BoxedIo>, mut outgoing: mpsc::Receiver<Outgoing>) {
    let mut encoder = Encoder::default();
    while let Some(message) = outgoing.recv().await {
        let frame = match message {
            Outgoing::Frame(frame) => frame,
            Outgoing::Headers {
                kind,
                mut prefix,
                headers,
            } => {
                prefix.extend_from_slice(&encoder.encode(&headers));
                frame::control(kind, 0, &prefix)
            }
            Outgoing::End => return,
        };
        if io.write_all(&frame).await.is_err() || io.flush().await.is_err() {
            return;
        }
    }
}

struct Reader {
    io: ReadHalf<BoxedIo>,
    decoder: Decoder,
    outgoing: mpsc::Sender<Outgoing>,
    readers: Readers,
    replied: watch::Sender<Reply>,
    accept: mpsc::Sender<Stream>,
    stream_permits: Arc<Semaphore>,
    room: Arc<Semaphore>,
}

impl Reader {
    async fn run(mut self) {
        if let Ok(Err(error)) = panics::contained("stream", self.read_all()).await {
            tracing::debug!(%error, "a SPDY connection ended with an error");
        }
        // Dropping the senders ends all streams for their readers.
        self.readers.lock().clear();
    }

    async fn read_all(&mut self) -> io::Result<()> {
        let mut frames = FrameReader::default();
        while let Some(frame) = frames.read(&mut self.io).await? {
            match frame {
                Frame::Data { stream, flags, data } => self.data(stream, flags, data).await,
                Frame::Control { kind, flags, body } => {
                    if kind == GOAWAY {
                        // Open streams continue; the peer closes the connection after them.
                        continue;
                    }
                    self.control(kind, flags, &body).await?;
                }
            }
        }
        Ok(())
    }

    async fn data(&mut self, stream: u32, flags: u8, data: Bytes) {
        let sender = self.readers.lock().get(&stream).cloned();
        if let Some(sender) = sender
            && !data.is_empty()
            && let Ok(bytes) = u32::try_from(data.len())
            && let Ok(room) = Arc::clone(&self.room).acquire_many_owned(bytes).await
            && sender.send((data, room)).await.is_err()
        {
            // The stream's reader is gone, so further data is dropped.
            self.readers.lock().remove(&stream);
        }
        if flags & FIN != 0 {
            self.readers.lock().remove(&stream);
        }
    }

    async fn control(&mut self, kind: u16, flags: u8, body: &[u8]) -> io::Result<()> {
        match kind {
            SYN_STREAM => self.opened(flags, body).await,
            SYN_REPLY => {
                let id = frame::leading_id(body)?;
                // The headers are unused, but must be decoded to keep the compression state in sync.
                self.decoder.decode(body.get(4..).unwrap_or_default())?;
                if flags & FIN != 0 {
                    self.readers.lock().remove(&id);
                }
                self.note_reply(id, true);
                Ok(())
            }
            RST_STREAM => {
                let id = frame::leading_id(body)?;
                self.readers.lock().remove(&id);
                self.note_reply(id, false);
                Ok(())
            }
            PING => send(&self.outgoing, Outgoing::Frame(frame::control(PING, 0, body))).await,
            HEADERS => self.decoder.decode(body.get(4..).unwrap_or_default()).map(drop),
            // Other frames, such as SETTINGS and WINDOW_UPDATE, are ignored.
            _ => Ok(()),
        }
    }

    fn note_reply(&self, id: u32, is_accepted: bool) {
        self.replied.send_modify(|newest| {
            if id > newest.id {
                *newest = Reply { id, is_accepted };
            }
        });
    }

    async fn opened(&mut self, flags: u8, body: &[u8]) -> io::Result<()> {
        let id = frame::leading_id(body)?;
        let headers = self.decoder.decode(body.get(10..).unwrap_or_default())?;
        let Ok(permit) = Arc::clone(&self.stream_permits).try_acquire_owned() else {
            let body = [id.to_be_bytes(), REFUSED_STREAM.to_be_bytes()].concat();
            return send(
                &self.outgoing,
                Outgoing::Frame(frame::control(RST_STREAM, 0, &body)),
            )
            .await;
        };
        self.readers.lock().retain(|_, reader| !reader.is_closed());
        let (sender, data) = mpsc::channel(READ_BACKLOG);
        if flags & FIN == 0 {
            self.readers.lock().insert(id, sender);
        }
        let reply = Outgoing::Headers {
            kind: SYN_REPLY,
            prefix: id.to_be_bytes().to_vec(),
            headers: Headers::default(),
        };
        send(&self.outgoing, reply).await?;
        let writer = StreamWriter {
            id,
            outgoing: self.outgoing.clone(),
        };
        let stream = Stream {
            id,
            headers,
            data,
            _permit: Some(permit),
            writer,
        };
        // This only fails if the session is ending and accepts no more streams.
        let _ = self.accept.send(stream).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{FIN, Headers, MAX_DATA, MAX_STREAMS, OpenError, Outgoing, Role, Session, frame, send};

    #[tokio::test]
    async fn streams_carry_bytes_both_ways_and_halves_end_apart() {
        let (mut client, mut server) = connected();
        for name in ["error", "data"] {
            let mut ours = client
                .open(Headers::new(&[("streamType", name)]))
                .await
                .expect("a stream");
            let mut theirs = server.accept().await.expect("a stream");
            assert_eq!(theirs.headers.get("streamtype"), Some(name));
            ours.writer().send(&[7; 100_000]).await.expect("sent");
            ours.writer().finish().await;
            let mut received = 0;
            while let Some(data) = theirs.recv().await {
                received += data.len();
            }
            assert_eq!(received, 100_000);
            theirs.writer().send(b"still here").await.expect("sent");
            theirs.writer().finish().await;
            assert_eq!(ours.recv().await.as_deref(), Some(&b"still here"[..]));
            assert_eq!(ours.recv().await, None);
        }
        drop(client);
        assert!(server.accept().await.is_none());
    }

    fn connected() -> (Session, Session) {
        let (near, far) = tokio::io::duplex(1024);
        let client = Session::start(Box::new(near), Role::Client).expect("a client");
        (
            client,
            Session::start(Box::new(far), Role::Server).expect("a server"),
        )
    }

    #[tokio::test]
    async fn a_large_frame_arrives_in_small_parts() {
        let (mut client, mut server) = connected();
        let ours = client.open(Headers::default()).await.expect("a stream");
        let large = frame::data(ours.id, FIN, &vec![7; 2 * MAX_DATA + 1]);
        send(&client.outgoing, Outgoing::Frame(large))
            .await
            .expect("sent");
        let mut theirs = server.accept().await.expect("a stream");
        for expected in [Some(MAX_DATA), Some(MAX_DATA), Some(1), None] {
            assert_eq!(theirs.recv().await.map(|data| data.len()), expected);
        }
    }

    #[tokio::test]
    async fn streams_beyond_the_limit_are_rejected_until_one_ends() {
        let (mut client, mut server) = connected();
        let mut open = Vec::new();
        for _ in 0..MAX_STREAMS {
            client.open(Headers::default()).await.expect("a stream");
            open.push(server.accept().await.expect("a stream"));
        }
        let refused = client.open(Headers::default()).await;
        assert_eq!(refused.err(), Some(OpenError::Refused));
        open.pop();
        let next = client.open(Headers::default()).await.expect("a stream");
        assert_eq!(server.accept().await.expect("a stream").id, next.id);
    }
}
