//! Cuts received bytes into frames.
//!
//! Each payload gets a buffer of its own size, so a queued batch keeps no other memory alive, and an idle connection has none.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use crate::frame::{HEADER_BYTES, Header, invalid};

/// From this size on, a payload is read from the socket straight into its buffer, and the buffer is reused.
const LARGE_BYTES: usize = 16 << 10;

/// Bytes to read when a large frame is likely to come: they have to be copied.
const PROBE_BYTES: usize = 4 << 10;

/// Bounds of an executor's pool.
const POOLED_BUFFERS_MAX: usize = 16;
const POOLED_BYTES_MAX: usize = 512 << 10;

/// Buffers for large payloads. A new one would have to be zeroed.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<VecDeque<Vec<u8>>>>);

impl Pool {
    fn take(&self, size: usize) -> Buffer {
        let mut free = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fitting = free.iter().rposition(|bytes| (size..=size + size / 4).contains(&bytes.len()));
        let bytes = fitting.and_then(|index| free.remove(index));
        drop(free);
        Buffer { bytes: bytes.unwrap_or_else(|| vec![0; size.next_multiple_of(LARGE_BYTES / 4)]), pool: self.clone() }
    }
}

struct Buffer {
    bytes: Vec<u8>,
    pool: Pool,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.bytes.len() <= POOLED_BYTES_MAX {
            let mut free = self.pool.0.lock().unwrap_or_else(PoisonError::into_inner);
            if free.len() == POOLED_BUFFERS_MAX {
                free.pop_front();
            }
            free.push_back(std::mem::take(&mut self.bytes));
        }
    }
}

/// The part of a frame that is being received.
#[derive(Default)]
enum Part {
    #[default]
    Header,
    Small(Header, Vec<u8>),
    /// The buffer has space for the next header too, so that a stream of large frames takes one read each.
    Large {
        header: Header,
        buffer: Buffer,
        filled: usize,
    },
}

/// The frames of one connection.
pub(crate) struct Decoder {
    pool: Pool,
    header: Vec<u8>,
    part: Part,
    last_was_large: bool,
}

impl Decoder {
    pub(crate) fn new(pool: Pool) -> Self {
        Self { pool, header: Vec::new(), part: Part::Header, last_was_large: false }
    }

    /// The most bytes to read for [`Self::next`].
    pub(crate) fn read_limit(&self) -> usize {
        if self.last_was_large { PROBE_BYTES } else { usize::MAX }
    }

    /// Where the next bytes can be read without a copy. [`Self::advance`] and [`Self::next`] must follow.
    pub(crate) fn space(&mut self) -> Option<&mut [u8]> {
        let Part::Large { header, buffer, filled } = &mut self.part else { return None };
        buffer.bytes.get_mut(*filled..header.payload_bytes + HEADER_BYTES)
    }

    /// So many bytes were read into [`Self::space`].
    pub(crate) fn advance(&mut self, count: usize) {
        if let Part::Large { filled, .. } = &mut self.part {
            *filled += count;
        }
    }

    /// Consumes `input` up to the end of the next frame, or all of it if no frame is complete.
    pub(crate) fn next(&mut self, input: &mut &[u8]) -> io::Result<Option<(Header, Bytes)>> {
        if matches!(self.part, Part::Header) {
            self.header.extend_from_slice(take(input, HEADER_BYTES - self.header.len()));
            let Some(header) = self.header.first_chunk() else { return Ok(None) };
            let header = Header::decode(header).map_err(invalid)?;
            self.header.clear();
            self.last_was_large = header.payload_bytes >= LARGE_BYTES;
            self.part = if self.last_was_large {
                Part::Large { header, buffer: self.pool.take(header.payload_bytes + HEADER_BYTES), filled: 0 }
            } else {
                Part::Small(header, Vec::with_capacity(header.payload_bytes))
            };
        }
        if let Part::Small(header, payload) = &mut self.part {
            payload.extend_from_slice(take(input, header.payload_bytes - payload.len()));
        } else if let Some(space) = self.space() {
            let count = io::Read::read(input, space)?;
            self.advance(count);
        }
        Ok(self.take_complete())
    }

    fn take_complete(&mut self) -> Option<(Header, Bytes)> {
        match std::mem::take(&mut self.part) {
            Part::Small(header, payload) if payload.len() == header.payload_bytes => Some((header, payload.into())),
            Part::Large { header, buffer, filled } if filled >= header.payload_bytes => {
                self.header.extend_from_slice(buffer.bytes.get(header.payload_bytes..filled).unwrap_or_default());
                Some((header, Bytes::from_owner(buffer).slice(..header.payload_bytes)))
            }
            incomplete => {
                self.part = incomplete;
                None
            }
        }
    }
}

fn take<'a>(input: &mut &'a [u8], most: usize) -> &'a [u8] {
    input.split_off(..most.min(input.len())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;
    use crate::frame::Kind;

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn frames_are_the_same_wherever_reads_end(
            sizes in prop::collection::vec(prop_oneof![0usize..3, LARGE_BYTES - 2..LARGE_BYTES + 30], 1..8),
            reads in prop::collection::vec((prop_oneof![1usize..30, 1usize..40_000], any::<bool>()), 1..8),
        ) {
            let payloads: Vec<Vec<u8>> = sizes.iter().map(|size| (0..*size).map(|at| (at + size) as u8).collect()).collect();
            let stream: Vec<u8> = payloads.iter().flat_map(|payload| Header::new(Kind::Data, 0).frame(payload)).collect();
            let mut stream = stream.as_slice();
            let mut decoder = Decoder::new(Pool::default());
            let mut decoded = Vec::new();
            for (most, is_direct) in reads.into_iter().cycle() {
                let mut input: &[u8] = &[];
                if let Some(space) = decoder.space().filter(|_| is_direct) {
                    let bytes = take(&mut stream, most.min(space.len()));
                    space[..bytes.len()].copy_from_slice(bytes);
                    decoder.advance(bytes.len());
                } else {
                    input = take(&mut stream, most);
                }
                while let Some((_, payload)) = decoder.next(&mut input).unwrap() {
                    decoded.push(payload.to_vec());
                }
                if stream.is_empty() {
                    break;
                }
            }
            prop_assert!(decoded == payloads);
        }
    }
}
