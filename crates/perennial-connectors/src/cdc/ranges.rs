//! Which keys of a table were read at which position of the log.
//!
//! The snapshot reads in key order. After an interruption it continues behind its last key, at a later position. Keys and positions
//! therefore ascend together, and one comparison of keys decides whether the snapshot contains a change.

use perennial::Record;

use super::ChangeKind;

/// The progress of a snapshot. `P` identifies the transactions that a read sees: an LSN, or a set of GTIDs.
#[derive(Clone, Debug, PartialEq, Record)]
pub(crate) struct Ranges<P> {
    /// Empty once the log has been read past all of them.
    ranges: Vec<KeyRange<P>>,
    is_complete: bool,
}

#[derive(Clone, Debug, PartialEq, Record)]
struct KeyRange<P> {
    /// Inclusive. `None` is the end of the table.
    last_key: Option<Vec<String>>,
    position: P,
}

/// The rows of a transaction that have to be emitted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Filter<'a> {
    All,
    Nothing,
    /// Those with this key or a lower one, in the server's order.
    UpTo(&'a [String]),
}

impl<P: Clone + PartialEq> Ranges<P> {
    /// Before the first row of a snapshot.
    pub(crate) fn unread() -> Self {
        Self { ranges: Vec::new(), is_complete: false }
    }

    /// For a source that takes no snapshot.
    pub(crate) fn skipped() -> Self {
        Self { ranges: Vec::new(), is_complete: true }
    }

    /// Whether a row may have been emitted.
    #[cfg(feature = "postgres-cdc")]
    pub(crate) fn has_begun(&self) -> bool {
        self.is_complete || !self.ranges.is_empty()
    }

    /// Whether the table has been read to its end.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether the snapshot is complete and contains no further change of the log.
    pub(crate) fn is_passed(&self) -> bool {
        self.is_complete && self.ranges.is_empty()
    }

    /// The key behind which an incomplete snapshot continues.
    pub(crate) fn last_key(&self) -> Option<&[String]> {
        self.ranges.last()?.last_key.as_deref()
    }

    /// The latest position at which rows were read.
    pub(crate) fn last_position(&self) -> Option<&P> {
        self.ranges.last().map(|range| &range.position)
    }

    /// Records that a read at `position` has reached `last_key`, or with `None` the end of the table.
    pub(crate) fn advance(&mut self, position: &P, last_key: Option<Vec<String>>) {
        self.is_complete = last_key.is_none();
        self.ranges.pop_if(|last| last.position == *position);
        self.ranges.push(KeyRange { last_key, position: position.clone() });
    }

    /// `contains` tells whether a read at a position saw the transaction.
    pub(crate) fn filter(&self, contains: impl Fn(&P) -> bool) -> Filter<'_> {
        match self.ranges.iter().rfind(|range| !contains(&range.position)) {
            Some(range) => range.last_key.as_deref().map_or(Filter::All, Filter::UpTo),
            None if self.is_passed() => Filter::All,
            None => Filter::Nothing,
        }
    }

    /// Forgets the ranges of a complete snapshot if the log has been read up to the last position.
    pub(crate) fn forget_if(&mut self, is_reached: impl Fn(&P) -> bool) {
        if self.is_complete && self.last_position().is_some_and(is_reached) {
            self.ranges.clear();
        }
    }
}

/// The kinds of an update's old and new row. Rows with different keys pass the [`Filter`] separately.
pub(crate) fn update_kinds(keeps_key: bool) -> [ChangeKind; 2] {
    if keeps_key {
        [ChangeKind::UpdateBefore, ChangeKind::UpdateAfter]
    } else {
        [ChangeKind::Delete, ChangeKind::Insert]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_emitted_for_the_keys_that_were_read_before_it() {
        let key = |text: &str| vec![text.to_owned()];
        let mut ranges = Ranges::unread();
        for (position, last) in [(10, "b"), (10, "d"), (20, "k"), (30, "p")] {
            ranges.advance(&position, Some(key(last)));
            ranges.forget_if(|_| true);
            assert_eq!((ranges.last_key(), ranges.is_complete()), (Some(&*key(last)), false));
        }
        ranges.advance(&30, None);
        for (commit, expected) in [
            (9, Filter::Nothing),
            (10, Filter::UpTo(&key("d"))),
            (19, Filter::UpTo(&key("d"))),
            (20, Filter::UpTo(&key("k"))),
            (30, Filter::All),
        ] {
            assert_eq!(ranges.filter(|position| commit < *position), expected);
            ranges.forget_if(|position| commit >= *position);
            assert_eq!(ranges.is_passed(), commit == 30);
        }
        assert_eq!(ranges.filter(|_| true), Filter::All);
    }
}
