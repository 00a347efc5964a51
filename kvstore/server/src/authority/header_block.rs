//! Finds `:authority` in an HPACK header block (RFC 7541, section 6). There is no header table, so only a literal value
//! is found.

use super::huffman;
use bytes::{BufMut as _, BytesMut};
use std::ops::Range;

/// The index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;
const HUFFMAN: u8 = 0x80;
/// How many bytes of an integer after its prefix are read, which allows values up to 2^21.
const LONGEST: usize = 3;

/// An authority that is written as a literal.
#[derive(Debug, PartialEq, Eq)]
pub struct Authority {
    pub value: Vec<u8>,
    /// The position of the encoded string, including its length prefix, in the block.
    pub span: Range<usize>,
}

/// The first authority in `block` that is written as a literal; `None` also if the block can't be parsed up to there.
pub fn authority(block: &[u8]) -> Option<Authority> {
    let mut reader = Reader { block, at: 0 };
    loop {
        let first = *block.get(reader.at)?;
        let bits = match first {
            // Skip an indexed header field.
            0x80.. => {
                reader.integer(7)?;
                continue;
            }
            0x40.. => 6,
            // Skip a dynamic table size update.
            0x20.. => {
                reader.integer(5)?;
                continue;
            }
            _ => 4,
        };
        let name = reader.integer(bits)?;
        if name == 0 {
            reader.string()?;
        }
        let start = reader.at;
        let (is_huffman, text) = reader.string()?;
        if name == AUTHORITY {
            let value = if is_huffman {
                huffman::decode(text)?
            } else {
                text.to_vec()
            };
            let span = start..reader.at;
            return Some(Authority { value, span });
        }
    }
}

/// Appends a string as a literal.
pub fn put_string(block: &mut BytesMut, text: &[u8]) {
    const PREFIX: usize = 0x7f;
    if text.len() < PREFIX {
        block.put_u8(text.len() as u8);
    } else {
        block.put_u8(PREFIX as u8);
        let mut rest = text.len() - PREFIX;
        while rest >= 0x80 {
            block.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        block.put_u8(rest as u8);
    }
    block.put_slice(text);
}

struct Reader<'a> {
    block: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Reads an integer from the last `bits` of a byte and the following bytes.
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let prefix = (1_usize << bits) - 1;
        let mut value = usize::from(*self.block.get(self.at)?) & prefix;
        self.at += 1;
        if value < prefix {
            return Some(value);
        }
        for position in 0..LONGEST {
            let byte = *self.block.get(self.at)?;
            self.at += 1;
            value += usize::from(byte & 0x7f) << (7 * position);
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a string, and whether it is Huffman-encoded.
    fn string(&mut self) -> Option<(bool, &'a [u8])> {
        let is_huffman = self.block.get(self.at)? & HUFFMAN != 0;
        let length = self.integer(7)?;
        let text = self.block.get(self.at..)?.get(..length)?;
        self.at += length;
        Some((is_huffman, text))
    }
}
