//! Writes objects of any size.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use object_store::PutPayload;

use super::{Bucket, Pending};

/// Size of all parts but the last. S3 takes no smaller ones than 5 MiB, and 10,000 of them: files of up to 80 GB.
const PART_BYTES: usize = 8 << 20;

/// Parts in flight: enough to keep the link busy, and a bound on the memory of an upload.
const PARTS_MAX: usize = 4;

impl Bucket {
    /// Writes an object atomically, in parts if it is large, so that each request meets its deadline. Blocks.
    pub fn write(self: &Arc<Self>, key: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        let mut parts = Parts { pieces, rest: Bytes::new() };
        let first = parts.next().unwrap_or_default();
        let Some(second) = parts.next() else { return self.put(key, first).wait() };
        let upload = self.begin(key).wait()?;
        let mut in_flight = VecDeque::new();
        let mut answers = Vec::new();
        for (index, part) in [first, second].into_iter().chain(parts).enumerate() {
            in_flight.push_back(self.send(&upload, index, part));
            if in_flight.len() >= PARTS_MAX {
                answers.extend(in_flight.pop_front().map(Pending::wait));
            }
            if answers.last().is_some_and(Result::is_err) {
                break;
            }
        }
        // A part that arrived after the abort would stay.
        answers.extend(in_flight.into_iter().map(Pending::wait));
        let names: io::Result<Vec<String>> = answers.into_iter().collect();
        // If the abort fails too, the bucket's lifecycle rules remove the parts.
        names.and_then(|names| self.complete(&upload, &names).wait()).inspect_err(|_| _ = self.abort(&upload).wait())
    }
}

/// Cuts what is written into parts of one size, without copying it.
struct Parts<'a> {
    pieces: &'a mut dyn Iterator<Item = Vec<u8>>,
    rest: Bytes,
}

impl Iterator for Parts<'_> {
    type Item = PutPayload;

    fn next(&mut self) -> Option<PutPayload> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES {
            if self.rest.is_empty() {
                match self.pieces.next() {
                    Some(piece) => self.rest = piece.into(),
                    None => break,
                }
            }
            let taken = self.rest.split_to(self.rest.len().min(PART_BYTES - bytes));
            bytes += taken.len();
            part.push(taken);
        }
        (bytes > 0).then(|| part.into_iter().collect())
    }
}
