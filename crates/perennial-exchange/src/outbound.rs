//! A connection to another executor, from the side that sends data on it: its channels and their credit.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_types::lock;

use crate::event_time::Control;
use crate::frame::{self, ChannelKey, GRANT_BYTES, HEADER_BYTES, Header, Kind, PAYLOAD_BYTES_MAX, RESERVED};
use crate::link::Link;
use crate::network::Handle;
use crate::{Credit, ExchangeError, Peer, Room};

#[derive(Default)]
struct State {
    /// Channels that have neither ended nor been closed.
    channels: HashMap<u32, Arc<Credit>>,
    next_channel: u32,
    /// Whether a producer has finished. It is not told of a failure any more.
    has_ended_channel: bool,
    failure: Option<ExchangeError>,
}

/// A connection to another executor, made in the background.
pub(crate) struct Outbound {
    /// This executor's name.
    own: String,
    pub(crate) peer: Peer,
    pub(crate) link: Arc<Link>,
    network: Arc<Handle>,
    state: Mutex<State>,
}

impl Outbound {
    pub(crate) fn new(own: String, peer: Peer, network: Arc<Handle>) -> Self {
        Self { own, peer, link: Arc::default(), network, state: Mutex::default() }
    }

    /// Whether new channels can still be opened on it.
    pub(crate) fn is_usable(&self) -> bool {
        lock(&self.state).failure.is_none()
    }

    pub(crate) fn has_only_ended_channels(&self) -> bool {
        let state = lock(&self.state);
        state.has_ended_channel && state.channels.is_empty()
    }

    /// Opens a channel. It has no credit until the consumer grants some.
    pub(crate) fn open(self: &Arc<Self>, key: &ChannelKey, room: Arc<Room>) -> RemoteSender {
        let credit = Arc::new(Credit::new(0, room));
        let mut state = lock(&self.state);
        let channel = state.next_channel;
        state.next_channel += 1;
        match &state.failure {
            Some(error) => credit.room().fail(error.clone()),
            None => {
                state.channels.insert(channel, Arc::clone(&credit));
            }
        }
        drop(state);
        self.link.send(&Header::new(Kind::Open, channel).frame(&key.encode()));
        RemoteSender { outbound: Arc::clone(self), channel, credit, open: true }
    }

    /// Applies the complete grants in `received`, and returns the rest.
    pub(crate) fn receive<'a>(&self, received: &'a [u8]) -> &'a [u8] {
        let (grants, rest) = received.as_chunks::<GRANT_BYTES>();
        let state = lock(&self.state);
        for grant in grants {
            let (channel, count, limit) = frame::decode_grant(*grant);
            // A channel that has ended needs none, and a heartbeat has no channel.
            let Some(credit) = state.channels.get(&channel) else { continue };
            if count == RESERVED {
                credit.confirm_reservation();
            } else {
                credit.set_limit(limit);
                credit.give(count);
            }
        }
        rest
    }

    /// Ends the connection. Tasks with open channels on it fail.
    pub(crate) fn fail(&self, error: &io::Error) {
        let mut state = lock(&self.state);
        if state.failure.is_some() {
            return;
        }
        let error = ExchangeError::of_connection(&self.own, &self.peer, error);
        for (_, credit) in state.channels.drain() {
            credit.room().fail(error.clone());
        }
        state.failure = Some(error);
        self.link.close();
    }
}

/// A channel to a task of another process, seen from its producer.
pub struct RemoteSender {
    outbound: Arc<Outbound>,
    channel: u32,
    credit: Arc<Credit>,
    open: bool,
}

impl RemoteSender {
    pub(crate) fn credit(&self) -> &Arc<Credit> {
        &self.credit
    }

    /// Identifies the connection, and the channel within it.
    pub(crate) fn position(&self) -> (usize, u32) {
        (Arc::as_ptr(&self.outbound).addr(), self.channel)
    }

    /// Sends a batch for which `credits` were taken. `frame` begins with space for the header.
    pub(crate) fn send_batch(&self, frame: &mut [u8], records: usize, credits: u32) {
        let Some((header, payload)) = frame.split_first_chunk_mut::<HEADER_BYTES>() else { return };
        let payload_bytes = payload.len();
        if payload_bytes > PAYLOAD_BYTES_MAX {
            let reason = format!(
                "a serialized batch of records has {payload_bytes} bytes, but at most {PAYLOAD_BYTES_MAX} can \
                    be sent to another TaskManager"
            );
            return self.outbound.fail(&io::Error::other(reason));
        }
        *header =
            Header { payload_bytes, channel: self.channel, count: records as u32, credits, kind: Kind::Data }.encode();
        self.outbound.link.send(frame);
    }

    pub(crate) fn request_reservation(&self, bytes: usize) {
        let count = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.outbound.link.send(&Header { count, ..Header::new(Kind::Reserve, self.channel) }.encode());
    }

    /// Sends one frame for this channel and the `following` ones of its connection. It may wait for `linger` to share a packet with
    /// other frames. Returns its size.
    pub(crate) fn send_control(&self, control: Control, following: usize, linger: Duration) -> usize {
        let mut payload = Vec::new();
        control.encode(&mut payload);
        let frame = Header { count: following as u32, ..Header::new(control.kind(), self.channel) }.frame(&payload);
        if linger.is_zero() {
            self.outbound.link.send(&frame);
        } else {
            self.outbound.link.enqueue(&frame);
            self.outbound.network.flush_after(linger);
        }
        frame.len()
    }

    /// Sends the end of the channel.
    pub(crate) fn send_end(&mut self) {
        self.close(Kind::End);
    }

    fn close(&mut self, kind: Kind) {
        if std::mem::take(&mut self.open) {
            self.outbound.link.send(&Header::new(kind, self.channel).encode());
            let mut state = lock(&self.outbound.state);
            state.channels.remove(&self.channel);
            state.has_ended_channel |= kind == Kind::End;
            self.credit.close();
        }
    }
}

impl Drop for RemoteSender {
    fn drop(&mut self) {
        self.close(Kind::Close);
    }
}
