//! A block gives back its entries in either form, and a malformed block is no reason to panic.

use std::collections::BTreeMap;

use perennial_test_seeds::seeded;
use perennial_types::KeyGroup;
use proptest::prelude::*;

use super::*;
use crate::run::Rank;

type Entries = Vec<(Vec<u8>, Option<Vec<u8>>)>;

fn rank(key: &[u8]) -> Rank {
    Rank::of(KeyGroup(3), key)
}

fn sorted(entries: impl IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>) -> Entries {
    let by_rank = entries.into_iter().map(|(key, value)| ((rank(&key), key), value));
    BTreeMap::from_iter(by_rank).into_iter().map(|((_, key), value)| (key, value)).collect()
}

fn write(writer: &mut BlockWriter, entries: &Entries) -> Vec<u8> {
    for (key, value) in entries {
        writer.push(Entry { rank: rank(key), key, value: value.as_deref() });
    }
    let mut block = Vec::new();
    writer.finish(&mut block);
    block
}

fn open(block: &[u8], version: u32) -> Option<BlockReader> {
    let mut reader = BlockReader::default();
    reader.open(block, 0..block.len(), version).map(|()| reader)
}

fn read(block: &[u8], version: u32) -> Option<Entries> {
    let mut reader = open(block, version)?;
    let mut entries = Vec::new();
    while reader.has_next() {
        reader.advance(block)?;
        entries.push((reader.key(block).to_vec(), reader.value(block).map(<[u8]>::to_vec)));
    }
    Some(entries)
}

/// Byte strings that differ from a common one in some bits, and in their lengths up to a limit.
fn similar_bytes(count: usize) -> impl Strategy<Value = Vec<Vec<u8>>> {
    let mask = prop_oneof![6 => Just(0_u8), 1 => Just(0xff), 1 => any::<u8>()];
    let common = prop::collection::vec((any::<u8>(), mask), 0..140);
    (common, prop_oneof![Just(0_usize), 0..6_usize, 0..140_usize]).prop_flat_map(move |(common, cut_max)| {
        let one = (any::<u64>(), 0..=cut_max).prop_map(move |(noise, cut)| {
            let bytes =
                common.iter().zip(0..).map(|((byte, mask), at)| byte ^ (noise.rotate_left(7 * at) as u8 & mask));
            bytes.take(common.len().saturating_sub(cut)).collect()
        });
        prop::collection::vec(one, count)
    })
}

fn entries() -> impl Strategy<Value = Entries> {
    (1..60_usize, prop_oneof![Just(0.0), Just(0.2), Just(1.0)]).prop_flat_map(|(count, removed)| {
        let is_removed = prop::collection::vec(prop::bool::weighted(removed), count);
        (similar_bytes(count), similar_bytes(count), is_removed).prop_map(|(keys, values, is_removed)| {
            let values = values.into_iter().zip(is_removed).map(|(value, is_removed)| (!is_removed).then_some(value));
            sorted(keys.into_iter().zip(values))
        })
    })
}

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn entries_are_read_and_found_as_they_were_written(entries in entries(), version in 1..=2_u32) {
        let block = write(&mut BlockWriter::new(version, 1000), &entries);
        prop_assert!(block.len() <= 1 + write(&mut BlockWriter::new(1, 1000), &entries).len());
        prop_assert_eq!(read(&block, version), Some(entries.clone()));
        for (key, value) in &entries {
            let mut reader = open(&block, version).unwrap();
            prop_assert_eq!(reader.seek(&block, rank(key), key), Some(true));
            prop_assert_eq!(reader.value(&block), value.as_deref());
            let longer = [key.as_slice(), &[0]].concat();
            let is_there = entries.iter().any(|(key, _)| *key == longer);
            prop_assert_eq!(open(&block, version).unwrap().seek(&block, rank(&longer), &longer), Some(is_there));
        }
        let sampled = |offset| {
            let mut reader = open(&block, version).unwrap();
            reader.seek_byte(&block, offset).map(|()| reader.key(&block).to_vec())
        };
        prop_assert_eq!(sampled(0), entries.first().map(|(key, _)| key.clone()));
        prop_assert!(sampled(block.len() - 1).is_some_and(|found| entries.iter().any(|(key, _)| *key == found)));
    }

    /// A checksum does not protect against a block that was wrong when it was written.
    #[test]
    fn a_malformed_block_causes_no_panic_and_no_entry_larger_than_itself(
        entries in entries(),
        version in 1..=2_u32,
        changes in prop::collection::vec((prop_oneof![0..20_usize, any::<usize>()], any::<u8>()), 1..4),
    ) {
        let mut block = write(&mut BlockWriter::new(version, 1000), &entries);
        for (at, byte) in changes {
            let at = at % block.len();
            block[at] = byte;
            for (key, value) in read(&block, version).unwrap_or_default() {
                prop_assert!(key.len() + value.map_or(0, |value| value.len()) < block.len());
            }
            if let Some(mut reader) = open(&block, version) {
                reader.clone().seek(&block, rank(&entries[0].0), &entries[0].0);
                reader.seek_byte(&block, at);
            }
        }
    }
}

fn counts(keys: u64) -> Entries {
    sorted((0..keys).map(|key| ((key * 149_993).to_le_bytes().to_vec(), Some((key % 8).to_le_bytes().to_vec()))))
}

#[test]
fn only_the_bits_in_which_entries_differ_take_space() {
    let packed_bytes = |entries| write(&mut BlockWriter::new(2, 1000), &entries).len();
    let column_headers = |words: usize| 7 + 6 * (2 + words);
    assert_eq!(packed_bytes(counts(200)), column_headers(4) + 200 * (25 + 3) / 8);
    let users = (0..200).map(|user| (format!("customer-{user}").into_bytes(), Some(vec![7; 100])));
    assert!(packed_bytes(sorted(users)) < column_headers(28) + 200 * 4);
}

#[test]
fn a_packed_block_that_is_cut_off_or_extended_is_malformed() {
    let mut block = write(&mut BlockWriter::new(2, 1000), &counts(20));
    assert!((0..block.len()).all(|bytes| open(&block[..bytes], 2).is_none()));
    block.push(0);
    assert!(open(&block, 2).is_none());
}

#[test]
fn packing_is_tried_again_after_entries_that_did_not_gain() {
    let mut writer = BlockWriter::new(2, 1000);
    let large = sorted([(vec![1], Some(vec![2; 1000]))]);
    assert_eq!(write(&mut writer, &large)[0], PLAIN);
    let forms = Vec::from_iter((0..40).map(|_| write(&mut writer, &counts(100))[0]));
    assert_eq!((forms[0], forms[39]), (PLAIN, PACKED));
}

#[test]
fn more_entries_than_a_packed_block_can_count_stay_plain() {
    let entries = counts(70_000);
    assert!(read(&write(&mut BlockWriter::new(2, usize::MAX), &entries), 2) == Some(entries));
}
