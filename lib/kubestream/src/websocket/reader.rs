//! Reads the frames of a WebSocket client (RFC 6455) within a shared memory budget.
//!
//! The Python client sends all of stdin in one message, and reads no output until it has sent it. So a
//! message is read whole, as upstream does, while the budget lasts. Otherwise it is passed on in parts, as
//! fast as they are consumed.

use bytes::Bytes;
use std::{io, mem};
use tokio::io::{AsyncRead, AsyncReadExt as _, BufReader};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The bytes that one permit of the budget stands for. A message's first block is free.
/// The size is a multiple of 4, so that each part of a base64 text can be decoded by itself.
pub(super) const BLOCK: usize = 64 << 10;
/// The most that is held of one message. It is the largest message in `golang.org/x/net/websocket`.
const MAX_PART_BYTES: usize = 32 << 20;
const MAX_CONTROL_BYTES: usize = 125;

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// What the messages of a socket contain.
#[derive(Debug, Clone, Copy)]
pub(super) enum Payload {
    /// A piece of a byte stream.
    Bytes,
    /// One byte that names a channel, and data for it. Every part of a message repeats that byte.
    Channel,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// A text or binary message, or a part of one. It counts against the budget until it is dropped.
    Data(Bytes),
    Ping(Bytes),
    Close,
}

pub(super) struct Reader<R> {
    io: BufReader<R>,
    /// The number of bytes at the start of a message that all its parts have.
    prefix: usize,
    budget: &'static Semaphore,
    /// The latest data frame.
    frame: Frame,
    part: Part,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub fn new(io: R, payload: Payload, budget: &'static Semaphore) -> Self {
        Self {
            io: BufReader::new(io),
            prefix: match payload {
                Payload::Bytes => 0,
                Payload::Channel => 1,
            },
            budget,
            frame: Frame {
                opcode: BINARY,
                is_final: true,
                mask: [0; 4],
                unread: 0,
            },
            part: Part::default(),
        }
    }

    /// Fails if the connection ends, or if the client violates the protocol.
    pub async fn next(&mut self) -> io::Result<Received> {
        loop {
            if self.frame.unread == 0 {
                let mut frame = Frame::read_header(&mut self.io).await?;
                match (frame.opcode, self.frame.is_final) {
                    (TEXT | BINARY, true) | (CONTINUATION, false) => self.frame = frame,
                    (CLOSE | PING | PONG, _) if frame.is_final && frame.unread <= MAX_CONTROL_BYTES => {
                        let mut data = Vec::new();
                        frame.read(&mut self.io, &mut data, MAX_CONTROL_BYTES).await?;
                        match frame.opcode {
                            CLOSE => return Ok(Received::Close),
                            PING => return Ok(Received::Ping(data.into())),
                            _ => continue,
                        }
                    }
                    _ => return Err(io::ErrorKind::InvalidData.into()),
                }
            }
            if self.frame.unread > 0 && self.room() == 0 && !self.part.grow(self.budget) {
                let data = self.part.data[..self.prefix].to_vec();
                let full = mem::replace(
                    &mut self.part,
                    Part {
                        data,
                        permits: Vec::new(),
                    },
                );
                return Ok(Received::Data(Bytes::from_owner(full)));
            }
            let room = self.room();
            self.frame.read(&mut self.io, &mut self.part.data, room).await?;
            if self.frame.unread == 0 && self.frame.is_final {
                return Ok(Received::Data(Bytes::from_owner(mem::take(&mut self.part))));
            }
        }
    }

    fn room(&self) -> usize {
        self.prefix + self.part.limit() - self.part.data.len()
    }
}

/// The bytes of a message that haven't been passed on, with the permits for them.
#[derive(Default)]
struct Part {
    data: Vec<u8>,
    permits: Vec<SemaphorePermit<'static>>,
}

impl Part {
    fn limit(&self) -> usize {
        (1 + self.permits.len()) * BLOCK
    }

    /// Raises the limit by one block if it can. It never waits, because readers that hold permits
    /// would block each other.
    fn grow(&mut self, budget: &'static Semaphore) -> bool {
        self.limit() < MAX_PART_BYTES
            && budget
                .try_acquire()
                .map(|permit| self.permits.push(permit))
                .is_ok()
    }
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

struct Frame {
    /// Includes the reserved bits, so that a frame which sets one has no known opcode.
    opcode: u8,
    is_final: bool,
    /// The masking key, starting with the byte for the next unread byte.
    mask: [u8; 4],
    unread: usize,
}

impl Frame {
    async fn read_header(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let [first, second] = io.read_u16().await?.to_be_bytes();
        let length = match second {
            // A client must mask its frames.
            ..0x80 => return Err(io::ErrorKind::InvalidData.into()),
            0xfe => u64::from(io.read_u16().await?),
            0xff => io.read_u64().await?,
            _ => u64::from(second & 0x7f),
        };
        Ok(Self {
            opcode: first & 0x7f,
            is_final: first & 0x80 != 0,
            mask: io.read_u32().await?.to_be_bytes(),
            unread: usize::try_from(length).map_err(io::Error::other)?,
        })
    }

    /// Appends up to `most` bytes of the payload to `data`.
    async fn read(
        &mut self,
        io: &mut (impl AsyncRead + Unpin),
        data: &mut Vec<u8>,
        most: usize,
    ) -> io::Result<()> {
        let start = data.len();
        let length = most.min(self.unread);
        data.resize(start + length, 0);
        io.read_exact(&mut data[start..]).await?;
        for (at, byte) in data[start..].iter_mut().enumerate() {
            *byte ^= self.mask[at % 4];
        }
        self.mask.rotate_left(length % 4);
        self.unread -= length;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK, Payload, Reader, Received};
    use std::io::ErrorKind;
    use tokio::sync::Semaphore;
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;
    use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

    fn data(kind: Data, payload: &[u8], is_final: bool) -> Frame {
        Frame::message(payload.to_vec(), OpCode::Data(kind), is_final)
    }

    fn wire(frames: impl IntoIterator<Item = Frame>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for mut frame in frames {
            frame.header_mut().mask = Some([1, 2, 4, 8]);
            frame.format(&mut bytes).expect("written");
        }
        bytes
    }

    #[tokio::test]
    async fn a_message_is_whole_while_the_budget_lasts_and_in_parts_otherwise() {
        static BUDGET: Semaphore = Semaphore::const_new(2);
        let message: Vec<u8> = (1..=251).cycle().take(1 + 3 * BLOCK).collect();
        let bytes = wire([
            data(Data::Text, &message, true),
            data(Data::Binary, &message, true),
        ]);
        let mut reader = Reader::new(&bytes[..], Payload::Channel, &BUDGET);
        let whole = reader.next().await.expect("read");
        assert_eq!(whole, Received::Data(message.clone().into()));
        assert_eq!(BUDGET.available_permits(), 0);
        for block in message[1..].chunks(BLOCK) {
            let part = [&message[..1], block].concat();
            assert_eq!(reader.next().await.expect("read"), Received::Data(part.into()));
        }
        drop(whole);
        assert_eq!(BUDGET.available_permits(), 2);
    }

    #[tokio::test]
    async fn fragments_are_joined_around_control_frames() {
        static BUDGET: Semaphore = Semaphore::const_new(0);
        let bytes = wire([
            data(Data::Binary, &[7; 301], false),
            Frame::ping("hi"),
            Frame::pong("ho"),
            data(Data::Continue, &[7; BLOCK], false),
            data(Data::Continue, &[], true),
            Frame::close(None),
        ]);
        let mut reader = Reader::new(&bytes[..], Payload::Bytes, &BUDGET);
        let sevens = |length| Received::Data(vec![7; length].into());
        for expected in [
            Received::Ping("hi".into()),
            sevens(BLOCK),
            sevens(301),
            Received::Close,
        ] {
            assert_eq!(reader.next().await.expect("read"), expected);
        }
    }

    #[tokio::test]
    async fn frames_that_violate_the_protocol_are_refused() {
        static BUDGET: Semaphore = Semaphore::const_new(0);
        let unmasked = vec![0x82, 0];
        let reserved_bit = vec![0xc2, 0x80, 0, 0, 0, 0];
        for bytes in [
            unmasked,
            reserved_bit,
            wire([data(Data::Continue, b"a", true)]),
            wire([data(Data::Binary, b"a", false), data(Data::Binary, b"b", true)]),
            wire([Frame::ping(vec![0; 126])]),
        ] {
            let error = Reader::new(&bytes[..], Payload::Bytes, &BUDGET).next().await;
            assert_eq!(error.expect_err("refused").kind(), ErrorKind::InvalidData);
        }
    }
}
