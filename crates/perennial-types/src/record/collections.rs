//! Records that hold others.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use super::{DecodeError, Key, Record, combine, encode_count, take};
use crate::heap::{ARC_HEADER, allocation, btree, hash_table, owned_by};
use crate::layout::{Shape, Types};

impl<T: Record> Record for Vec<T> {
    const FIXED_BYTES: Option<usize> = None;

    fn shape(types: &mut Types) -> Shape {
        Shape::List(Box::new(T::shape(types)))
    }

    fn heap_bytes(&self) -> usize {
        allocation(self.capacity() * size_of::<T>()) + owned_by(self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        encode_count(self.len(), out);
        T::encode_batch(self, out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let count = u32::decode(input)? as usize;
        let mut values = Vec::new();
        match T::FIXED_BYTES {
            Some(size) if size > 0 => T::decode_batch(take(input, count.saturating_mul(size))?, count, &mut values)?,
            _ => {
                for _ in 0..count {
                    values.push(T::decode(input)?);
                }
            }
        }
        Ok(values)
    }
}

impl<T: Key> Key for Vec<T> {
    fn has_unique_encoding() -> bool {
        // A key type may contain a list of itself. One of a fixed size does not.
        T::FIXED_BYTES.is_some() && T::has_unique_encoding()
    }

    fn key_hash(&self) -> u32 {
        self.iter().fold(1, |hash, item| combine(hash, item.key_hash()))
    }
}

impl<T: Record> Record for Option<T> {
    const FIXED_BYTES: Option<usize> = None;
    const OWNED_TEXTS: Option<usize> = T::OWNED_TEXTS;

    fn shape(types: &mut Types) -> Shape {
        Shape::Option(Box::new(T::shape(types)))
    }

    fn heap_bytes(&self) -> usize {
        owned_by(self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.is_some().encode(out);
        if let Some(value) = self {
            value.encode(out);
        }
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(if bool::decode(input)? { Some(T::decode(input)?) } else { None })
    }
}

impl<T: Key> Key for Option<T> {
    fn has_unique_encoding() -> bool {
        T::has_unique_encoding()
    }

    fn key_hash(&self) -> u32 {
        self.as_ref().map_or(0, Key::key_hash)
    }
}

/// Pointers travel as what they point to.
macro_rules! pointer {
    ($($pointer:ident, header: $header:expr;)*) => { $(
        impl<T: Record> Record for $pointer<T> {
            const FIXED_BYTES: Option<usize> = T::FIXED_BYTES;
            const OWNED_TEXTS: Option<usize> = None;

            fn shape(types: &mut Types) -> Shape {
                T::shape(types)
            }

            fn heap_bytes(&self) -> usize {
                allocation($header + size_of::<T>()) + T::heap_bytes(self)
            }

            fn encode(&self, out: &mut Vec<u8>) {
                (**self).encode(out);
            }

            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                T::decode(input).map($pointer::new)
            }
        }
    )* };
}
pointer! {
    Box, header: 0;
    // A shared value counts for each owner, which gets its own copy from the disk.
    Arc, header: ARC_HEADER;
}

/// Values one after the other behind their count.
macro_rules! sequence {
    ($(($($parameters:tt)*) $type:ty, $shape:ident, $allocated:expr;)*) => { $(
        impl<$($parameters)*> Record for $type {
            const FIXED_BYTES: Option<usize> = None;

            fn shape(types: &mut Types) -> Shape {
                Shape::$shape(Box::new(T::shape(types)))
            }

            fn heap_bytes(&self) -> usize {
                let allocated: fn(&Self) -> usize = $allocated;
                allocated(self) + owned_by(self)
            }

            fn encode(&self, out: &mut Vec<u8>) {
                encode_count(self.len(), out);
                self.iter().for_each(|value| value.encode(out));
            }

            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                (0..u32::decode(input)?).map(|_| T::decode(input)).collect()
            }
        }
    )* };
}
sequence! {
    (T: Record) VecDeque<T>, List, |x| allocation(x.capacity() * size_of::<T>());
    (T: Record + Ord) BTreeSet<T>, Set, |x| btree(x.len(), size_of::<T>());
    (T: Record + Eq + Hash, S: BuildHasher + Default + Clone + Send + Sync + 'static) HashSet<T, S>, Set,
        |x| hash_table(x.capacity(), size_of::<T>());
}

/// Keys with their values behind their count.
macro_rules! map {
    ($(($($parameters:tt)*) $type:ty, $allocated:expr;)*) => { $(
        impl<$($parameters)*> Record for $type {
            const FIXED_BYTES: Option<usize> = None;

            fn shape(types: &mut Types) -> Shape {
                Shape::Map(Box::new((K::shape(types), V::shape(types))))
            }

            fn heap_bytes(&self) -> usize {
                let allocated: fn(&Self) -> usize = $allocated;
                allocated(self) + owned_by(self.keys()) + owned_by(self.values())
            }

            fn encode(&self, out: &mut Vec<u8>) {
                encode_count(self.len(), out);
                for (key, value) in self {
                    key.encode(out);
                    value.encode(out);
                }
            }

            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                (0..u32::decode(input)?).map(|_| Ok((K::decode(input)?, V::decode(input)?))).collect()
            }
        }
    )* };
}
map! {
    (K: Record + Ord, V: Record) BTreeMap<K, V>, |x| btree(x.len(), size_of::<K>() + size_of::<V>());
    (K: Record + Eq + Hash, V: Record, S: BuildHasher + Default + Clone + Send + Sync + 'static) HashMap<K, V, S>,
        |x| hash_table(x.capacity(), size_of::<(K, V)>());
}

impl<T: Record, const N: usize> Record for [T; N] {
    const FIXED_BYTES: Option<usize> = match T::FIXED_BYTES {
        Some(size) => Some(size * N),
        None => None,
    };

    fn shape(types: &mut Types) -> Shape {
        Shape::Array(Box::new(T::shape(types)), N)
    }

    fn heap_bytes(&self) -> usize {
        owned_by(self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let items = (0..N).map(|_| T::decode(input)).collect::<Result<Vec<T>, _>>()?;
        items.try_into().map_err(|_| DecodeError::Invalid("array"))
    }
}

impl<T: Key, const N: usize> Key for [T; N] {
    fn has_unique_encoding() -> bool {
        T::has_unique_encoding()
    }

    fn key_hash(&self) -> u32 {
        self.iter().fold(1, |hash, item| combine(hash, item.key_hash()))
    }
}
