//! Changes travel between tasks, field by field.

use perennial_types::layout::{Shape, Types};
use perennial_types::{DecodeError, Record};

use super::{Debezium, DebeziumOp, DebeziumSource, RowKind};

impl<T: Record> Record for Debezium<T> {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        self.before.encode(out);
        self.after.encode(out);
        self.op.encode(out);
        self.source.encode(out);
        self.ts_ms.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (before, after, op, source, ts_ms) = Record::decode(input)?;
        Ok(Self { before, after, op, source, ts_ms })
    }

    fn shape(types: &mut Types) -> Shape {
        <(Option<T>, Option<T>, DebeziumOp, DebeziumSource, Option<i64>)>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        self.before.heap_bytes() + self.after.heap_bytes() + self.source.heap_bytes()
    }
}

impl Record for DebeziumSource {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        self.db.encode(out);
        self.schema.encode(out);
        self.table.encode(out);
        self.ts_ms.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (db, schema, table, ts_ms) = Record::decode(input)?;
        Ok(Self { db, schema, table, ts_ms })
    }

    fn shape(types: &mut Types) -> Shape {
        <(Option<String>, Option<String>, Option<String>, Option<i64>)>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        self.db.heap_bytes() + self.schema.heap_bytes() + self.table.heap_bytes()
    }
}

/// An enum without fields travels as a number of one byte.
macro_rules! numbered {
    ($type:ident: $($variant:ident $number:literal),*) => {
        impl Record for $type {
            const FIXED_BYTES: Option<usize> = Some(1);

            fn encode(&self, out: &mut Vec<u8>) {
                out.push(match self { $(Self::$variant => $number),* });
            }

            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                match u8::decode(input)? {
                    $($number => Ok(Self::$variant),)*
                    _ => Err(DecodeError::Invalid(stringify!($type))),
                }
            }
        }
    };
}
numbered!(DebeziumOp: Read 0, Create 1, Update 2, Delete 3, Truncate 4);
numbered!(RowKind: Insert 0, UpdateBefore 1, UpdateAfter 2, Delete 3);
