//! Numbers without the zeros in front of them.
//!
//! Much of what is kept by key are numbers of eight bytes that use two or three of them: ids, counts, sums, times. What is written of a state goes
//! through the page cache to a disk, on the processors that run its tasks, and costs by the byte; to leave the zeros out costs a fraction
//! of that. So entries of whole words are written with as many bytes of each word as the largest of the block needs:
//!
//! ```text
//! entries   of each word its lowest bytes
//! widths    u8 for each word: how many bytes
//! words     u8: in an entry; 0 when the entries are as they were, without widths
//! ```

use std::borrow::Cow;

/// Words of the largest entry that is packed.
const WORDS_MAX: usize = 4;

const WORD: usize = size_of::<u64>();

/// Packs some entries of `entry` bytes each, or of any size when there is none. None when it would gain too little; then they are
/// [left](leave) as they are.
pub(crate) fn pack(entries: &[u8], entry: Option<usize>) -> Option<Vec<u8>> {
    match entry {
        Some(8) => pack_words::<1>(entries),
        Some(16) => pack_words::<2>(entries),
        Some(24) => pack_words::<3>(entries),
        Some(32) => pack_words::<WORDS_MAX>(entries),
        _ => None,
    }
}

/// The payload of entries that are not packed.
pub(crate) fn leave(mut entries: Vec<u8>) -> Vec<u8> {
    entries.push(0);
    entries
}

fn pack_words<const W: usize>(entries: &[u8]) -> Option<Vec<u8>> {
    let entries = entries.as_chunks::<WORD>().0.as_chunks::<W>().0;
    let mut bits = [0; W];
    for entry in entries {
        bits.iter_mut().zip(entry).for_each(|(bits, word)| *bits |= u64::from_le_bytes(*word));
    }
    let widths = bits.map(|bits| (u64::BITS - bits.leading_zeros()).div_ceil(8) as u8);
    let packed: usize = widths.iter().map(|width| usize::from(*width)).sum();
    if packed == 0 || packed * 4 > W * WORD * 3 {
        return None;
    }
    // Each word is written whole and the next one over its zeros.
    let mut payload = vec![0; entries.len() * packed + WORD];
    let mut at = 0;
    for entry in entries {
        for (word, width) in entry.iter().zip(widths) {
            if let Some(space) = payload.get_mut(at..at + WORD) {
                space.copy_from_slice(word);
            }
            at += usize::from(width);
        }
    }
    payload.truncate(at);
    payload.extend_from_slice(&widths);
    payload.push(W as u8);
    Some(payload)
}

/// The entries of a payload as they were, or none when it is not one of so many.
pub(crate) fn unpack(payload: &[u8], entries: usize) -> Option<Cow<'_, [u8]>> {
    let (words, payload) = payload.split_last()?;
    if *words == 0 {
        return Some(payload.into());
    }
    let words = Some(usize::from(*words)).filter(|words| *words <= WORDS_MAX)?;
    let (payload, widths) = payload.split_at_checked(payload.len().checked_sub(words)?)?;
    let packed: usize = widths.iter().map(|width| usize::from(*width)).sum();
    if packed == 0 || widths.iter().any(|width| usize::from(*width) > WORD) || payload.len() / packed != entries {
        return None;
    }
    let mut unpacked = Vec::with_capacity(entries * words * WORD);
    let mut rest = payload;
    while !rest.is_empty() {
        for width in widths {
            let (bytes, left) = rest.split_at_checked(usize::from(*width))?;
            let mut word = [0; WORD];
            word.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
            unpacked.extend_from_slice(&word);
            rest = left;
        }
    }
    Some(unpacked.into())
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(seeded(256))]

        /// Whatever the numbers and however many of them make an entry.
        #[test]
        fn entries_are_unpacked_as_they_were(
            words in 1..=5usize,
            entries in prop::collection::vec(any::<[u64; 5]>(), 1..50),
            shifts in any::<[u8; 5]>(),
        ) {
            let numbers = entries.iter().flat_map(|entry| entry.iter().zip(shifts).take(words));
            let bytes: Vec<u8> = numbers.flat_map(|(number, shift)| (number >> (shift % 64)).to_le_bytes()).collect();
            let packed = pack(&bytes, Some(words * WORD));
            let is_packed = packed.is_some();
            let packed = packed.unwrap_or_else(|| leave(bytes.clone()));
            prop_assert!(packed.len() <= bytes.len() + 1);
            prop_assert_eq!(unpack(&packed, entries.len()), Some(bytes.into()));
            prop_assert_eq!(unpack(&packed, entries.len() + 1).is_none(), is_packed);
        }

        /// Not a panic, and not more memory than the entries would have had.
        #[test]
        fn what_was_not_packed_is_refused_or_taken_for_something(bytes in prop::collection::vec(0..9u8, 0..64), entries in 0..99usize) {
            if let Some(unpacked) = unpack(&bytes, entries) {
                prop_assert!(unpacked.len() <= bytes.len().max(entries * WORDS_MAX * WORD));
            }
        }
    }

    #[test]
    fn small_numbers_take_few_bytes() {
        let entries: Vec<u8> =
            (0..1000u64).flat_map(|key| [key.to_le_bytes(), (key + 70_000).to_le_bytes()]).flatten().collect();
        assert_eq!(pack(&entries, Some(16)).map(|packed| packed.len()), Some(1000 * (2 + 3) + 3));
    }
}
