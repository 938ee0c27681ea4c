//! A table without the type of its values.
//!
//! Every job compiles its own copy of all code that names a state's types. Sampling and flushing use this view, so they are compiled once
//! for each type of key.

use perennial_types::{Key, Record};

use crate::KeyedTable;

/// Read access to a [`KeyedTable`] with keys `K`.
pub(crate) trait TableView<K> {
    /// Number of entries.
    fn len(&self) -> usize;

    /// Number of buckets: a power of two.
    fn bucket_count(&self) -> usize;

    /// The key in a bucket, unless the bucket is free.
    fn key(&self, bucket: usize) -> Option<&K>;

    /// The same, unless the last snapshot is known to have the entry.
    fn changed_key(&self, bucket: usize) -> Option<&K>;

    /// The bucket that holds a key.
    fn find(&self, key: &K) -> Option<usize>;

    /// Appends the encoding of the value in a bucket.
    fn encode_value(&self, bucket: usize, out: &mut Vec<u8>);

    /// Heap memory of the key and the value in a bucket.
    fn owned_bytes(&self, bucket: usize) -> u64;
}

impl<K: Key, V: Record> TableView<K> for KeyedTable<K, V> {
    fn len(&self) -> usize {
        self.len()
    }

    fn bucket_count(&self) -> usize {
        self.bucket_count()
    }

    fn key(&self, bucket: usize) -> Option<&K> {
        Some(&self.bucket(bucket)?.0)
    }

    fn changed_key(&self, bucket: usize) -> Option<&K> {
        self.key(bucket).filter(|_| !self.is_unchanged(bucket))
    }

    fn find(&self, key: &K) -> Option<usize> {
        self.bucket_of(key)
    }

    fn encode_value(&self, bucket: usize, out: &mut Vec<u8>) {
        if let Some((_, value)) = self.bucket(bucket) {
            value.encode(out);
        }
    }

    fn owned_bytes(&self, bucket: usize) -> u64 {
        let Some((key, value)) = self.bucket(bucket) else { return 0 };
        (key.heap_bytes() + value.heap_bytes()) as u64
    }
}
