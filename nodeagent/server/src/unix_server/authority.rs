//! Rewrites the `:authority` header of gRPC requests on unix sockets.
//!
//! grpc-go and other clients send the socket's path as `:authority`. That isn't a valid host name, so h2 resets the
//! request. This module re-encodes the headers of all requests with `localhost` as the host, and passes the rest of
//! the connection (RFC 9113) on unchanged.

use loona_hpack::Decoder;
use std::io;
use support::BoxedIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, copy, split};

/// The length of the HTTP/2 connection preface.
const PREFACE: usize = 24;
/// HTTP/2's default maximum frame size, which our server doesn't raise.
const MAX_FRAME: usize = 16 << 10;
/// The size limit for one request's headers. Those of gRPC have a few hundred bytes.
const MAX_HEADERS: usize = 8 << 10;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// Connects a client to a server until both have ended.
pub async fn relay(client: BoxedIo, server: DuplexStream) -> io::Result<()> {
    let (mut requests, mut responses_to) = split(client);
    let (mut responses, mut requests_to) = split(server);
    let forth = async {
        pass_requests(&mut requests, &mut requests_to).await?;
        requests_to.shutdown().await
    };
    let back = async {
        copy(&mut responses, &mut responses_to).await?;
        responses_to.shutdown().await
    };
    tokio::try_join!(forth, back).map(drop)
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

async fn pass_requests(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut preface = [0; PREFACE];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    let mut decoder = Decoder::new();
    while let Some(frame) = read(from).await? {
        let frame = if frame.kind == HEADERS {
            let (flags, stream) = (frame.flags, frame.stream);
            let block = header_block(from, frame).await?;
            Frame {
                kind: HEADERS,
                flags: flags & END_STREAM | END_HEADERS,
                stream,
                payload: for_localhost(&mut decoder, &block)?,
            }
        } else {
            frame
        };
        write(to, &frame).await?;
    }
    Ok(())
}

/// Reads one frame. Returns `None` when the client has closed the connection.
async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Frame>> {
    let mut head = [0; 9];
    if from.read(&mut head[..1]).await? == 0 {
        return Ok(None);
    }
    from.read_exact(&mut head[1..]).await?;
    let [a, b, c, kind, flags, d, e, f, g] = head;
    let length = u32::from_be_bytes([0, a, b, c]) as usize;
    if length > MAX_FRAME {
        return Err(invalid("an HTTP/2 frame is too long"));
    }
    let mut payload = vec![0; length];
    from.read_exact(&mut payload).await?;
    Ok(Some(Frame {
        kind,
        flags,
        stream: u32::from_be_bytes([d, e, f, g]),
        payload,
    }))
}

async fn write(to: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> io::Result<()> {
    let length = u32::try_from(frame.payload.len()).map_err(|_| invalid("an HTTP/2 frame is too long"))?;
    let mut bytes = length.to_be_bytes()[1..].to_vec();
    bytes.extend([frame.kind, frame.flags]);
    bytes.extend(frame.stream.to_be_bytes());
    bytes.extend(&frame.payload);
    to.write_all(&bytes).await
}

/// Reads the header block that starts in `first`, including CONTINUATION frames, without padding and priority.
async fn header_block(from: &mut (impl AsyncRead + Unpin), first: Frame) -> io::Result<Vec<u8>> {
    let mut block = first.payload;
    if first.flags & PADDED != 0 {
        let padding = usize::from(
            *block
                .first()
                .ok_or_else(|| invalid("a padded HEADERS frame has no pad length"))?,
        );
        let end = block.len().checked_sub(padding).filter(|end| *end > 0);
        block.truncate(end.ok_or_else(|| invalid("a HEADERS frame has more padding than payload"))?);
        block.remove(0);
    }
    if first.flags & PRIORITY != 0 {
        if block.len() < 5 {
            return Err(invalid("the priority of a HEADERS frame is truncated"));
        }
        block.drain(..5);
    }
    let mut flags = first.flags;
    while flags & END_HEADERS == 0 {
        let next = read(from).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        if next.kind != CONTINUATION || next.stream != first.stream {
            return Err(invalid("expected a CONTINUATION frame"));
        }
        flags = next.flags;
        block.extend(next.payload);
        if block.len() > MAX_HEADERS {
            return Err(invalid("the HTTP/2 headers are too long"));
        }
    }
    Ok(block)
}

/// Re-encodes a header block with `localhost` as `:authority`, using only literals that bypass HPACK's dynamic table.
fn for_localhost(decoder: &mut Decoder<'_>, block: &[u8]) -> io::Result<Vec<u8>> {
    let mut written = Vec::with_capacity(block.len() * 2);
    let decoded = decoder.decode_with_cb(block, |name, value| {
        let value: &[u8] = if *name == *b":authority" {
            b"localhost"
        } else {
            &value
        };
        // Bound the output, because a few bytes of HPACK can refer to thousands that were sent before.
        if written.len() <= MAX_HEADERS {
            written.push(0);
            add_text(&mut written, &name);
            add_text(&mut written, value);
        }
    });
    decoded.map_err(|error| invalid(&format!("failed to decode the HTTP/2 headers: {error}")))?;
    if written.len() > MAX_HEADERS {
        return Err(invalid("the HTTP/2 headers are too long"));
    }
    Ok(written)
}

/// Appends an HPACK string literal without Huffman coding (RFC 7541, section 5.2).
fn add_text(to: &mut Vec<u8>, text: &[u8]) {
    const FULL: usize = 0x7f;
    if let Some(short) = u8::try_from(text.len())
        .ok()
        .filter(|length| usize::from(*length) < FULL)
    {
        to.push(short);
    } else {
        to.push(0x7f);
        let mut rest = text.len() - FULL;
        while rest >= 0x80 {
            to.push((rest % 0x80) as u8 | 0x80);
            rest /= 0x80;
        }
        to.push(rest as u8);
    }
    to.extend(text);
}

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::{
        CONTINUATION, END_HEADERS, END_STREAM, Frame, HEADERS, PADDED, PRIORITY, add_text, for_localhost,
        pass_requests, read, write,
    };
    use loona_hpack::{Decoder, Encoder};

    fn headers(authority: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
        let long = "x".repeat(300);
        let headers = [
            (":method", "POST"),
            (":authority", authority),
            (":path", "/v1.X/Y"),
            ("te", "trailers"),
            ("long", &long),
        ];
        headers
            .map(|(name, value)| (name.as_bytes().to_vec(), value.as_bytes().to_vec()))
            .to_vec()
    }

    fn decoded(block: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        Decoder::new().decode(block).expect("headers")
    }

    #[tokio::test]
    async fn the_path_of_a_socket_is_no_host() {
        let sent = headers("/var/lib/kubelet/device-plugins/kubelet.sock");
        let mut encoder = Encoder::new();
        let mut encode = || encoder.encode(sent.iter().map(|(name, value)| (&name[..], &value[..])));
        let (first, second) = (encode(), encode());
        assert!(
            second.len() < first.len(),
            "the second names what the first one said"
        );
        let mut padded = vec![3, 0, 0, 0, 0, 9];
        padded.extend(&second);
        padded.extend([0; 3]);
        let frame = |kind, flags, payload: &[u8]| Frame {
            kind,
            flags,
            stream: 1,
            payload: payload.to_vec(),
        };
        let mut input = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        for frame in [
            frame(4, 0, &[]),
            frame(HEADERS, END_STREAM, &first[..9]),
            frame(CONTINUATION, END_HEADERS, &first[9..]),
            frame(0, END_STREAM, b"data"),
            frame(HEADERS, END_HEADERS | PADDED | PRIORITY, &padded),
        ] {
            write(&mut input, &frame).await.expect("written");
        }
        let mut output = Vec::new();
        pass_requests(&mut &input[..], &mut output).await.expect("frames");
        let mut output = &output[24..];
        let mut frames = Vec::new();
        while let Some(frame) = read(&mut output).await.expect("frames") {
            frames.push((frame.kind, frame.flags, frame.payload));
        }
        let [settings, one, data, two] = &frames[..] else {
            panic!("{} frames", frames.len());
        };
        assert_eq!((settings.0, &data.2[..]), (4, &b"data"[..]));
        assert_eq!(
            (one.0, one.1, two.1),
            (HEADERS, END_STREAM | END_HEADERS, END_HEADERS)
        );
        for block in [&one.2, &two.2] {
            assert_eq!(decoded(block), headers("localhost"));
        }
    }

    #[test]
    fn a_few_bytes_cannot_become_many() {
        let mut block = vec![0x40];
        add_text(&mut block, b"name");
        add_text(&mut block, &[b'x'; 3000]);
        block.extend([0x80 | 62; 1000]);
        let refused = for_localhost(&mut Decoder::new(), &block).expect_err("3 MB of headers");
        assert_eq!(refused.to_string(), "the HTTP/2 headers are too long");
    }
}
