//! Decompresses Zstandard data, which is a series of frames (RFC 8878).

use ruzstd::decoding::StreamingDecoder;
use std::io::Read as _;

const MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// The decoder's own errors are dumps of its types, and tell a user no more than this.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the zstd data is damaged or incomplete")]
pub struct Damaged;

pub fn is_compressed(bytes: &[u8]) -> bool {
    // `pzstd` begins with a skippable frame.
    bytes.starts_with(MAGIC) || skippable(bytes).is_some()
}

pub fn decompress(mut packed: &[u8]) -> Result<Vec<u8>, Damaged> {
    let mut plain = Vec::new();
    while !packed.is_empty() {
        if let Some(frame) = skippable(packed) {
            let (length, rest) = frame.split_first_chunk::<4>().ok_or(Damaged)?;
            packed = rest.get(u32::from_le_bytes(*length) as usize..).ok_or(Damaged)?;
        } else {
            let mut frame = StreamingDecoder::new(&mut packed).or(Err(Damaged))?;
            frame.read_to_end(&mut plain).or(Err(Damaged))?;
        }
    }
    Ok(plain)
}

/// Returns what follows the magic number of a skippable frame. It begins with the frame's length.
fn skippable(bytes: &[u8]) -> Option<&[u8]> {
    match bytes {
        [0x50..=0x5f, 0x2a, 0x4d, 0x18, rest @ ..] => Some(rest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Damaged, decompress, is_compressed};

    #[test]
    fn all_frames_are_read_and_must_be_complete() {
        let frame = trireme_host::command::filter("zstd", &["--stdout"], b"ab").expect("zstd");
        let skipped = b"\x50\x2a\x4d\x18\x01\0\0\0x";
        let packed = [&skipped[..], &frame[..], &skipped[..], &frame[..]].concat();
        assert!(is_compressed(&frame) && is_compressed(&packed) && !is_compressed(b"ab"));
        assert_eq!(decompress(&packed).expect("valid"), b"abab");
        assert_eq!(decompress(&packed[..packed.len() - 5]), Err(Damaged));
    }
}
