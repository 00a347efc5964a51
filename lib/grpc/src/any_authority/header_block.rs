//! Replaces an invalid `:authority` in an HPACK header block (RFC 7541, section 6).
//!
//! Other fields are skipped without decoding, and no header table is kept. `loona_hpack::Decoder` isn't used,
//! because it rebuilds its Huffman tables for each string, and a hostile block can have thousands of strings.

use loona_hpack::encoder::encode_integer;
use loona_hpack::huffman::HuffmanDecoder;

/// The index of `:authority` in HPACK's static table, where its value is empty.
const AUTHORITY: u8 = 1;
const NAME: &[u8] = b":authority";
const HUFFMAN_NAME: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";

/// The leading bits of an HPACK field: `INDEXED` refers to a table entry, and `ADDS_ENTRY` adds an entry.
const INDEXED: u8 = 0x80;
const ADDS_ENTRY: u8 = 0x40;
const TABLE_SIZE_UPDATE: u8 = 0x20;
const HUFFMAN: u8 = 0x80;
/// The maximum number of continuation bytes in an HPACK integer. This allows values up to 2^21.
const MAX_INTEGER_BYTES: usize = 3;

/// Returns a copy of `block` whose first `:authority` is made valid. Returns `None` if that header is already
/// valid, absent or taken from the dynamic table, or if the block is malformed.
pub fn with_valid_authority(block: &[u8]) -> Option<Vec<u8>> {
    let mut reader = Reader(block);
    let (before, adds_entry, value) = loop {
        let before = &block[..block.len() - reader.0.len()];
        let first = *reader.0.first()?;
        match first {
            INDEXED.. => {
                if reader.integer(7)? == usize::from(AUTHORITY) {
                    break (before, 0, Vec::new());
                }
            }
            TABLE_SIZE_UPDATE..ADDS_ENTRY => drop(reader.integer(5)?),
            _ => {
                let adds_entry = first & ADDS_ENTRY;
                let is_authority = match reader.integer(if adds_entry != 0 { 6 } else { 4 })? {
                    0 => matches!(reader.string()?, (false, NAME) | (true, HUFFMAN_NAME)),
                    index => index == usize::from(AUTHORITY),
                };
                match (is_authority, reader.string()?) {
                    (false, _) => {}
                    (true, (false, text)) => break (before, adds_entry, text.to_vec()),
                    (true, (true, code)) => {
                        break (before, adds_entry, HuffmanDecoder::new().decode(code).ok()?);
                    }
                }
            }
        }
    };
    if http::uri::Authority::try_from(&value[..]).is_ok() {
        return None;
    }
    // A table entry must keep its length, or client and server would evict different entries.
    // So `http://a:2379` becomes `http---a-2379`.
    let value = if value.is_empty() && adds_entry == 0 {
        b"localhost".to_vec()
    } else {
        value.into_iter().map(valid_in_host).collect()
    };
    let length = encode_integer(value.len(), 7);
    Some([before, &[adds_entry | AUTHORITY], &length, &value, reader.0].concat())
}

/// Keeps a byte that is valid anywhere in a host name, and replaces any other by `-`.
fn valid_in_host(byte: u8) -> u8 {
    match byte {
        b'.' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => byte,
        _ => b'-',
    }
}

/// The unread part of a block.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Reads an integer that starts in the low `bits` bits of the next byte and may continue in later bytes.
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let prefix = (1_usize << bits) - 1;
        let mut value = usize::from(*self.0.split_off_first()?) & prefix;
        if value < prefix {
            return Some(value);
        }
        for position in 0..MAX_INTEGER_BYTES {
            let byte = *self.0.split_off_first()?;
            value += usize::from(byte & 0x7f) << (7 * position);
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a string, and whether it is Huffman-encoded.
    fn string(&mut self) -> Option<(bool, &'a [u8])> {
        let is_huffman = self.0.first()? & HUFFMAN != 0;
        let length = self.integer(7)?;
        Some((is_huffman, self.0.split_off(..length)?))
    }
}
