//! Writes protobuf tags and values.

use std::ops::{Deref, DerefMut};

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;

/// A message's bytes, without some values that the caller inserts later.
pub(super) struct Output<'a> {
    pub bytes: Vec<u8>,
    /// Where those values belong in `bytes`.
    pub gaps: Vec<usize>,
    /// Their lengths.
    lengths: &'a [usize],
}

impl<'a> Output<'a> {
    pub(super) fn new(capacity: usize, lengths: &'a [usize]) -> Self {
        Self {
            bytes: Vec::with_capacity(capacity),
            gaps: Vec::new(),
            lengths,
        }
    }

    /// Writes what precedes the next of those values. Returns `None` if there is none.
    pub(super) fn gap_field(&mut self, number: u32) -> Option<()> {
        opening(&mut self.bytes, number, *self.lengths.get(self.gaps.len())?);
        self.gaps.push(self.bytes.len());
        Some(())
    }

    pub(super) fn has_all_gaps(&self) -> bool {
        self.gaps.len() == self.lengths.len()
    }
}

impl Deref for Output<'_> {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.bytes
    }
}

impl DerefMut for Output<'_> {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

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
pub(super) fn message_field<'a, E>(
    out: &mut Output<'a>,
    number: u32,
    body: impl FnOnce(&mut Output<'a>) -> Result<(), E>,
) -> Result<(), E> {
    opening(out, number, 0);
    let (start, first_gap) = (out.len(), out.gaps.len());
    body(out)?;
    let omitted: usize = out.lengths[first_gap..out.gaps.len()].iter().sum();
    match out.len() - start + omitted {
        length @ ..0x80 => out[start - 1] = length as u8,
        length => {
            let shift = insert_length(out, start, length);
            out.gaps[first_gap..].iter_mut().for_each(|gap| *gap += shift);
        }
    }
    Ok(())
}

/// Returns how far the message has moved.
fn insert_length(out: &mut Vec<u8>, start: usize, length: usize) -> usize {
    let end = out.len();
    varint(out, length as u64);
    let size = out.len() - end;
    let mut prefix = [0; 10];
    prefix[..size].copy_from_slice(&out[end..]);
    out.copy_within(start..end, start - 1 + size);
    out[start - 1..][..size].copy_from_slice(&prefix[..size]);
    out.pop();
    size - 1
}
