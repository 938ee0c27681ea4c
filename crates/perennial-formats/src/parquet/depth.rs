//! Limits the nesting of a schema. The library parses it recursively, and a stack overflow would abort the executor.
//!
//! The footer is in Thrift's compact protocol. It lists the elements of the schema depth first, each with its number of children.

use std::io::{self, Read};

use parquet::errors::{ParquetError, Result};
use parquet::file::reader::{ChunkReader, Length};

use super::source::Source;

/// Most groups within each other, including the record.
const DEPTH_MAX: usize = 128;

/// Thrift structs within an element of a schema. Today's logical types have four.
const STRUCT_DEPTH_MAX: u8 = 16;

/// Field ids of `FileMetaData.schema` and `SchemaElement.num_children`.
const SCHEMA: u64 = 2;
const NUM_CHILDREN: u64 = 5;

/// Refuses a schema that is too deep. A footer that cannot be followed is left to the library, which says what is wrong.
pub(super) fn check(source: &Source) -> Result<()> {
    if footer(source).and_then(is_too_deep) == Some(true) {
        return Err(ParquetError::General(format!("the Parquet schema is nested deeper than {DEPTH_MAX} levels")));
    }
    Ok(())
}

fn footer(source: &Source) -> Option<Thrift<impl Read>> {
    let end = source.len().checked_sub(8)?;
    let length = u32::from_le_bytes(*source.get_bytes(end, 4).ok()?.first_chunk()?);
    source.get_read(end.checked_sub(length.into())?).ok().map(Thrift)
}

fn is_too_deep(mut footer: Thrift<impl Read>) -> Option<bool> {
    let mut id = 0;
    while let Some(kind) = Some(footer.field(&mut id)?).filter(|_| id != SCHEMA) {
        footer.value(kind, STRUCT_DEPTH_MAX)?;
    }
    let elements = match footer.byte()? >> 4 {
        15 => footer.varint()?,
        few => few.into(),
    };
    // How many children of each enclosing group are still to come.
    let mut groups: Vec<u64> = Vec::new();
    for _ in 0..elements {
        while groups.pop_if(|left| *left == 0).is_some() {}
        if let Some(left) = groups.last_mut() {
            *left -= 1;
        }
        groups.extend(Some(footer.children(STRUCT_DEPTH_MAX)?).filter(|children| *children > 0));
        if groups.len() > DEPTH_MAX {
            return Some(true);
        }
    }
    Some(false)
}

/// As much of the protocol as schemas use.
struct Thrift<R>(R);

impl<R: Read> Thrift<R> {
    fn byte(&mut self) -> Option<u8> {
        let mut byte = 0;
        self.0.read_exact(std::slice::from_mut(&mut byte)).ok().map(|()| byte)
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Advances `id` to the next field, and returns its type: 0 at the end of the struct.
    fn field(&mut self, id: &mut u64) -> Option<u8> {
        let header = self.byte()?;
        *id = if (1..16).contains(&header) { self.varint()? / 2 } else { *id + u64::from(header >> 4) };
        Some(header & 0xf)
    }

    /// Consumes a value. The result has a meaning only for an integer that is not negative.
    fn value(&mut self, kind: u8, depth: u8) -> Option<u64> {
        match kind {
            // Booleans, a byte, zigzag integers, binary, a struct.
            1 | 2 => Some(0),
            3 => self.byte().map(u64::from),
            4..=6 => Some(self.varint()? / 2),
            8 => self.varint().and_then(|length| io::copy(&mut self.0.by_ref().take(length), &mut io::sink()).ok()),
            12 => self.children(depth.checked_sub(1)?),
            _ => None,
        }
    }

    /// Consumes a struct, and returns its number of children if it is an element of a schema.
    fn children(&mut self, depth: u8) -> Option<u64> {
        let mut id = 0;
        let mut children = 0;
        while let kind @ 1.. = self.field(&mut id)? {
            let value = self.value(kind, depth)?;
            if id == NUM_CHILDREN {
                children = value;
            }
        }
        Some(children)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::IgnoredAny;

    use super::*;
    use crate::{DeserializationSchema, Parquet, SerializationSchema};

    #[test]
    fn depth_is_limited_and_width_is_not() {
        let read = |groups: usize| {
            let nested = |name| {
                let level = format!("optional group {name} {{ optional int64 at (TIMESTAMP(MILLIS,true)); ");
                level.repeat(groups) + &"}".repeat(groups)
            };
            let schema = format!("message m {{ {} {} }}", nested("a"), nested("b"));
            let mut file = Vec::new();
            Parquet::<()>::new().with_schema(&schema).unwrap().serialize_all(&[], &mut file).unwrap();
            Parquet::<IgnoredAny>::new().deserialize(&file, &mut Vec::new())
        };
        read(DEPTH_MAX - 1).unwrap();
        assert!(read(DEPTH_MAX).unwrap_err().to_string().ends_with("nested deeper than 128 levels"));
    }
}
