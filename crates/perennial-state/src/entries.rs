//! Encoded entries of keyed state, on their way into a file.

use std::any::type_name;
use std::io;
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock};

use perennial_types::{DecodeError, Key, KeyGroup, MaxParallelism, Record, fixed_or_zero, key_group};

use crate::format::packing;
use crate::spool::{Held, Spool};

/// Bytes after which a piece of entries is handed on: small enough to be had from what was freed before, and much more than an entry.
const CHUNK_BYTES: usize = 256 << 10;

/// Entries that are handed out together. They stay in the CPU's first cache while a reader passes over them several times.
const BATCH_ENTRIES: usize = 128;

/// Bytes that say where an entry ends.
const END_BYTES: usize = size_of::<usize>();

/// What is known of entries when their types are forgotten, so that they can be handed to a thread that writes files.
///
/// Only the way from an entry to its key group is kept, since key groups are computed there.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntryLayout {
    /// Name of the key's type, as the compiler gives it.
    pub(crate) key_type: &'static str,
    /// Name of the value's type, as the compiler gives it.
    pub(crate) value_type: &'static str,
    /// Bytes of every entry, when they are all the same.
    pub(crate) fixed: Option<usize>,
    key_hash: fn(&mut &[u8]) -> Result<u32, DecodeError>,
}

impl EntryLayout {
    pub(crate) fn of<K: Key, V: Record>() -> Self {
        let fixed = match (K::FIXED_BYTES, V::FIXED_BYTES) {
            (Some(key), Some(value)) => Some(key + value).filter(|size| *size > 0),
            _ => None,
        };
        let key_hash = |entry: &mut &[u8]| K::decode(entry).map(|key| key.key_hash());
        Self { key_type: type_name::<K>(), value_type: type_name::<V>(), fixed, key_hash }
    }

    /// The hash of an encoded entry's key, the key, and the value.
    #[inline(always)]
    pub(crate) fn split<'e>(&self, entry: &'e [u8]) -> Result<(u32, &'e [u8], &'e [u8]), DecodeError> {
        let mut rest = entry;
        let hash = (self.key_hash)(&mut rest)?;
        let (key, value) = entry.split_at(entry.len() - rest.len());
        Ok((hash, key, value))
    }

    /// The key group of an encoded entry.
    pub(crate) fn key_group(&self, entry: &[u8], of: MaxParallelism) -> Result<KeyGroup, DecodeError> {
        Ok(key_group(self.split(entry)?.0, of))
    }
}

/// Some entries, one after the other: key, then value, in the layout of [`Record`].
#[derive(Default)]
struct Chunk {
    bytes: Vec<u8>,
    /// Where each entry ends; empty when all have the same size.
    ends: Vec<[u8; END_BYTES]>,
}

impl Chunk {
    /// Appends an entry; returns whether it is full now.
    #[inline]
    fn push<K: Key>(&mut self, fixed: Option<usize>, key: &K, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        key.encode(&mut self.bytes);
        encode(&mut self.bytes);
        if fixed.is_none() {
            self.ends.push(self.bytes.len().to_ne_bytes());
        }
        self.bytes.len() >= CHUNK_BYTES || self.ends.len() >= CHUNK_BYTES
    }

    fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.ends.is_empty()
    }

    /// Packs what there is, and begins anew.
    ///
    /// Here, not where the file is written: what packs has just been written, so it is in the processor's cache, and stays there for
    /// the next entries when they are copied out of it. New memory is needed only for what is left of them.
    fn take(&mut self, fixed: Option<usize>, packs: bool, spool: Option<&Arc<Spool>>) -> Piece {
        let (entries, bytes) = (fixed.map_or(self.ends.len(), |size| self.bytes.len() / size), self.bytes.len());
        let payload = match packing::pack(&self.bytes, fixed.filter(|_| packs)) {
            Some(packed) => {
                self.bytes.clear();
                packed
            }
            None => packing::leave(std::mem::replace(&mut self.bytes, Vec::with_capacity(bytes + bytes / 64))),
        };
        let ends = std::mem::take(&mut self.ends);
        self.ends.reserve(ends.len());
        Piece { entries, bytes, payload: Held::new(payload, spool), ends: Held::new(ends.into_flattened(), spool) }
    }

    /// Appends some entries of a fixed size above zero, at most so many. Returns whether it is full now.
    ///
    /// Room for all of them is made at once, so that each is a few straight stores.
    #[inline]
    fn extend<'e, K: Key, V: Record>(&mut self, at_most: usize, entries: impl Iterator<Item = &'e (K, V)>) -> bool {
        let key_bytes = fixed_or_zero(K::FIXED_BYTES);
        let size = key_bytes + fixed_or_zero(V::FIXED_BYTES);
        let mut end = self.bytes.len();
        self.bytes.resize(end + at_most * size, 0);
        let space = self.bytes.get_mut(end..).unwrap_or_default().chunks_exact_mut(size);
        for ((key, value), space) in entries.zip(space) {
            if let Some((key_space, value_space)) = space.split_at_mut_checked(key_bytes) {
                key.encode_fixed(key_space);
                value.encode_fixed(value_space);
            }
            end += size;
        }
        self.bytes.truncate(end);
        end >= CHUNK_BYTES
    }
}

/// Some entries as they stand in a file.
pub(crate) struct Piece {
    /// How many.
    pub(crate) entries: usize,
    /// Their bytes before they were packed.
    pub(crate) bytes: usize,
    /// Their bytes, [packed](packing).
    pub(crate) payload: Held,
    ends: Held,
}

impl Piece {
    fn for_each_batch(self, fixed: Option<usize>, each: EachBatch<'_>) -> io::Result<()> {
        let payload = self.payload.take()?;
        let bytes = packing::unpack(&payload, self.entries).ok_or_else(|| io::Error::other(Mispacked))?;
        let mut batch = Vec::with_capacity(BATCH_ENTRIES);
        if let Some(size) = fixed {
            return bytes.chunks(size * BATCH_ENTRIES).try_for_each(|entries| {
                batch.clear();
                batch.extend(entries.chunks_exact(size));
                each(&batch)
            });
        }
        let mut start = 0;
        self.ends.take()?.as_chunks().0.chunks(BATCH_ENTRIES).try_for_each(|ends| {
            batch.clear();
            for end in ends.iter().copied().map(usize::from_ne_bytes) {
                batch.push(bytes.get(start..end).unwrap_or_default());
                start = end;
            }
            each(&batch)
        })
    }
}

/// Takes some encoded entries.
type EachBatch<'a> = &'a mut dyn FnMut(&[&[u8]]) -> io::Result<()>;

/// Entries that are all there.
pub struct EntryBuffer {
    layout: EntryLayout,
    full: Vec<Piece>,
    open: Chunk,
    count: usize,
}

impl EntryBuffer {
    /// A buffer for entries of these types.
    pub fn new<K: Key, V: Record>() -> Self {
        Self { layout: EntryLayout::of::<K, V>(), full: Vec::new(), open: Chunk::default(), count: 0 }
    }

    /// Appends an entry of the types the buffer was made for.
    #[inline]
    pub fn push<K: Key, V: Record>(&mut self, key: &K, value: &V) {
        debug_assert_eq!((type_name::<K>(), type_name::<V>()), (self.layout.key_type, self.layout.value_type));
        self.push_with(key, |out| value.encode(out));
    }

    /// Appends an entry whose value is not there as a whole: `encode` appends what a value of the type the buffer was made for would.
    #[inline]
    pub fn push_with<K: Key>(&mut self, key: &K, encode: impl FnOnce(&mut Vec<u8>)) {
        self.count += 1;
        if self.open.push(self.layout.fixed, key, encode) {
            self.full.push(self.open.take(self.layout.fixed, true, None));
        }
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// Entries for a file: those of a buffer, or those that a table's sweep finds.
pub struct Entries {
    layout: EntryLayout,
    there: Vec<Piece>,
    coming: Vec<Coming>,
}

/// The entries of one sweep.
struct Coming {
    /// Behind `dyn`, as [`Outlet::to`] is: whatever holds a table would compile a channel.
    pieces: Box<dyn Iterator<Item = Swept> + Send>,
    /// Shared with the outlet.
    spool: Arc<OnceLock<Arc<Spool>>>,
}

enum Swept {
    Piece(Piece),
    End,
}

/// Entries were promised and will not come.
#[derive(Debug, thiserror::Error)]
#[error("the task ended before its snapshot was complete")]
struct BrokenOff;

/// Entries are not what they were packed as.
#[derive(Debug, thiserror::Error)]
#[error("the entries of a state snapshot cannot be decompressed")]
struct Mispacked;

impl Entries {
    /// Adds others of the same types.
    pub(crate) fn append(&mut self, mut more: Self) {
        debug_assert_eq!(more.layout.value_type, self.layout.value_type);
        self.there.append(&mut more.there);
        self.coming.append(&mut more.coming);
    }

    /// Has the entries that are still to come wait in a spool.
    pub(crate) fn spool_to(&self, spool: &Arc<Spool>) {
        // Entries that were added earlier may have their spool already.
        _ = self.coming.iter().rev().try_for_each(|coming| coming.spool.set(Arc::clone(spool)));
    }

    /// A spool in which some of them wait.
    pub(crate) fn spool(&self) -> Option<Arc<Spool>> {
        self.coming.iter().find_map(|coming| coming.spool.get().cloned())
    }

    pub(crate) fn layout(&self) -> EntryLayout {
        self.layout
    }

    /// Hands out every encoded entry, in no order. Waits for those that are still to come; an error is that they never will.
    pub(crate) fn for_each(self, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        self.for_each_batch(&mut |batch| batch.iter().try_for_each(|entry| each(entry)))
    }

    /// Like [`for_each`](Self::for_each), for several entries at a time.
    pub(crate) fn for_each_batch(self, each: EachBatch<'_>) -> io::Result<()> {
        let fixed = self.layout.fixed;
        self.for_each_piece(|piece| piece.for_each_batch(fixed, each))
    }

    /// Hands out the entries in pieces, as they were gathered. Waits as [`for_each`](Self::for_each) does.
    pub(crate) fn for_each_piece(self, mut each: impl FnMut(Piece) -> io::Result<()>) -> io::Result<()> {
        self.there.into_iter().try_for_each(&mut each)?;
        for mut coming in self.coming {
            loop {
                match coming.pieces.next() {
                    Some(Swept::Piece(piece)) => each(piece)?,
                    Some(Swept::End) => break,
                    None => return Err(io::Error::other(BrokenOff)),
                }
            }
        }
        Ok(())
    }
}

impl From<EntryBuffer> for Entries {
    fn from(buffer: EntryBuffer) -> Self {
        let EntryBuffer { layout, full: mut there, mut open, .. } = buffer;
        if !open.is_empty() {
            there.push(open.take(layout.fixed, true, None));
        }
        Self { layout, there, coming: Vec::new() }
    }
}

/// Where a sweep puts the entries it finds.
pub(crate) struct Outlet {
    open: Chunk,
    fixed: Option<usize>,
    /// What comes before each value, encoded; it is part of the value in the layout.
    common: Vec<u8>,
    packs: bool,
    to: Box<dyn Fn(Swept) + Send + Sync>,
    spool: Arc<OnceLock<Arc<Spool>>>,
}

impl Outlet {
    /// An outlet for entries that will be sorted, and where they come out.
    pub(crate) fn for_run<K: Key, V: Record>() -> (Self, Entries) {
        Self::with(EntryLayout::of::<K, V>(), Vec::new(), false)
    }

    /// An outlet for entries that have this layout once `part` is before each value. They come out packed.
    pub(crate) fn for_state_file(layout: EntryLayout, part: Option<i64>) -> (Self, Entries) {
        Self::with(layout, part.map_or_else(Vec::new, |part| part.to_le_bytes().to_vec()), true)
    }

    fn with(layout: EntryLayout, common: Vec<u8>, packs: bool) -> (Self, Entries) {
        let (to, coming) = channel();
        let to = Box::new(move |swept| {
            // Nobody wants them any more: the checkpoint has been given up.
            let _ = to.send(swept);
        });
        let outlet = Self { open: Chunk::default(), fixed: layout.fixed, common, packs, to, spool: Arc::default() };
        let coming = Coming { pieces: Box::new(coming.into_iter()), spool: Arc::clone(&outlet.spool) };
        (outlet, Entries { layout, there: Vec::new(), coming: vec![coming] })
    }

    /// Takes an entry of the types it was made for; returns how many bytes it has.
    #[inline]
    pub(crate) fn push<K: Key, V: Record>(&mut self, key: &K, value: &V) -> usize {
        let Self { open, fixed, common, .. } = self;
        let before = open.bytes.len();
        let is_full = open.push(*fixed, key, |out| {
            if !common.is_empty() {
                out.extend_from_slice(common);
            }
            value.encode(out);
        });
        let bytes = open.bytes.len() - before;
        if is_full {
            self.hand_on();
        }
        bytes
    }

    /// Takes some entries, at most so many; returns how many bytes they have.
    #[inline]
    pub(crate) fn extend<'e, K: Key, V: Record>(
        &mut self,
        at_most: usize,
        entries: impl Iterator<Item = &'e (K, V)>,
    ) -> usize {
        // Values of any size are handed on one by one, so that a chunk stays small.
        if !self.common.is_empty() || self.fixed.is_none() {
            return entries.map(|(key, value)| self.push(key, value)).sum();
        }
        let before = self.open.bytes.len();
        let is_full = self.open.extend(at_most, entries);
        let bytes = self.open.bytes.len() - before;
        if is_full {
            self.hand_on();
        }
        bytes
    }

    /// There are no more.
    pub(crate) fn end(mut self) {
        if !self.open.is_empty() {
            self.hand_on();
        }
        (self.to)(Swept::End);
    }

    fn hand_on(&mut self) {
        let piece = self.open.take(self.fixed, self.packs, self.spool.get());
        (self.to)(Swept::Piece(piece));
    }
}
