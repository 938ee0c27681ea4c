//! Which partition a record goes to, as Kafka's own client chooses it.

use std::hash::{BuildHasher, RandomState};

/// The partition of a key among `count` ones: records of one key stay in their order, whichever client writes them.
pub fn partition_of(key: &[u8], count: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % count.max(1)
}

/// MurmurHash2 with the seed of Kafka's `Utils.murmur2`.
fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ data.len() as u32;
    let (words, rest) = data.as_chunks::<4>();
    for word in words {
        let mut word = u32::from_le_bytes(*word).wrapping_mul(M);
        word ^= word >> 24;
        hash = hash.wrapping_mul(M) ^ word.wrapping_mul(M);
    }
    if !rest.is_empty() {
        hash ^= rest.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ hash >> 15
}

/// Bytes after which a partition has had its share: the least that Kafka's own client gives to one.
const SHARE_BYTES: usize = 16 << 10;

/// Where records without a key go: to one partition until its batch ends, then to the next, so that batches are large. After small batches
/// it is the same partition again, because each of a transaction has to be announced.
#[derive(Debug, Default)]
pub(super) struct Sticky {
    partition: u32,
    /// How many partitions there are.
    count: u32,
    /// What the partition has had.
    bytes: usize,
}

impl Sticky {
    /// Begins anywhere, or else all producers would fill the same partition at the same time.
    pub(super) fn new(count: u32) -> Self {
        Self { partition: RandomState::new().hash_one(()) as u32 % count.max(1), count, bytes: 0 }
    }

    /// The partition of the next record. `goes_on` says whether a partition has a batch with room for it, and `waiting` how many bytes wait
    /// for its broker, of at most `buffer_bytes` for all.
    #[inline(always)]
    pub(super) fn partition(
        &mut self,
        record_bytes: usize,
        goes_on: impl FnOnce(u32) -> bool,
        waiting: impl Fn(u32) -> usize,
        buffer_bytes: usize,
    ) -> u32 {
        if self.bytes >= SHARE_BYTES && !goes_on(self.partition) {
            self.move_on(waiting, buffer_bytes);
        }
        self.bytes += record_bytes;
        self.partition
    }

    /// A broker that hangs may not fill the buffer: its partitions leave half of their shares to others.
    #[cold]
    fn move_on(&mut self, waiting: impl Fn(u32) -> usize, buffer_bytes: usize) {
        let count = self.count.max(1);
        let waiting_max = buffer_bytes / count as usize / 2;
        let others = (1..=count).map(|step| (self.partition + step) % count);
        let next = others.clone().find(|partition| waiting(*partition) <= waiting_max);
        let next = next.or_else(|| others.min_by_key(|partition| waiting(*partition)));
        (self.partition, self.bytes) = (next.unwrap_or_default(), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values of Kafka's own tests.
    #[test]
    fn the_hash_is_that_of_kafka() {
        let known = [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ];
        for (key, hash) in known {
            assert_eq!(murmur2(key.as_bytes()) as i32, hash, "{key}");
        }
    }

    #[test]
    fn records_without_a_key_fill_one_batch_after_the_other() {
        let mut sticky = Sticky { partition: 2, count: 3, bytes: 0 };
        let mut choose = |goes_on: &[bool]| -> Vec<_> {
            goes_on.iter().map(|goes_on| sticky.partition(SHARE_BYTES / 2, |_| *goes_on, |_| 0, 0)).collect()
        };
        assert_eq!(choose(&[false; 7]), [2, 2, 0, 0, 1, 1, 2], "small batches");
        assert_eq!(choose(&[true, true, true, false, true]), [2, 2, 2, 0, 0], "a large one");
        let mut choose =
            |waiting: [usize; 3]| sticky.partition(SHARE_BYTES, |_| false, |partition| waiting[partition as usize], 30);
        assert_eq!([choose([0; 3]), choose([0, 9, 9]), choose([9, 6, 0]), choose([9, 7, 8])], [1, 0, 2, 1]);
    }
}
