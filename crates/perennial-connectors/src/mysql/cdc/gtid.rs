//! Global transaction identifiers (GTIDs), and sets of them.

mod offset;

use std::collections::BTreeMap;
use std::fmt;

use mysql_async::binlog::events::GtidEvent;
use mysql_async::{GnoInterval, Sid};
use mysql_common::packets::Tag;
use perennial::Record;

use super::unreadable;
use crate::cdc::CdcError;
use crate::mysql::connection::Connection;
pub(super) use offset::FileOffset;

/// The UUID of the server that first committed a transaction, and the tag, which is usually empty.
type Origin = (u128, String);

#[derive(Clone, Debug, PartialEq, Record)]
pub(super) struct Gtid {
    origin: Origin,
    number: u64,
}

impl Gtid {
    pub(super) fn of(event: &GtidEvent) -> Self {
        let tag = event.tag().map(ToString::to_string).unwrap_or_default();
        Self { origin: (u128::from_be_bytes(event.sid()), tag), number: event.gno() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Record)]
pub(super) struct GtidSet {
    /// Ascending half-open intervals that do not touch each other.
    intervals: BTreeMap<Origin, Vec<(u64, u64)>>,
}

impl GtidSet {
    /// Parses the server's form, such as `UUID:1-5:7:tag:1, UUID:3`.
    pub(super) fn parse(text: &str) -> Result<Self, CdcError> {
        let mut set = Self::default();
        for (uuid, parts) in text.split(',').filter_map(|entry| entry.trim().split_once(':')) {
            let mut origin = (parse_uuid(uuid)?, String::new());
            for part in parts.split(':') {
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                match (first.parse(), last.parse()) {
                    (Ok(first), Ok(last)) => set.add(&origin, first, last),
                    _ => origin.1 = part.to_owned(),
                }
            }
        }
        Ok(set)
    }

    pub(super) fn insert(&mut self, gtid: &Gtid) {
        self.add(&gtid.origin, gtid.number, gtid.number);
    }

    pub(super) fn insert_all(&mut self, other: &Self) {
        for (origin, intervals) in &other.intervals {
            intervals.iter().for_each(|(start, end)| self.add(origin, *start, end.saturating_sub(1)));
        }
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        let mut both = Self::default();
        for (origin, intervals) in &self.intervals {
            let others = other.intervals.get(origin).into_iter().flatten();
            let overlaps = others.flat_map(|b| intervals.iter().map(move |a| (a.0.max(b.0), a.1.min(b.1))));
            overlaps.filter(|(start, end)| start < end).for_each(|(start, end)| both.add(origin, start, end - 1));
        }
        both
    }

    fn add(&mut self, origin: &Origin, first: u64, last: u64) {
        let intervals = self.intervals.entry(origin.clone()).or_default();
        intervals.insert(intervals.partition_point(|(start, _)| *start < first), (first, last.saturating_add(1)));
        intervals.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
    }

    pub(super) fn contains(&self, gtid: &Gtid) -> bool {
        self.covers(&gtid.origin, (gtid.number, gtid.number.saturating_add(1)))
    }

    pub(super) fn contains_all(&self, other: &Self) -> bool {
        other.intervals.iter().all(|(origin, intervals)| intervals.iter().all(|it| self.covers(origin, *it)))
    }

    fn covers(&self, origin: &Origin, (start, end): (u64, u64)) -> bool {
        self.intervals.get(origin).is_some_and(|intervals| intervals.iter().any(|it| it.0 <= start && end <= it.1))
    }

    pub(super) fn to_request(&self) -> Vec<Sid<'static>> {
        let sids = self.intervals.iter().map(|((uuid, tag), intervals)| {
            let intervals = intervals.iter().map(|&(start, end)| GnoInterval::new(start, end)).collect();
            let sid = Sid::new(uuid.to_be_bytes()).with_intervals(intervals);
            if let Ok(tag) = Tag::new(tag.clone()) { sid.with_tag(tag) } else { sid }
        });
        sids.collect()
    }
}

impl<'a> FromIterator<&'a Gtid> for GtidSet {
    fn from_iter<I: IntoIterator<Item = &'a Gtid>>(gtids: I) -> Self {
        let mut set = Self::default();
        gtids.into_iter().for_each(|gtid| set.insert(gtid));
        set
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&Vec::from_iter(self.to_request().iter().map(Sid::to_string)).join(","))
    }
}

pub(super) fn parse_uuid(text: &str) -> Result<u128, CdcError> {
    u128::from_str_radix(&text.replace('-', ""), 16).map_err(unreadable)
}

/// The transactions that the server has committed.
pub(super) async fn executed(connection: &mut Connection) -> Result<GtidSet, CdcError> {
    let [set] = connection.first("SELECT @@GLOBAL.gtid_executed").await?;
    GtidSet::parse(&set)
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeds;

    use super::*;

    #[test]
    fn a_set_has_exactly_what_was_inserted() {
        for seed in seeds(200) {
            let random = (0..seed as u8 % 40).map(|index| xxhash_rust::xxh3::xxh3_64_with_seed(&[index], seed));
            let inserted = Vec::from_iter(random.map(|bits| (bits % 2 == 0, 1 + bits % 19)));
            let gtid = |&(is_tagged, number): &(bool, u64)| Gtid { origin: (7, "t".repeat(is_tagged.into())), number };
            let gtids = Vec::from_iter(inserted.iter().map(gtid));
            let set = GtidSet::from_iter(&gtids);
            assert_eq!(&set, &GtidSet::from_iter(gtids.iter().rev()));
            assert_eq!(&set, &GtidSet::parse(&set.to_string()).unwrap());
            for other in (1..21).flat_map(|number| [(false, number), (true, number)]) {
                assert_eq!(set.contains(&gtid(&other)), inserted.contains(&other));
                let common =
                    set.intersection(&(4..12).map(|number| gtid(&(true, number))).collect::<Vec<_>>().iter().collect());
                assert_eq!(common.contains(&gtid(&other)), inserted.contains(&other) && matches!(other, (true, 4..12)));
                assert_eq!(set.contains_all(&gtids.iter().chain([&gtid(&other)]).collect()), inserted.contains(&other));
            }
        }
    }
}
