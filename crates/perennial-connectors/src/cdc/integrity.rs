//! What a job knows about the rows that it has emitted of a table.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{CdcError, ChangeKind};

#[derive(Clone, Copy, Default)]
pub(crate) struct Integrity {
    /// The sum of the hashes of the rows that were emitted and not retracted. `None` if it would not cover the whole table.
    pub(super) checksum: Option<u64>,
    /// Whether statements that may have changed rows without logging them are ignored.
    pub(super) is_trusted: bool,
    /// Whether the table was started without a snapshot.
    pub(super) has_skipped_rows: bool,
    /// In upsert mode, whether the sinks may have output from beyond the table's position, which only the log can correct.
    pub(super) is_outdated: bool,
}

impl Integrity {
    /// Whether a false [doubt](Self::doubt) costs only a verification.
    pub(crate) fn has_checksum(self) -> bool {
        self.checksum.is_some()
    }

    /// Reports a statement that may have changed rows without logging them.
    pub(crate) fn doubt(self, problem: impl Into<String>) -> Result<(), CdcError> {
        if self.is_trusted { Ok(()) } else { Err(CdcError::Doubt(problem.into())) }
    }

    /// Adds a change to the checksum. Checkpoints store the result, so the hash must never change.
    pub(super) fn add<'a>(&mut self, kind: ChangeKind, values: impl Iterator<Item = Option<&'a [u8]>>) {
        let Some(checksum) = &mut self.checksum else { return };
        let hash = values.fold(1, |seed, value| match value {
            Some(bytes) => xxh3_64_with_seed(bytes, seed),
            None => xxh3_64_with_seed(&[], !seed),
        });
        *checksum = if kind.is_retraction() { checksum.wrapping_sub(hash) } else { checksum.wrapping_add(hash) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is a sign, and values of which `-` is null.
    fn checksum(changes: &str) -> Option<u64> {
        let mut integrity = Integrity { checksum: Some(0), ..Integrity::default() };
        for (sign, row) in changes.split(' ').map(|change| change.split_at(1)) {
            let kind = if sign == "+" { ChangeKind::Insert } else { ChangeKind::Delete };
            integrity.add(kind, row.split('|').map(|value| (value != "-").then_some(value.as_bytes())));
        }
        integrity.checksum
    }

    #[test]
    fn the_checksum_depends_only_on_the_remaining_rows() {
        let expected = checksum("+1|a +2|-");
        assert_eq!(checksum("+2|b +1|a -2|b +2|-"), expected);
        for other in ["+1|- +2|a", "+1|a +2|", "+1a| +2|-", "+a|1 +-|2", "+1|a", "+1|a +1|a +2|-"] {
            assert_ne!(checksum(other), expected, "{other}");
        }
    }

    #[test]
    fn the_stored_checksum_keeps_its_value() {
        assert_eq!(checksum("+1|a +2|-"), Some(0x3BD5_2641_0AEB_1841));
    }
}
