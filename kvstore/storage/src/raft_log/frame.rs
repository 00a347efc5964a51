//! The format of a frame in a log file: a header and a `raftpb.LogFrame`, padded to a multiple of
//! eight bytes.
//!
//! | bytes | content |
//! |---|---|
//! | 0..8 | a constant with the version of this format, plus the number of the file |
//! | 8..12 | the length of the message |
//! | 12..16 | the checksum of the frame before this one |
//! | 16..20 | how much of the file was durable when this frame was written |
//! | 20..24 | CRC-32C of the header up to here and the message |
//!
//! All numbers are little endian. A file may contain frames of an earlier use or from before a crash.
//! The file number and the chain of checksums distinguish these stale frames from valid ones.

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use proto::raftpb::LogFrame;
use std::ops::Range;

/// The magic number of a frame. Its fourth byte from the left is the version of the format.
const MARK: u64 = 0x7472_6c01_0000_0000;
const HEADER: usize = 24;
const CHECKSUM: Range<usize> = 20..24;
const ALIGNMENT: usize = 8;

/// Where a frame is written.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// The number of the file.
    pub file: u64,
    /// The checksum of the previous frame.
    pub previous: u32,
    /// How many bytes of the file are durable.
    pub durable: u32,
}

/// A frame that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    pub message: Bytes,
    pub previous: u32,
    pub durable: u32,
    pub checksum: u32,
    /// The length with header and padding.
    pub length: usize,
}

/// The total length of a frame whose message has `message` bytes.
pub const fn framed(message: usize) -> usize {
    (HEADER + message).next_multiple_of(ALIGNMENT)
}

/// Adds a frame to `out` and returns its checksum.
pub fn encode(out: &mut BytesMut, message: &LogFrame, at: Position) -> u32 {
    let start = out.len();
    let length = message.encoded_len();
    out.reserve(framed(length));
    out.put_u64_le(mark(at.file));
    out.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
    out.put_u32_le(at.previous);
    out.put_u32_le(at.durable);
    out.put_u32_le(0);
    // A `BytesMut` grows, so encoding can't run out of space.
    let _ = message.encode(out);
    let checksum = checksum(&out[start..]);
    out[start..][CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    out.put_bytes(0, framed(length) - HEADER - length);
    checksum
}

/// The frame at the start of `bytes`; `None` if there is no whole frame of this file.
pub fn parse(bytes: &Bytes, file: u64) -> Option<Frame> {
    let number = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    if bytes.get(..8)? != mark(file).to_le_bytes() {
        return None;
    }
    let message = HEADER..HEADER.checked_add(number(8)? as usize)?;
    let stored = number(CHECKSUM.start)?;
    if bytes.len() < message.end || checksum(&bytes[..message.end]) != stored {
        return None;
    }
    Some(Frame {
        length: framed(message.len()),
        message: bytes.slice(message),
        previous: number(12)?,
        durable: number(16)?,
        checksum: stored,
    })
}

/// Reads the frames of a file, up to the first that is missing, torn or left from an earlier use of the file.
/// Returns them with their offsets, and the offset at which they end. The first frame's link to its
/// predecessor isn't checked.
pub fn scan(bytes: &Bytes, file: u64) -> (Vec<(usize, Frame)>, usize) {
    let mut frames = Vec::<(usize, Frame)>::new();
    let mut at = 0;
    while at < bytes.len()
        && let Some(frame) = parse(&bytes.slice(at..), file)
        && frames
            .last()
            .is_none_or(|(_, last)| last.checksum == frame.previous)
    {
        let length = frame.length;
        frames.push((at, frame));
        at += length;
    }
    (frames, at)
}

/// Whether a later frame shows that the bytes at `end` were durable once. If so, the disk has damaged them.
/// Otherwise, a crash has interrupted the write.
pub fn is_damaged(bytes: &Bytes, file: u64, end: usize) -> bool {
    let mark = mark(file).to_le_bytes();
    (end..bytes.len())
        .step_by(ALIGNMENT)
        .filter(|at| bytes[*at..].starts_with(&mark))
        .filter_map(|at| parse(&bytes.slice(at..), file))
        .any(|frame| frame.durable as usize > end)
}

const fn mark(file: u64) -> u64 {
    MARK.wrapping_add(file)
}

fn checksum(frame: &[u8]) -> u32 {
    let head = crc32c::crc32c(&frame[..CHECKSUM.start]);
    crc32c::crc32c_append(head, &frame[CHECKSUM.end..])
}

#[cfg(test)]
mod tests {
    use super::{Position, encode, is_damaged, scan};
    use bytes::{Bytes, BytesMut};
    use proto::raftpb::{LogFrame, LogId};

    /// Three frames, each written after the one before was durable, and where they begin.
    fn file(number: u64) -> (BytesMut, Vec<usize>) {
        let mut out = BytesMut::new();
        let mut starts = Vec::new();
        let mut previous = 7;
        for index in [1, 300, 70_000] {
            starts.push(out.len());
            let message = LogFrame {
                committed: Some(LogId { term: 1, index }),
                ..LogFrame::default()
            };
            let durable = out.len() as u32;
            let at = Position {
                file: number,
                previous,
                durable,
            };
            previous = encode(&mut out, &message, at);
        }
        (out, starts)
    }

    #[test]
    fn frames_are_read_until_the_first_that_is_torn() {
        let (whole, starts) = file(3);
        let length = whole.len();
        let (frames, end) = scan(&whole.clone().freeze(), 3);
        assert_eq!((frames.len(), end), (3, length));
        assert_eq!(scan(&whole.clone().freeze(), 4).0, []);
        for cut in 1..length {
            let whole = Bytes::copy_from_slice(&whole[..length - cut]);
            let (frames, end) = scan(&whole, 3);
            assert!(frames.len() < 3 || cut < 8, "only padding may be missing");
            assert!(starts.contains(&end) || frames.len() == 3);
            assert!(!is_damaged(&whole, 3, end), "cut by {cut}");
        }
    }

    #[test]
    fn damage_is_told_from_a_torn_end_by_what_was_durable() {
        let (whole, starts) = file(3);
        for (frame, damaged) in [(0, true), (1, true), (2, false)] {
            let mut whole = whole.clone();
            whole[starts[frame] + 25] ^= 1;
            let whole = whole.freeze();
            let (_, end) = scan(&whole, 3);
            assert_eq!(end, starts[frame]);
            assert_eq!(is_damaged(&whole, 3, end), damaged, "frame {frame}");
        }
    }

    #[test]
    fn frames_from_before_a_crash_don_t_follow_new_ones() {
        let (old, starts) = file(3);
        let message = LogFrame {
            committed: Some(LogId { term: 2, index: 1 }),
            ..LogFrame::default()
        };
        let mut new = BytesMut::new();
        let at = Position {
            file: 3,
            previous: 7,
            durable: 0,
        };
        encode(&mut new, &message, at);
        assert_eq!(
            new.len(),
            starts[1],
            "the old second frame begins where the new one ends"
        );
        new.extend_from_slice(&old[starts[1]..]);
        assert_eq!(scan(&new.freeze(), 3).0.len(), 1);
    }
}
