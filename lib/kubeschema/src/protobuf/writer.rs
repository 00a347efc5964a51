//! Writes protobuf tags and values.

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;

#[inline]
fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[inline]
fn key(out: &mut Vec<u8>, number: u32, wire_type: u64) {
    varint(out, u64::from(number) << 3 | wire_type);
}

#[inline]
pub(super) fn varint_field(out: &mut Vec<u8>, number: u32, value: u64) {
    key(out, number, VARINT);
    varint(out, value);
}

pub(super) fn fixed64_field(out: &mut Vec<u8>, number: u32, value: u64) {
    key(out, number, FIXED_64);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Writes what precedes a value of `length` bytes.
#[inline]
pub(super) fn opening(out: &mut Vec<u8>, number: u32, length: usize) {
    key(out, number, DELIMITED);
    varint(out, length as u64);
}

#[inline]
pub(super) fn bytes_field(out: &mut Vec<u8>, number: u32, value: &[u8]) {
    opening(out, number, value.len());
    out.extend_from_slice(value);
}

/// Writes a nested message in place, after one byte for its length. A longer length moves the message.
#[inline]
pub(super) fn message_field<E>(
    out: &mut Vec<u8>,
    number: u32,
    body: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    opening(out, number, 0);
    let start = out.len();
    body(out)?;
    match out.len() - start {
        length @ ..0x80 => out[start - 1] = length as u8,
        length => insert_length(out, start, length),
    }
    Ok(())
}

fn insert_length(out: &mut Vec<u8>, start: usize, length: usize) {
    let end = out.len();
    varint(out, length as u64);
    let size = out.len() - end;
    let mut prefix = [0; 10];
    prefix[..size].copy_from_slice(&out[end..]);
    out.copy_within(start..end, start - 1 + size);
    out[start - 1..][..size].copy_from_slice(&prefix[..size]);
    out.pop();
}
