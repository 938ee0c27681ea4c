//! A list sorted by time that stays cheap to change, at any position, when one key has millions of elements.

use std::collections::VecDeque;

use perennial_types::layout::{Shape, Types};
use perennial_types::{DecodeError, Record};

/// A longer chunk is split, so a change moves at most this many elements.
const CHUNK_MAX: usize = if cfg!(test) { 8 } else { 512 };

/// An element of a [`Timeline`].
pub(crate) trait Timed {
    fn time(&self) -> i64;
}

impl Timed for i64 {
    #[inline]
    fn time(&self) -> i64 {
        *self
    }
}

impl<R> Timed for (i64, R) {
    fn time(&self) -> i64 {
        self.0
    }
}

/// Elements in the order of their times, and of their insertion within one time. Has the size and the encoding of a `Vec`.
#[derive(Debug, Clone)]
pub(crate) enum Timeline<E> {
    Short(Vec<E>),
    /// At least two chunks, none of them empty.
    #[expect(clippy::box_collection, reason = "keeps the enum as small as a `Vec`")]
    Long(Box<VecDeque<Vec<E>>>),
}

impl<E> Default for Timeline<E> {
    fn default() -> Self {
        Self::Short(Vec::new())
    }
}

impl<E: Timed> Timeline<E> {
    #[inline]
    pub(crate) fn first_time(&self) -> Option<i64> {
        self.chunk(0)?.first().map(E::time)
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.first_time().is_none()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &E> + Clone {
        self.chunks_from(0).flatten()
    }

    /// Calls `each` with the elements from the first time to the second, both included.
    #[inline]
    pub(crate) fn try_for_range<X>(
        &self,
        (from, to): (i64, i64),
        mut each: impl FnMut(&E) -> Result<(), X>,
    ) -> Result<(), X> {
        for chunk in self.chunks_from(self.last_chunk_starting(|first| first < from)) {
            let start = chunk.partition_point(|element| element.time() < from);
            for element in chunk.get(start..).unwrap_or_default() {
                if element.time() > to {
                    return Ok(());
                }
                each(element)?;
            }
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn insert(&mut self, element: E) {
        let time = element.time();
        self.edit(time, |chunk| chunk.insert(chunk.partition_point(|other| other.time() <= time), element));
    }

    /// Removes elements from the front while their times satisfy `is_due`.
    pub(crate) fn remove_while(&mut self, is_due: impl Fn(i64) -> bool) {
        while self.first_time().is_some_and(&is_due) {
            self.edit_chunk(0, |chunk| drop(chunk.drain(..chunk.partition_point(|element| is_due(element.time())))));
        }
    }

    /// Removes all elements. Their memory is freed as the iterator advances.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = E> + use<E> {
        let (short, chunks) = match std::mem::take(self) {
            Self::Short(elements) => (elements, VecDeque::new()),
            Self::Long(chunks) => (Vec::new(), *chunks),
        };
        short.into_iter().chain(chunks.into_iter().flatten())
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        match self {
            Self::Short(elements) => elements.clear(),
            Self::Long(_) => *self = Self::default(),
        }
    }

    #[inline]
    fn chunk(&self, index: usize) -> Option<&Vec<E>> {
        match self {
            Self::Short(elements) => (index == 0).then_some(elements),
            Self::Long(chunks) => chunks.get(index),
        }
    }

    #[inline]
    fn chunks_from(&self, index: usize) -> impl Iterator<Item = &Vec<E>> + Clone {
        (index..).map_while(|index| self.chunk(index))
    }

    /// Index of the last chunk whose first time satisfies `is_early`, or 0.
    #[inline]
    fn last_chunk_starting(&self, is_early: impl Fn(i64) -> bool) -> usize {
        let Self::Long(chunks) = self else { return 0 };
        chunks.partition_point(|chunk| chunk.first().is_some_and(|first| is_early(first.time()))).saturating_sub(1)
    }

    /// Changes the chunk to which a time belongs.
    #[inline]
    fn edit<R>(&mut self, time: i64, change: impl FnOnce(&mut Vec<E>) -> R) -> R {
        self.edit_chunk(self.last_chunk_starting(|first| first <= time), change)
    }

    #[inline]
    fn edit_chunk<R>(&mut self, index: usize, change: impl FnOnce(&mut Vec<E>) -> R) -> R {
        let result = change(match self {
            Self::Short(elements) => elements,
            Self::Long(chunks) => &mut chunks[index],
        });
        if !matches!(self, Self::Short(elements) if elements.len() <= CHUNK_MAX) {
            self.rebalance(index);
        }
        result
    }

    /// Splits, shrinks or removes a chunk that has changed.
    #[inline(never)]
    fn rebalance(&mut self, index: usize) {
        let mut chunks = match std::mem::take(self) {
            Self::Short(elements) => Box::new(VecDeque::from([elements])),
            Self::Long(chunks) => chunks,
        };
        match chunks.get_mut(index) {
            Some(chunk) if chunk.is_empty() => drop(chunks.remove(index)),
            Some(chunk) if chunk.len() > CHUNK_MAX => {
                // The later half keeps the spare capacity, because most elements are appended.
                let earlier = chunk.drain(..CHUNK_MAX / 2).collect();
                chunks.insert(index, earlier);
            }
            Some(chunk) if chunk.len() < chunk.capacity() / 4 => chunk.shrink_to_fit(),
            _ => {}
        }
        *self = if chunks.len() > 1 { Self::Long(chunks) } else { Self::Short(chunks.pop_front().unwrap_or_default()) };
    }
}

/// A set of times.
impl Timeline<i64> {
    /// Returns whether the time is new.
    #[inline]
    pub(crate) fn insert_unique(&mut self, time: i64) -> bool {
        // A window's trigger registers the same timer for each record, or the only one after a session has grown.
        match self {
            Self::Short(times) if times.last() == Some(&time) => false,
            Self::Short(times) if times.is_empty() => {
                times.push(time);
                true
            }
            _ => self.edit(time, |chunk| chunk.binary_search(&time).map_err(|at| chunk.insert(at, time)).is_err()),
        }
    }

    /// Returns whether the time was there.
    #[inline]
    pub(crate) fn remove(&mut self, time: i64) -> bool {
        self.edit(time, |chunk| chunk.binary_search(&time).map(|at| chunk.remove(at)).is_ok())
    }
}

impl<E: Timed + Record> Record for Timeline<E> {
    const FIXED_BYTES: Option<usize> = None;

    fn shape(types: &mut Types) -> Shape {
        Vec::<E>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Self::Short(elements) => elements.heap_bytes(),
            Self::Long(chunks) => chunks.heap_bytes(),
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        (self.chunks_from(0).map(Vec::len).sum::<usize>() as u32).encode(out);
        self.chunks_from(0).for_each(|chunk| E::encode_batch(chunk, out));
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut elements = Vec::<E>::decode(input)?;
        // A restore with a changed type concatenates the extents of a join, which may overlap in time.
        if !elements.is_sorted_by_key(E::time) {
            elements.sort_by_key(E::time);
        }
        if elements.len() <= CHUNK_MAX {
            return Ok(Self::Short(elements));
        }
        let mut rest = elements.into_iter();
        let chunks = (0..rest.len().div_ceil(CHUNK_MAX)).map(|_| rest.by_ref().take(CHUNK_MAX).collect());
        Ok(Self::Long(Box::new(chunks.collect())))
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use perennial_types::layout::decoded;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn a_timeline_is_a_sorted_vec_in_bounded_chunks(steps in prop::collection::vec((0u8..40, 0i64..30), 0..300)) {
            let mut timeline = Timeline::default();
            let mut model = Vec::<(i64, usize)>::new();
            for (number, (step, time)) in steps.into_iter().enumerate() {
                match step {
                    0 => {
                        timeline.remove_while(|other| other <= time);
                        model.retain(|other| other.0 > time);
                    }
                    1 => {
                        let mut bytes = Vec::new();
                        timeline.encode(&mut bytes);
                        prop_assert_eq!(&decoded::<Vec<(i64, usize)>>(&bytes).unwrap(), &model);
                        timeline = decoded(&bytes).unwrap();
                    }
                    _ => {
                        timeline.insert((time, number));
                        model.push((time, number));
                        model.sort_unstable();
                    }
                }
                let mut expected = model.iter().filter(|other| (time..=time + 3).contains(&other.0));
                timeline.try_for_range((time, time + 3), |found| {
                    prop_assert_eq!(Some(found), expected.next());
                    Ok(())
                })?;
                prop_assert_eq!(expected.next(), None);
                prop_assert!(timeline.chunks_from(0).all(|chunk| chunk.len() <= CHUNK_MAX));
            }
            prop_assert!(timeline.take().eq(model));
        }
    }

    #[test]
    fn a_timeline_is_no_larger_than_a_vec() {
        assert_eq!(size_of::<Timeline<i64>>(), size_of::<Vec<i64>>());
    }
}
