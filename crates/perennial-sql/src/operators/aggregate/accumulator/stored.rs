//! The stored form of an accumulator: one field of its group, and a second one if it has exact sums.
//!
//! The exact sums are a separate field so that a restore can add them to older state, and an older release can drop them.

use perennial::{DecodeError, Record};

use super::ExactSums;

/// Begins a field of exact sums. A group is decoded without its layout, and an accumulator begins with its count, which is never negative.
const EXACT_MARKER: i64 = i64::MIN;

/// Declares the first field. [`super::Accumulator`] describes its parts.
#[derive(Clone, Default, Record)]
pub(in crate::operators::aggregate) struct Accumulator {
    count: i64,
    value: perennial_sql_expr::Value,
    extra: i64,
    first_set: i64,
}

/// Declares the second field.
#[derive(Clone, Record)]
pub(in crate::operators::aggregate) struct ExactField {
    marker: i64,
    sums: ExactSums,
}

impl Default for ExactField {
    fn default() -> Self {
        Self { marker: EXACT_MARKER, sums: ExactSums::default() }
    }
}

impl super::Accumulator {
    pub(in crate::operators::aggregate) fn encode(&self, out: &mut Vec<u8>) {
        self.count.encode(out);
        self.value.encode(out);
        self.extra.encode(out);
        self.first_set.encode(out);
        if let Some(sums) = &self.exact {
            EXACT_MARKER.encode(out);
            sums.encode(out);
        }
    }

    /// `fields` ends where the group does.
    pub(in crate::operators::aggregate) fn decode(fields: &mut &[u8]) -> Result<Self, DecodeError> {
        let Accumulator { count, value, extra, first_set } = Accumulator::decode(fields)?;
        let has_exact_sums = fields.starts_with(&EXACT_MARKER.to_le_bytes());
        let exact = if has_exact_sums { Some(ExactField::decode(fields)?.sums) } else { None };
        let exact = exact.map(|sums| Box::new(sums.migrated(&value, count)));
        Ok(Self { count, value, extra, first_set, exact })
    }

    pub(in crate::operators::aggregate) fn heap_bytes(&self) -> usize {
        let exact = self.exact.as_deref().map_or(0, |sums| size_of::<ExactSums>() + sums.heap_bytes());
        self.value.heap_bytes() + exact
    }
}
