//! The heap memory of the standard collections, for [`Record::heap_bytes`].

#[cfg(feature = "serde")]
pub(crate) mod deserialized;

use crate::Record;

/// The two reference counts in front of the value of an `Arc`.
pub const ARC_HEADER: usize = 2 * size_of::<usize>();

/// Entries in a node of the standard B-tree.
const NODE_CAPACITY: usize = 11;

/// The memory that a request for so many bytes takes. mimalloc and jemalloc have four size classes for each power of two.
#[inline]
pub fn allocation(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 8).clamp(16, 64 << 10);
    (bytes + step - 1) & !(step - 1)
}

/// The memory that these values own, without the values themselves.
#[inline]
pub fn owned_by<'a, T: Record>(values: impl IntoIterator<Item = &'a T>) -> usize {
    if std::mem::needs_drop::<T>() { values.into_iter().map(T::heap_bytes).sum() } else { 0 }
}

/// The nodes of a `BTreeMap` or `BTreeSet`. An empty tree counts as one node, because removing the last entry keeps the root.
pub fn btree(len: usize, entry_bytes: usize) -> usize {
    let leaf = allocation(16 + NODE_CAPACITY * entry_bytes);
    // Inserting in order leaves six entries in each node. Each node also takes two child pointers of its half-empty parent.
    if len <= NODE_CAPACITY { leaf } else { (len / 6 + 1) * (leaf + 2 * size_of::<usize>()) }
}

/// The buckets and control bytes of a `HashMap` or `HashSet`.
pub fn hash_table(capacity: usize, entry_bytes: usize) -> usize {
    if capacity == 0 { 0 } else { allocation((capacity + 1).next_power_of_two() * (entry_bytes + 1) + 16) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashSet};

    use super::*;

    #[test]
    fn requests_are_rounded_up_to_size_classes() {
        assert_eq!([0, 1, 16, 17, 200, 544, 1024, 1025].map(allocation), [0, 16, 16, 32, 224, 640, 1024, 1280]);
    }

    #[test]
    fn memory_that_no_encoding_shows_is_counted() {
        assert_eq!((7u64, Some(1.5f64)).heap_bytes(), 0);
        assert_eq!(Vec::<u64>::with_capacity(128).heap_bytes(), 1024);
        assert_eq!((Some(String::with_capacity(64)), Box::new([0u8; 32])).heap_bytes(), 96);
        assert_eq!(vec![None::<String>; 64].heap_bytes(), 64 * size_of::<String>());
        assert_eq!(BTreeMap::from([("a".to_owned(), "b".to_owned())]).heap_bytes(), 640 + 2 * 16);
        assert_eq!(HashSet::<u64>::with_capacity(100).heap_bytes(), 1280);
    }

    #[cfg(feature = "serde")]
    #[test]
    fn a_serde_value_counts_like_the_same_value_as_a_record() {
        #[derive(Clone, serde::Serialize, serde::Deserialize)]
        enum Row {
            Wide { id: (u64, u64), cells: Vec<Option<String>>, tags: BTreeMap<String, String> },
        }
        let mut cells = vec![None; 64];
        cells[3] = Some("x".repeat(100));
        let tags = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        let expected = cells.heap_bytes() + tags.heap_bytes();
        assert_eq!(crate::Serde(Row::Wide { id: (1, 2), cells, tags }).heap_bytes(), expected);
    }
}
