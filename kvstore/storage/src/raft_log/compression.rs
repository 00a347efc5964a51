//! Compression of entries. Most of what Kubernetes stores is text, which compresses to a third of its size.

use bytes::Bytes;
use lz4_flex::block;
use prost::Message as _;
use proto::raftpb::{CompressedEntries, Entries, Entry, LogFrame, LogId};

/// Entries smaller than this aren't compressed, because a write takes at least a disk page anyway.
const MIN_BYTES: usize = 1 << 10;

/// A compressed block is damaged.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    #[error(transparent)]
    Decompress(#[from] block::DecompressError),
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
}

/// Replaces the entries of `frame` by a compressed block if that saves at least an eighth.
pub fn compress(frame: &mut LogFrame) {
    let Some((first, last)) = span(frame) else {
        return;
    };
    let entries = Entries {
        entries: std::mem::take(&mut frame.entries),
    };
    let length = entries.encoded_len();
    if length >= MIN_BYTES
        && let Ok(stated) = u32::try_from(length)
    {
        let block = block::compress(&entries.encode_to_vec());
        if block.len() < length - length / 8 {
            frame.compressed = Some(CompressedEntries {
                first: Some(first),
                last: Some(last),
                length: stated,
                block: block.into(),
            });
            return;
        }
    }
    frame.entries = entries.entries;
}

/// The ids of the first and the last entry of `frame`, compressed or not.
pub fn span(frame: &LogFrame) -> Option<(LogId, LogId)> {
    if let Some(compressed) = &frame.compressed {
        return compressed.first.zip(compressed.last);
    }
    let id = |entry: Option<&Entry>| entry.and_then(|entry| entry.id);
    id(frame.entries.first()).zip(id(frame.entries.last()))
}

/// The entries of `frame`.
///
/// # Errors
/// When the compressed block is damaged.
pub fn entries(frame: LogFrame) -> Result<Vec<Entry>, BlockError> {
    let Some(compressed) = frame.compressed else {
        return Ok(frame.entries);
    };
    let plain = block::decompress(&compressed.block, compressed.length as usize)?;
    Ok(Entries::decode(Bytes::from(plain))?.entries)
}

#[cfg(test)]
mod tests {
    use super::{compress, entries, span};
    use proto::raftpb::{Entry, LogFrame, LogId, entry::Payload};

    fn frame(values: &[Vec<u8>]) -> LogFrame {
        let entry = |(index, value): (u64, &Vec<u8>)| Entry {
            id: Some(LogId { term: 3, index }),
            payload: Some(Payload::Command(value.clone().into())),
        };
        LogFrame {
            entries: (7..).zip(values).map(entry).collect(),
            ..LogFrame::default()
        }
    }

    #[test]
    fn text_is_compressed_and_comes_back() {
        let plain = frame(&[br#"{"kind":"Pod"}"#.repeat(100), b"short".to_vec()]);
        let mut stored = plain.clone();
        compress(&mut stored);
        let block = &stored.compressed.as_ref().expect("compressed").block;
        assert!(stored.entries.is_empty() && block.len() < 200);
        assert_eq!(span(&stored), span(&plain));
        assert_eq!(entries(stored).expect("intact"), plain.entries);
    }

    #[test]
    fn what_would_not_get_smaller_stays_as_it_is() {
        let mut state = 1_u64;
        let random = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        });
        for values in [vec![random.take(5_000).collect()], vec![vec![0; 900]], vec![]] {
            let plain = frame(&values);
            let mut stored = plain.clone();
            compress(&mut stored);
            assert_eq!(stored, plain);
        }
    }

    #[test]
    fn a_damaged_block_is_an_error() {
        let mut stored = frame(&[vec![1; 4_000]]);
        compress(&mut stored);
        let compressed = stored.compressed.as_mut().expect("compressed");
        compressed.length = 3_000;
        entries(stored).expect_err("it says another length");
    }
}
