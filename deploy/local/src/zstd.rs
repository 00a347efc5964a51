//! Decompresses Zstandard data, which is a series of frames (RFC 8878).

use anyhow::Context as _;
use ruzstd::decoding::StreamingDecoder;
use std::io::Read as _;

pub fn decompress(mut packed: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut plain = Vec::new();
    while !packed.is_empty() {
        // A skippable frame has its length after its magic number.
        if let [0x50..=0x5f, 0x2a, 0x4d, 0x18, frame @ ..] = packed {
            let skipped = frame
                .split_first_chunk::<4>()
                .and_then(|(length, rest)| rest.get(u32::from_le_bytes(*length) as usize..));
            packed = skipped.context("the last frame is incomplete")?;
        } else {
            StreamingDecoder::new(&mut packed)?.read_to_end(&mut plain)?;
        }
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::decompress;

    #[test]
    fn all_frames_are_read_and_must_be_complete() {
        let frame = trireme_host::command::filter("zstd", &["--stdout"], b"ab").expect("zstd");
        let packed = [&frame[..], &b"\x50\x2a\x4d\x18\x01\0\0\0x"[..], &frame[..]].concat();
        assert_eq!(decompress(&packed).expect("valid"), b"abab");
        assert!(decompress(&packed[..packed.len() - 5]).is_err());
    }
}
