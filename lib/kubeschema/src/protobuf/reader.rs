//! Reads protobuf tags and values, bounds-checked.

use super::ProtobufError;

pub(super) struct Reader<'b> {
    bytes: &'b [u8],
}

/// The value of one field on the wire.
pub(super) enum Item<'b> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'b [u8]),
    Fixed32,
    /// A group, which is skipped. Kubernetes never uses groups.
    Group,
}

impl Item<'_> {
    pub(super) fn wire(&self) -> u8 {
        match self {
            Item::Varint(_) => 0,
            Item::Fixed64(_) => 1,
            Item::Bytes(_) => 2,
            Item::Group => 3,
            Item::Fixed32 => 5,
        }
    }
}

impl<'b> Reader<'b> {
    pub(super) fn new(bytes: &'b [u8]) -> Self {
        Self { bytes }
    }

    /// The next field's number and value, `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<(u32, Item<'b>)>, ProtobufError> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let (number, wire) = self.tag()?;
        let item = match wire {
            0 => Item::Varint(self.varint()?),
            1 => Item::Fixed64(self.fixed64()?),
            2 => Item::Bytes(self.length_delimited()?),
            3 => {
                self.skip_group()?;
                Item::Group
            }
            5 => {
                self.take(4)?;
                Item::Fixed32
            }
            other => return Err(ProtobufError::IllegalWireType(other)),
        };
        Ok(Some((number, item)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn tag(&mut self) -> Result<(u32, u8), ProtobufError> {
        let tag = self.varint()?;
        let number = u32::try_from(tag >> 3).map_err(|_| ProtobufError::Overflow)?;
        if number == 0 {
            return Err(ProtobufError::IllegalWireType((tag & 7) as u8));
        }
        Ok((number, (tag & 7) as u8))
    }

    pub(super) fn varint(&mut self) -> Result<u64, ProtobufError> {
        // A varint has at most ten bytes, so a shorter input can only be truncated.
        let available = self.bytes.len();
        prost::encoding::decode_varint(&mut self.bytes).map_err(|_| match available {
            ..10 => ProtobufError::Truncated,
            _ => ProtobufError::Overflow,
        })
    }

    fn take(&mut self, length: usize) -> Result<&'b [u8], ProtobufError> {
        self.bytes.split_off(..length).ok_or(ProtobufError::Truncated)
    }

    fn length_delimited(&mut self) -> Result<&'b [u8], ProtobufError> {
        let length = usize::try_from(self.varint()?).map_err(|_| ProtobufError::Truncated)?;
        self.take(length)
    }

    pub(super) fn fixed64(&mut self) -> Result<u64, ProtobufError> {
        let bytes = self.take(8)?.try_into().map_err(|_| ProtobufError::Truncated)?;
        Ok(u64::from_le_bytes(bytes))
    }

    /// Skips to the end of a group whose start tag was read.
    /// It doesn't recurse, so deep nesting can't overflow the stack.
    fn skip_group(&mut self) -> Result<(), ProtobufError> {
        let mut open = 1_usize;
        while open > 0 {
            match self.tag()?.1 {
                0 => drop(self.varint()?),
                1 => drop(self.take(8)?),
                2 => drop(self.length_delimited()?),
                3 => open += 1,
                4 => open -= 1,
                5 => drop(self.take(4)?),
                other => return Err(ProtobufError::IllegalWireType(other)),
            }
        }
        Ok(())
    }
}
