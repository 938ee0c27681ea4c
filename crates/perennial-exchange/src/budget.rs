//! The memory budget of a gate. Pure: channels are numbers.
//!
//! Most of it is divided equally among the channels, so a channel that is blocked behind a barrier cannot starve another. A batch
//! that exceeds its channel's [`Share`] needs a reservation in the gate's [`Reserve`] instead.

use std::collections::VecDeque;

use crate::WriterSettings;

/// The shares of a gate add up to the buffers of this many channels: 12 MB by default. An exchange with more channels is *wide*.
pub(crate) const FULL_CHANNELS: usize = 24;

/// Size of a gate's reserve. A larger batch is admitted alone.
const RESERVE_BYTES: usize = 4 << 20;

/// The bytes that one channel may have in flight. Its last batch may overdraw them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Share {
    /// Bytes that one credit stands for.
    credit_bytes: usize,
    settings: WriterSettings,
}

impl Share {
    /// For one of so many channels.
    pub(crate) fn new(settings: WriterSettings, channels: usize) -> Self {
        Self { credit_bytes: (settings.segment_bytes.saturating_mul(FULL_CHANNELS) / channels.max(1)).max(1), settings }
    }

    /// Size of a full batch.
    pub(crate) fn batch_bytes(self) -> usize {
        self.credit_bytes.min(self.settings.segment_bytes)
    }

    /// The credits that a batch costs; `None` if it needs a reservation.
    pub(crate) fn credits(self, bytes: usize) -> Option<u32> {
        // Batches are sized by a sample, so ordinary ones may cost two.
        u32::try_from(bytes.div_ceil(self.credit_bytes).max(1))
            .ok()
            .filter(|credits| *credits <= self.settings.credit.max(2))
    }
}

/// Memory for the oversized batches of all channels, first come, first served.
///
/// A request travels in its channel, and gets here when all before it is consumed. So a reserved batch is never behind a barrier,
/// and barrier alignment cannot keep the reserve occupied.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    used: usize,
    /// Channel and bytes; at most one per channel.
    requests: VecDeque<(usize, usize)>,
}

impl Reserve {
    pub(crate) fn request(&mut self, channel: usize, bytes: usize) {
        self.requests.push_back((channel, bytes));
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        self.used -= bytes;
    }

    /// Grants the oldest request if it fits.
    pub(crate) fn grant(&mut self) -> Option<(usize, usize)> {
        let (_, bytes) = self.requests.front()?;
        if self.used > 0 && self.used.saturating_add(*bytes) > RESERVE_BYTES {
            return None;
        }
        self.used += bytes;
        self.requests.pop_front()
    }
}
