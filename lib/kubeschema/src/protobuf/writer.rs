//! Writes protobuf tags and values.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

pub(super) fn varint_field(out: &mut Vec<u8>, number: u32, value: u64) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

pub(super) fn fixed64_field(out: &mut Vec<u8>, number: u32, value: u64) {
    encode_key(number, WireType::SixtyFourBit, out);
    out.extend_from_slice(&value.to_le_bytes());
}

pub(super) fn bytes_field(out: &mut Vec<u8>, number: u32, value: &[u8]) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(value.len() as u64, out);
    out.extend_from_slice(value);
}

/// Writes a nested message in place and then inserts its length before it.
/// This moves the bytes once, but needs no extra buffer.
pub(super) fn message_field<E>(
    out: &mut Vec<u8>,
    number: u32,
    body: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    encode_key(number, WireType::LengthDelimited, out);
    let start = out.len();
    body(out)?;
    let length = (out.len() - start) as u64;
    let mut prefix = [0; 10];
    encode_varint(length, &mut &mut prefix[..]);
    out.splice(start..start, prefix[..encoded_len_varint(length)].iter().copied());
    Ok(())
}
