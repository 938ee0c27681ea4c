//! The records of one key on one side of an interval join.
//!
//! Each page is sorted by time, and so are all extents but one. That extent takes the pages that arrive out of order, so a key with
//! hundreds of records writes them once in any order. It is sorted when it becomes too long to scan. Sorted extents that overlap are
//! merged in tiers, which keeps their number logarithmic.

use perennial_types::heap::allocation;
use perennial_types::{DecodeError, Key, Record};

use super::extent::{Extent, Extents};
use super::pages::{RecordPages, fills_page, memory_bytes, new_extent};
use crate::TaskError;
use crate::timeline::Timeline;

/// So many extents of one tier are merged into one of the next.
const TIER_EXTENTS: usize = if cfg!(test) { 3 } else { 8 };

/// Most pages of the unsorted extent, divided by the number of extents: a look-up searches the others too.
const UNSORTED_PAGES_MAX: usize = if cfg!(test) { 6 } else { 256 };

/// The unsorted extent is sorted in memory, so it has fewer pages if records are large.
const UNSORTED_BYTES_MAX: usize = 2 << 20;

/// Probes of a search that assume evenly spread times. Further probes bisect.
const INTERPOLATED_PROBES: u32 = 4;

/// What is known of an extent without reading it.
#[derive(Debug, Clone, Copy, Default)]
struct Summary {
    /// The first time in the first page.
    first: i64,
    /// The last time in the first page. Records expire by the page.
    first_page_end: i64,
    /// The latest time in any page.
    last: i64,
    /// No record is more than so many ms earlier than a record before it.
    disorder: u64,
    /// 0 until it is rewritten.
    tier: u8,
}

impl Summary {
    fn set_first_page<R>(&mut self, page: &[(i64, R)]) {
        self.first = page.first().map_or(self.first, |(time, _)| *time);
        self.first_page_end = page.last().map_or(self.first, |(time, _)| *time);
    }
}

impl Record for Summary {
    const FIXED_BYTES: Option<usize> = <(i64, i64, i64, u64, u8)>::FIXED_BYTES;

    fn encode(&self, out: &mut Vec<u8>) {
        (self.first, self.first_page_end, self.last, self.disorder, self.tier).encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Record::decode(input).map(|(first, first_page_end, last, disorder, tier)| Self {
            first,
            first_page_end,
            last,
            disorder,
            tier,
        })
    }
}

/// Records with their times. Without pages it is encoded like a sorted list.
#[derive(Clone)]
pub(super) struct JoinBuffer<R> {
    /// The records that are in no page.
    inline: Timeline<(i64, R)>,
    paged: Option<Box<Extents<Summary>>>,
}

impl<R> Default for JoinBuffer<R> {
    fn default() -> Self {
        Self { inline: Timeline::default(), paged: None }
    }
}

impl<R: Record> JoinBuffer<R> {
    pub(super) fn is_empty(&self) -> bool {
        self.inline.is_empty() && self.paged.is_none()
    }

    #[inline]
    pub(super) fn insert(&mut self, time: i64, record: R) {
        self.inline.insert((time, record));
    }

    /// The earliest time whose expiry lets [`expire`](Self::expire) remove something.
    #[inline]
    pub(super) fn next_expiry(&self) -> Option<i64> {
        self.extents().iter().map(|(_, summary)| summary.first_page_end).chain(self.inline.first_time()).min()
    }

    /// Calls `each` with the records from the first time to the second, both included.
    #[inline]
    pub(super) fn try_for_range(
        &self,
        (from, to): (i64, i64),
        pages: &RecordPages,
        mut each: impl FnMut(&(i64, R)) -> Result<(), TaskError>,
    ) -> Result<(), TaskError> {
        for (extent, summary) in self.extents() {
            let start = from.saturating_sub_unsigned(summary.disorder);
            let end = to.saturating_add_unsigned(summary.disorder);
            if end < summary.first || summary.last < from {
                continue;
            }
            for record in pages.source().clone().records::<(i64, R)>(seek(*extent, summary, start, pages)?) {
                match record? {
                    (time, _) if time > end => break,
                    (time, _) if time < from || time > to => {}
                    record => each(&record)?,
                }
            }
        }
        self.inline.try_for_range((from, to), each)
    }

    /// Removes the expired inline records, and the leading pages whose records have all expired.
    pub(super) fn expire(
        &mut self,
        is_expired: impl Fn(i64) -> bool,
        pages: &mut RecordPages,
    ) -> Result<(), TaskError> {
        self.inline.remove_while(&is_expired);
        let Some(extents) = &mut self.paged else { return Ok(()) };
        for (extent, summary) in &mut extents.0 {
            if is_expired(summary.last) {
                pages.delete(extent.take_front(u32::MAX))?;
                continue;
            }
            while is_expired(summary.first_page_end) {
                pages.delete(extent.take_front(1))?;
                summary.set_first_page(&pages.source().read::<Vec<(i64, R)>>(*extent, 0)?);
            }
        }
        extents.0.retain(|(extent, _)| extent.count > 0);
        self.paged.take_if(|extents| extents.0.is_empty());
        Ok(())
    }

    /// Moves the inline records to pages if they fill one.
    pub(super) fn page_out(&mut self, key: &impl Key, pages: &mut RecordPages) -> Result<(), TaskError> {
        let page_count = self.extents().iter().map(|(extent, _)| extent.count).max().unwrap_or(0);
        let Some(first) = self.inline.first_time().filter(|_| fills_page(self.inline.iter(), page_count)) else {
            return Ok(());
        };
        let record_bytes = self.inline.iter().map(memory_bytes).max().unwrap_or(1);
        let records = self.inline.take().map(Ok);
        let extents = self.paged.get_or_insert_default();
        let unsorted_max = (UNSORTED_PAGES_MAX / extents.0.len().max(1)).min(UNSORTED_BYTES_MAX / record_bytes) as u32;
        let unsorted = extents.0.iter().position(|(_, summary)| summary.disorder > 0);
        let short = || extents.0.iter().position(|(extent, summary)| summary.tier == 0 && extent.count < unsorted_max);
        let target = unsorted.or_else(|| last_before(extents, first)).or_else(short);
        write(extents, target, key, 0, records, pages)?;

        let too_long =
            extents.0.iter().position(|(extent, summary)| summary.disorder > 0 && extent.count >= unsorted_max);
        let Some((extent, _)) = too_long.map(|index| extents.0.remove(index)) else { return Ok(()) };
        let mut records: Vec<(i64, R)> = pages.source().clone().records(extent).collect::<Result<_, _>>()?;
        records.sort_by_key(|(time, _)| *time);
        pages.delete(extent)?;
        let target = records.first().and_then(|(first, _)| last_before(extents, *first));
        write(extents, target, key, 1, records.into_iter().map(Ok), pages)
    }

    #[inline]
    fn extents(&self) -> &[(Extent, Summary)] {
        self.paged.as_ref().map_or(&[], |extents| &extents.0)
    }
}

/// Index of the extent that ends last, but not after `time`.
fn last_before(extents: &Extents<Summary>, time: i64) -> Option<usize> {
    let ends = extents.0.iter().enumerate().map(|(index, (_, summary))| (summary.last, index));
    ends.filter(|(last, _)| *last <= time).max().map(|(_, index)| index)
}

/// Appends sorted records to the extent at `target`. Without a target they form a new extent of `tier`, and all others must be sorted.
fn write<R: Record>(
    extents: &mut Extents<Summary>,
    target: Option<usize>,
    key: &impl Key,
    mut tier: u8,
    records: impl Iterator<Item = Result<(i64, R), TaskError>>,
    pages: &mut RecordPages,
) -> Result<(), TaskError> {
    if let Some((extent, summary)) = target.and_then(|index| extents.0.get_mut(index)) {
        return append(extent, summary, records, pages);
    }
    add_extent(extents, key, tier, records, pages)?;
    while extents.0.iter().filter(|(_, summary)| summary.tier == tier).count() >= TIER_EXTENTS {
        let inputs = extents.0.extract_if(.., |(_, summary)| summary.tier == tier);
        let inputs: Vec<Extent> = inputs.map(|(extent, _)| extent).collect();
        tier += 1;
        add_extent(extents, key, tier, merged::<R>(&inputs, pages), pages)?;
        inputs.into_iter().try_for_each(|extent| pages.delete(extent))?;
    }
    Ok(())
}

fn add_extent<R: Record>(
    extents: &mut Extents<Summary>,
    key: &impl Key,
    tier: u8,
    records: impl Iterator<Item = Result<(i64, R), TaskError>>,
    pages: &mut RecordPages,
) -> Result<(), TaskError> {
    let mut extent = new_extent(key);
    let mut summary = Summary { tier, last: i64::MIN, ..Summary::default() };
    append(&mut extent, &mut summary, records, pages)?;
    extents.push(extent, summary);
    Ok(())
}

fn append<R: Record>(
    extent: &mut Extent,
    summary: &mut Summary,
    mut records: impl Iterator<Item = Result<(i64, R), TaskError>>,
    pages: &mut RecordPages,
) -> Result<(), TaskError> {
    loop {
        let page = pages.append_page(extent, &mut records)?;
        let Some(((first, _), (last, _))) = page.first().zip(page.last()) else { return Ok(()) };
        if extent.count == 1 {
            summary.set_first_page(&page);
        }
        if *first < summary.last {
            summary.disorder = summary.disorder.max(summary.last.abs_diff(*first));
        }
        summary.last = summary.last.max(*last);
    }
}

/// The records of several sorted extents in the order of time.
fn merged<R: Record>(
    extents: &[Extent],
    pages: &RecordPages,
) -> impl Iterator<Item = Result<(i64, R), TaskError>> + use<R> {
    let read = |extent: &Extent| pages.source().clone().records::<(i64, R)>(*extent).peekable();
    let mut inputs: Vec<_> = extents.iter().map(read).collect();
    std::iter::from_fn(move || {
        // An error has no time, and so comes first.
        let heads = inputs.iter_mut().filter_map(|input| Some((input.peek()?.as_ref().ok().map(|it| it.0), input)));
        heads.min_by_key(|(time, _)| *time)?.1.next()
    })
}

/// The pages of an extent from one that starts before `time`: the last such page if the extent is sorted.
fn seek(mut extent: Extent, summary: &Summary, time: i64, pages: &RecordPages) -> Result<Extent, TaskError> {
    if time <= summary.first_page_end {
        return Ok(extent);
    }
    let mut candidates = 0..extent.count;
    let mut times = summary.first..summary.last;
    let mut probes = 0;
    while candidates.len() > 1 {
        let interpolated = time.abs_diff(times.start) as f64 / times.end.abs_diff(times.start) as f64;
        let fraction = if probes < INTERPOLATED_PROBES { interpolated } else { 0.5 };
        let index = candidates.start + (fraction * candidates.len() as f64) as u32;
        let index = index.clamp(candidates.start + 1, candidates.end - 1);
        let (_record_count, start): (u32, i64) = pages.source().read(extent, index)?;
        if start < time {
            candidates.start = index;
            times.start = start;
        } else {
            candidates.end = index;
            times.end = start;
        }
        probes += 1;
    }
    extent.take_front(candidates.start);
    Ok(extent)
}

impl<R: Record> Record for JoinBuffer<R> {
    const FIXED_BYTES: Option<usize> = None;

    fn heap_bytes(&self) -> usize {
        self.inline.heap_bytes()
            + self.paged.as_deref().map_or(0, |paged| allocation(size_of_val(paged)) + paged.heap_bytes())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        if let Some(extents) = &self.paged {
            extents.encode_head(out);
        }
        self.inline.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self { paged: Extents::decode_head(input)?.map(Box::new), inline: Record::decode(input)? })
    }
}
