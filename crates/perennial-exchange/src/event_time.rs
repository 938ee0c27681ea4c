//! How far event time is, and what else travels in a channel without credit.

use crate::frame::Kind;
use crate::{Barrier, Element};

/// How far event time is on a channel.
///
/// Of several in a row, at most two wait in a queue: the last watermark, and idleness behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventTime {
    /// No record of this or an earlier time is expected any more: a timestamp in ms since 1970. `i64::MAX` says that the input has
    /// ended. It never falls, and ends what [`EventTime::Idle`] began.
    Watermark(i64),
    /// Nobody shall wait for a watermark of this channel until its next one.
    Idle,
}

impl EventTime {
    /// Whether the consumer loses nothing if it never hears `earlier`, which waits right in front of this time.
    ///
    /// Idleness does not replace a watermark: the last windows of a source that falls silent would never fire.
    pub(crate) fn replaces(self, earlier: Self) -> bool {
        self != Self::Idle || earlier == Self::Idle
    }
}

/// What travels in a channel among the batches and takes no credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    Barrier(Barrier),
    Time(EventTime),
    EndOfData,
    End,
}

impl Control {
    /// Whether both are times, and this one [replaces](EventTime::replaces) the earlier.
    pub(crate) fn replaces(self, earlier: Self) -> bool {
        matches!((self, earlier), (Self::Time(time), Self::Time(earlier)) if time.replaces(earlier))
    }

    /// Puts this at the end of a queue, in the place of the times that it replaces.
    pub(crate) fn append_to(self, queue: &mut Vec<Self>) {
        while queue.pop_if(|last| self.replaces(*last)).is_some() {}
        queue.push(self);
    }

    /// Writes the payload of its frame.
    pub(crate) fn encode(self, frame: &mut Vec<u8>) {
        match self {
            Self::Barrier(barrier) => frame.extend(barrier.encode()),
            Self::Time(EventTime::Watermark(time)) => frame.extend(time.to_le_bytes()),
            Self::Time(EventTime::Idle) | Self::EndOfData | Self::End => {}
        }
    }

    /// Kind of its frame.
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Barrier(_) => Kind::Barrier,
            Self::Time(EventTime::Watermark(_)) => Kind::Watermark,
            Self::Time(EventTime::Idle) => Kind::Idle,
            Self::EndOfData => Kind::EndOfData,
            Self::End => Kind::End,
        }
    }

    /// The time in the payload of a frame of [`Kind::Watermark`].
    pub(crate) fn decode_watermark(payload: &[u8]) -> Result<Self, String> {
        match <[u8; 8]>::try_from(payload) {
            Ok(bytes) => Ok(Self::Time(EventTime::Watermark(i64::from_le_bytes(bytes)))),
            Err(_) => Err(format!("internal error: an encoded watermark must have 8 bytes, not {}", payload.len())),
        }
    }
}

impl From<Control> for Element {
    fn from(control: Control) -> Self {
        match control {
            Control::Barrier(barrier) => Self::Barrier(barrier),
            Control::Time(time) => Self::Watermark(time),
            Control::EndOfData => Self::EndOfData,
            Control::End => Self::End,
        }
    }
}
