//! The messages of a replication stream with the plugin `pgoutput`, in protocol version 1. Values are borrowed, not copied.

use super::column_type::ColumnType;
use super::connection::{Fields, Tuple};
use super::state::Lsn;

/// The server counts time from 2000.
const EPOCH_MS: i64 = 946_684_800_000;

#[derive(Debug, PartialEq)]
pub(super) enum Message<'a> {
    /// All transactions that committed before this position have been sent.
    Keepalive(Lsn),
    Begin {
        commit: Lsn,
        commit_ms: i64,
    },
    Commit {
        end: Lsn,
    },
    /// Precedes the first change of a table, and the first one after it was altered.
    Relation(Relation),
    /// An insert, update or delete.
    Change {
        table: u32,
        old: Option<Tuple<'a>>,
        new: Option<Tuple<'a>>,
    },
    /// An update or delete without a complete old row.
    PartialChange {
        table: u32,
    },
    Truncate {
        tables: Vec<u32>,
    },
    /// The name of a type or of a replication origin.
    Other,
}

#[derive(Debug, PartialEq)]
pub(super) struct Relation {
    pub(super) oid: u32,
    /// The number of columns in its old rows. `None` with `REPLICA IDENTITY FULL`.
    pub(super) identity_columns: Option<usize>,
    pub(super) columns: Vec<(String, ColumnType)>,
}

/// Parses the body of a `CopyData` message.
pub(super) fn parse(body: &[u8]) -> Option<Message<'_>> {
    let fields = &mut Fields(body);
    match fields.take()? {
        [b'k'] => return Some(Message::Keepalive(Lsn(fields.u64()?))),
        // Two positions and the server's clock.
        [b'w'] => fields.take::<24>()?,
        _ => return None,
    };
    Some(match fields.take()? {
        [b'B'] => {
            Message::Begin { commit: Lsn(fields.u64()?), commit_ms: fields.u64()?.cast_signed() / 1000 + EPOCH_MS }
        }
        [b'C'] => {
            let _flags_and_start = fields.take::<9>()?;
            Message::Commit { end: Lsn(fields.u64()?) }
        }
        [b'R'] => Message::Relation(relation(fields)?),
        [operation @ (b'I' | b'U' | b'D')] => change(operation, fields)?,
        [b'T'] => {
            let (count, [_options]) = (fields.u32()?, fields.take()?);
            Message::Truncate { tables: (0..count).map(|_| fields.u32()).collect::<Option<_>>()? }
        }
        [b'Y' | b'O'] => Message::Other,
        _ => return None,
    })
}

fn relation(fields: &mut Fields<'_>) -> Option<Relation> {
    let (oid, _schema, _name, [identity]) = (fields.u32()?, fields.string()?, fields.string()?, fields.take()?);
    let mut flagged = 0;
    let columns = (0..fields.u16()?).map(|_| {
        let [flags] = fields.take()?;
        flagged += usize::from(flags & 1);
        Some((fields.string()?, ColumnType { oid: fields.u32()?, modifier: fields.u32()?.cast_signed() }))
    });
    let columns = columns.collect::<Option<_>>()?;
    Some(Relation { oid, identity_columns: (identity != b'f').then_some(flagged), columns })
}

fn change<'a>(operation: u8, fields: &mut Fields<'a>) -> Option<Message<'a>> {
    let table = fields.u32()?;
    let old = match operation {
        b'I' => None,
        _ if fields.take()? == [b'O'] => Some(tuple(fields, &[])?),
        _ => return Some(Message::PartialChange { table }),
    };
    let new = match operation {
        b'D' => None,
        _ if fields.take()? == [b'N'] => Some(tuple(fields, old.as_deref().unwrap_or_default())?),
        _ => return None,
    };
    Some(Message::Change { table, old, new })
}

/// The server omits large (TOAST) values that an update left unchanged, so they are taken from `old`.
fn tuple<'a>(fields: &mut Fields<'a>, old: &[Option<&'a [u8]>]) -> Option<Tuple<'a>> {
    let count = fields.u16()?.into();
    let mut values = Vec::with_capacity(count);
    for index in 0..count {
        values.push(match fields.take()? {
            [b't'] => fields.value()?,
            [b'n'] => None,
            [b'u'] => *old.get(index)?,
            _ => return None,
        });
    }
    Some(values)
}

/// A standby status update that asks for a keepalive. A `flushed` position other than zero releases the log before it.
pub(super) fn status(received: Lsn, flushed: Lsn) -> Vec<u8> {
    let (applied, clock) = ([0; 8], [0; 8]);
    [&b"r"[..], &received.0.to_be_bytes(), &flushed.0.to_be_bytes(), &applied, &clock, &[1]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_is_completed_from_its_old_row_and_rejected_if_cut_short() {
        let update = [&b"w"[..], &[0; 24], b"U\0\0\0\x07O\0\x02t\0\0\0\x03bign", b"N\0\x02ut\0\0\0\x011"].concat();
        let big = Some(&b"big"[..]);
        let expected = Message::Change { table: 7, old: Some(vec![big, None]), new: Some(vec![big, Some(b"1")]) };
        assert_eq!(parse(&update), Some(expected));
        assert!((0..update.len()).all(|length| parse(&update[..length]).is_none()));
    }
}
