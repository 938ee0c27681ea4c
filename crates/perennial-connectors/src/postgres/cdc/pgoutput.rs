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
    Change(Change<'a>),
    Truncate {
        tables: Vec<u32>,
    },
    /// The name of a type or of a replication origin.
    Other,
}

/// An insert, update or delete.
#[derive(Debug, PartialEq)]
pub(super) struct Change<'a> {
    pub(super) table: u32,
    pub(super) old: Option<Tuple<'a>>,
    pub(super) new: Option<Tuple<'a>>,
    /// Whether it is an update or delete without a complete old row. `old` then has only the key, and an update has it only if it changes.
    pub(super) is_partial: bool,
    /// The columns of `new` whose large (TOAST) values the server has omitted, because the update has not changed them.
    pub(super) unchanged: Vec<usize>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Relation {
    pub(super) oid: u32,
    /// Whether its replica identity includes its primary key.
    pub(super) has_old_keys: bool,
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
        [operation @ (b'I' | b'U' | b'D')] => Message::Change(change(operation, fields)?),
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
    Some(Relation {
        oid,
        has_old_keys: matches!(identity, b'd' | b'f'),
        identity_columns: (identity != b'f').then_some(flagged),
        columns,
    })
}

fn change<'a>(operation: u8, fields: &mut Fields<'a>) -> Option<Change<'a>> {
    let (table, [first]) = (fields.u32()?, fields.take()?);
    let (mut old, mut new, mut unchanged) = (None, None, Vec::new());
    if operation != b'I' && matches!(first, b'O' | b'K') {
        old = Some(tuple(fields, &[], &mut Vec::new())?);
    }
    if operation == b'D' {
        old.as_ref()?;
    } else if (if old.is_some() { fields.take()? } else { [first] }) == [b'N'] {
        new = Some(tuple(fields, old.as_deref().unwrap_or_default(), &mut unchanged)?);
    } else {
        return None;
    }
    Some(Change { table, old, new, is_partial: operation != b'I' && first != b'O', unchanged })
}

/// Takes omitted values from `old`. Those that it lacks are null, and their columns are added to `unchanged`.
fn tuple<'a>(fields: &mut Fields<'a>, old: &[Option<&'a [u8]>], unchanged: &mut Vec<usize>) -> Option<Tuple<'a>> {
    let count = fields.u16()?.into();
    let mut values = Vec::with_capacity(count);
    for index in 0..count {
        values.push(match fields.take()? {
            [b't'] => fields.value()?,
            [b'n'] => None,
            [b'u'] => {
                let value = old.get(index).copied().flatten();
                unchanged.extend(value.is_none().then_some(index));
                value
            }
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
        let (old, new) = (Some(vec![big, None]), Some(vec![big, Some(&b"1"[..])]));
        let expected = Change { table: 7, old, new, is_partial: false, unchanged: Vec::new() };
        assert_eq!(parse(&update), Some(Message::Change(expected)));
        assert!((0..update.len()).all(|length| parse(&update[..length]).is_none()));
    }

    #[test]
    fn an_update_without_its_old_row_names_the_omitted_values() {
        let update = [&b"w"[..], &[0; 24], b"U\0\0\0\x07N\0\x02t\0\0\0\x011u"].concat();
        let new = Some(vec![Some(&b"1"[..]), None]);
        let expected = Change { table: 7, old: None, new, is_partial: true, unchanged: vec![1] };
        assert_eq!(parse(&update), Some(Message::Change(expected)));
    }
}
