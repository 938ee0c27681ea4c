//! Answers as they arrive: four bytes with a length, then as many bytes.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::{io, mem};

use bytes::Bytes;

use super::stream::Stream;

/// Bytes of the length in front of an answer.
const LENGTH_BYTES: usize = 4;

/// An answer may not be longer. It is far above what a broker sends, and below the lengths that the first bytes of an
/// HTTP or TLS server read as.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// Sizes of answers whose memory is used again. The system gives so much page by page, which takes time.
const SPARE_BYTES: RangeInclusive<usize> = 1 << 20..=4 << 20;

/// Answers that may be in use while the next one is read into the memory of an earlier one.
const SPARES_MAX: usize = 2;

/// The answer that is being read.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    length: [u8; LENGTH_BYTES],
    /// Memory for the answer, as soon as its length is known.
    answer: Vec<u8>,
    /// Bytes that are here, those of the length too.
    here: usize,
    /// The last large answers.
    given: VecDeque<Bytes>,
}

impl Incoming {
    /// Reads once from the stream. Gives the answer when all of it is here.
    pub(super) fn read(&mut self, stream: &mut Stream) -> io::Result<Option<Bytes>> {
        // There is room for the answer and no more, so nothing is read that comes after it.
        let room = match self.here.checked_sub(LENGTH_BYTES) {
            None => self.length.get_mut(self.here..),
            Some(here) => self.answer.get_mut(here..),
        };
        match stream.read(room.unwrap_or_default()) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => self.here += count,
            // The socket's time-out, a part of a TLS record, or a signal: the caller looks at its deadline.
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        }
        if self.here == LENGTH_BYTES {
            self.answer = self.memory(checked(self.length)?);
        }
        if self.here < LENGTH_BYTES + self.answer.len() {
            return Ok(None);
        }
        self.here = 0;
        let answer = Bytes::from(mem::take(&mut self.answer));
        if SPARE_BYTES.contains(&answer.len()) {
            self.given.truncate(SPARES_MAX - 1);
            self.given.push_front(answer.clone());
        }
        Ok(Some(answer))
    }

    /// Memory of this length: that of an earlier answer if nobody has any of it.
    fn memory(&mut self, length: usize) -> Vec<u8> {
        let free = if SPARE_BYTES.contains(&length) { self.given.iter().position(Bytes::is_unique) } else { None };
        let spare = free.and_then(|free| self.given.remove(free)?.try_into_mut().ok()).map(Vec::from);
        match spare {
            Some(mut spare) if spare.capacity() >= length => {
                spare.resize(length, 0);
                spare
            }
            _ => vec![0; length],
        }
    }
}

/// The length of an answer.
fn checked(bytes: [u8; 4]) -> io::Result<usize> {
    let hint = match bytes {
        [b'H', b'T', b'T', b'P'] => "an HTTP server listens at this address, not a Kafka broker",
        [0x15, 0x03, ..] => "the broker uses TLS on this port: set security.protocol to SSL or SASL_SSL",
        _ => match usize::try_from(i32::from_be_bytes(bytes)) {
            Ok(length @ 1..=ANSWER_BYTES_MAX) => return Ok(length),
            _ => "the response has an invalid length",
        },
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_an_answer_is_used_again_when_nobody_has_it() {
        let answer = Bytes::from(vec![1; 2 << 20]);
        let place = answer.as_ptr();
        let mut incoming = Incoming { given: [answer.clone()].into(), ..Incoming::default() };
        let other = incoming.memory(1 << 20);
        assert_ne!(other.as_ptr(), place, "somebody still has it");
        drop(answer);
        let memory = incoming.memory(1 << 20);
        assert_eq!((memory.as_ptr(), memory.len()), (place, 1 << 20));
    }
}
