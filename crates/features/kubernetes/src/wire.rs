//! The wire format of protobuf.
use prost::encoding::decode_varint;

#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    pub(crate) number: u64,
    pub(crate) value: Value<'a>,
}

#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Varint(i64),
    Fixed64(u64),
    Fixed32(u32),
    Bytes(&'a [u8]),
}

pub(crate) struct Malformed;

/// Iterator over the fields of a message. It ends after the first error.
pub(crate) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    pub(crate) fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Reads the next field. Returns `None` if it is truncated, or has the number 0 or an unsupported wire type.
    fn field(&mut self) -> Option<Field<'a>> {
        let tag = decode_varint(&mut self.0).ok()?;
        let number = tag >> 3;
        let wire_type = tag & 7;
        let value = match wire_type {
            0 => Value::Varint(decode_varint(&mut self.0).ok()?.cast_signed()),
            1 => Value::Fixed64(u64::from_le_bytes(self.take_array()?)),
            2 => {
                let len = usize::try_from(decode_varint(&mut self.0).ok()?).ok()?;
                Value::Bytes(self.0.split_off(..len)?)
            }
            5 => Value::Fixed32(u32::from_le_bytes(self.take_array()?)),
            _ => return None,
        };
        (number > 0).then_some(Field { number, value })
    }

    fn take_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<Field<'a>, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_none() {
            self.0 = &[];
        }
        Some(field.ok_or(Malformed))
    }
}
