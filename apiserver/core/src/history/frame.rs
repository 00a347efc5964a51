//! The format of the history on disk. A segment is a sequence of frames, each of which holds one
//! batch of records:
//!
//! ```text
//! frame = length of the head (u32, little endian), head, (index, values) for each block
//! ```
//!
//! The head, each index and each block's values are pieces: a CRC-32C, and LZ4 data. Heads and indexes are
//! protobuf. A block holds records of one resource, so a reader skips other resources, and unpacks only the
//! values that it needs.

use super::{Author, Moment};
use prost::Message as _;
use std::collections::BTreeMap;

pub const LENGTH_BYTES: usize = 4;
/// A block is closed when its values have this size. Reading one value unpacks its whole block.
const BLOCK_BYTES: usize = 128 << 10;
/// A batch keeps one moment for each span of this many milliseconds.
const TICK_MS: i64 = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the history on disk is damaged")]
pub struct Damaged;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Head {
    /// The frame holds all writes after this revision, up to its last moment.
    #[prost(int64, tag = "1")]
    pub after: i64,
    #[prost(message, repeated, tag = "2")]
    pub moments: Vec<Moment>,
    #[prost(message, repeated, tag = "3")]
    pub blocks: Vec<Block>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Block {
    /// The key prefix of the resource.
    #[prost(string, tag = "1")]
    pub directory: String,
    #[prost(uint64, tag = "2")]
    pub index_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub values_bytes: u64,
}

/// One write.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Record {
    /// The key below the block's directory.
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    #[prost(int64, tag = "3")]
    pub time: i64,
    /// The revision of the replaced value, or 0 if the write created the object.
    #[prost(int64, tag = "4")]
    pub replaced: i64,
    /// Where the replaced value is in the block's values.
    #[prost(uint64, tag = "5")]
    start: u64,
    #[prost(uint64, tag = "6")]
    end: u64,
    #[prost(message, optional, tag = "7")]
    pub author: Option<Author>,
    /// Whether the write is known to have changed only the status. A search skips it without reading values.
    #[prost(bool, tag = "8")]
    pub only_status: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Index {
    #[prost(message, repeated, tag = "1")]
    records: Vec<Record>,
}

impl Head {
    /// # Errors
    /// When the piece is damaged.
    pub fn open(piece: &[u8]) -> Result<Self, Damaged> {
        Self::decode(&*open_values(piece)?).map_err(|_| Damaged)
    }

    pub fn end(&self) -> Option<Moment> {
        self.moments.last().copied()
    }

    /// Encodes the frame that has this head.
    fn with_body(&self, body: &[u8]) -> Vec<u8> {
        let mut frame = vec![0; LENGTH_BYTES];
        let length = pack(&self.encode_to_vec(), &mut frame) as u32;
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        frame.extend_from_slice(body);
        frame
    }

    /// Encodes this frame again, with `replacement` in place of the values of the chosen records of `directory`.
    ///
    /// # Errors
    /// When `body` is damaged.
    pub fn with_replaced_values(
        mut self,
        mut body: &[u8],
        directory: &str,
        is_chosen: impl Fn(&Record) -> bool,
        replacement: &[u8],
    ) -> Result<Vec<u8>, Damaged> {
        let mut rewritten = Vec::with_capacity(body.len());
        for block in &mut self.blocks {
            let index = body.split_off(..block.index_bytes as usize).ok_or(Damaged)?;
            let values = body.split_off(..block.values_bytes as usize).ok_or(Damaged)?;
            let mut records = if block.directory == directory {
                open_index(index)?
            } else {
                Vec::new()
            };
            if !records.iter().any(&is_chosen) {
                rewritten.extend_from_slice(index);
                rewritten.extend_from_slice(values);
                continue;
            }
            let (values, mut kept) = (open_values(values)?, Vec::new());
            for record in &mut records {
                let value = if is_chosen(record) {
                    replacement
                } else {
                    record.value(&values)?
                };
                record.start = kept.len() as u64;
                kept.extend_from_slice(value);
                record.end = kept.len() as u64;
            }
            block.index_bytes = pack(&Index { records }.encode_to_vec(), &mut rewritten);
            block.values_bytes = pack(&kept, &mut rewritten);
        }
        Ok(self.with_body(&rewritten))
    }

    /// Returns the size of the frame after its head.
    pub fn body_bytes(&self) -> u64 {
        let sizes = self.blocks.iter();
        sizes.map(|block| block.index_bytes + block.values_bytes).sum()
    }
}

impl Record {
    /// Returns the size of the replaced value.
    pub fn value_bytes(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    /// Cuts the replaced value out of the block's values.
    ///
    /// # Errors
    /// When the values are those of another block.
    pub fn value<'a>(&self, values: &'a [u8]) -> Result<&'a [u8], Damaged> {
        values.get(self.start as usize..self.end as usize).ok_or(Damaged)
    }
}

/// The values of a block stay apart until they are packed, because a growing buffer is copied to fresh pages.
type Values = Vec<Vec<u8>>;

/// The records that haven't been written yet.
#[derive(Default)]
pub struct Batch {
    moments: Vec<Moment>,
    /// The blocks of each directory. The last one is open.
    blocks: BTreeMap<String, Vec<(Index, Values)>>,
    bytes: usize,
}

impl Batch {
    /// Adds a write to the key `key` below `directory`. `replaced` is the earlier value with its revision.
    pub fn record(
        &mut self,
        directory: &str,
        key: &str,
        at: Moment,
        replaced: Option<(i64, &[u8])>,
    ) -> &mut Record {
        if !self.blocks.contains_key(directory) {
            self.blocks.insert(directory.to_owned(), Vec::new());
        }
        let blocks = self.blocks.get_mut(directory).expect("the directory was added");
        let last = blocks.last().and_then(|(index, _)| index.records.last());
        if last.is_none_or(|record| record.end >= BLOCK_BYTES as u64) {
            blocks.push(Default::default());
        }
        let (index, values) = blocks.last_mut().expect("a block is open");
        let (replaced, value) = replaced.unwrap_or_default();
        let start = index.records.last().map_or(0, |record| record.end);
        values.push(value.to_vec());
        index.records.push(Record {
            key: key.to_owned(),
            revision: at.revision,
            time: at.time,
            replaced,
            start,
            end: start + value.len() as u64,
            author: None,
            only_status: false,
        });
        self.bytes += size_of::<Record>() + key.len() + value.len();
        index.records.last_mut().expect("a record was added")
    }

    /// Notes that all writes up to `moment` have been added.
    pub fn reach(&mut self, moment: Moment) {
        match self.moments.last_mut() {
            Some(last) if last.time / TICK_MS == moment.time / TICK_MS => *last = moment,
            _ => self.moments.push(moment),
        }
    }

    pub fn end(&self) -> Option<Moment> {
        self.moments.last().copied()
    }

    /// Returns the size of the records before compression.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Encodes the frame that follows the revision `after`.
    pub fn into_frame(self, after: i64) -> Vec<u8> {
        let mut blocks = Vec::new();
        let mut body = Vec::new();
        for (directory, directory_blocks) in self.blocks {
            for (index, values) in directory_blocks {
                blocks.push(Block {
                    directory: directory.clone(),
                    index_bytes: pack(&index.encode_to_vec(), &mut body),
                    values_bytes: pack(&values.concat(), &mut body),
                });
            }
        }
        let head = Head {
            after,
            moments: self.moments,
            blocks,
        };
        head.with_body(&body)
    }
}

/// Appends `data` to `to` as a piece, and returns the size of the piece.
fn pack(data: &[u8], to: &mut Vec<u8>) -> u64 {
    let packed = lz4_flex::block::compress_prepend_size(data);
    let checksum = crc32c::crc32c(&packed).to_le_bytes();
    to.extend_from_slice(&checksum);
    to.extend_from_slice(&packed);
    (checksum.len() + packed.len()) as u64
}

/// Reads the first [`LENGTH_BYTES`] of a frame.
///
/// # Errors
/// When there are more or fewer bytes.
pub fn head_length(start: &[u8]) -> Result<u64, Damaged> {
    Ok(u32::from_le_bytes(start.try_into().map_err(|_| Damaged)?).into())
}

/// # Errors
/// When the piece is damaged.
pub fn open_values(piece: &[u8]) -> Result<Vec<u8>, Damaged> {
    let (checksum, packed) = piece.split_first_chunk().ok_or(Damaged)?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(packed) {
        return Err(Damaged);
    }
    lz4_flex::block::decompress_size_prepended(packed).map_err(|_| Damaged)
}

/// # Errors
/// When the piece is damaged.
pub fn open_index(piece: &[u8]) -> Result<Vec<Record>, Damaged> {
    let index = Index::decode(&*open_values(piece)?).map_err(|_| Damaged)?;
    Ok(index.records)
}
