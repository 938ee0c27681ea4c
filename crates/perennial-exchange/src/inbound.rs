//! A connection from another executor: dispatches its frames to their channels.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::decoder::Decoder;
use crate::event_time::Control;
use crate::frame::{ChannelKey, Header, Kind, invalid};
use crate::inputs::{InChannel, Inputs};
use crate::link::Link;
use crate::{Barrier, EventTime, ExchangeError, Gate, Peer};

/// Gates with new elements. Waking a task for each frame would cost a context switch per channel.
#[derive(Default)]
pub(crate) struct Wakeups(Vec<Arc<Gate>>);

impl Wakeups {
    fn add(&mut self, gate: &Arc<Gate>) {
        if !self.0.iter().any(|other| Arc::ptr_eq(other, gate)) {
            self.0.push(Arc::clone(gate));
        }
    }

    pub(crate) fn wake(&mut self) {
        self.0.drain(..).for_each(|gate| gate.wake());
    }
}

/// A connection from another executor, after the handshake.
pub(crate) struct Inbound {
    peer: Peer,
    link: Arc<Link>,
    inputs: Arc<Inputs>,
    pub(crate) decoder: Decoder,
    /// Channels that have neither ended nor been closed.
    channels: HashMap<u32, Arc<InChannel>>,
}

impl Inbound {
    pub(crate) fn new(peer: Peer, link: Arc<Link>, inputs: Arc<Inputs>, decoder: Decoder) -> Self {
        Self { peer, link, inputs, decoder, channels: HashMap::new() }
    }

    pub(crate) fn receive(&mut self, mut bytes: &[u8], wakeups: &mut Wakeups) -> io::Result<()> {
        while let Some((header, payload)) = self.decoder.next(&mut bytes)? {
            self.dispatch(header, payload, wakeups)?;
        }
        Ok(())
    }

    fn dispatch(&mut self, header: Header, payload: Bytes, wakeups: &mut Wakeups) -> io::Result<()> {
        let Header { channel: number, kind, .. } = header;
        let control = match kind {
            Kind::Open => {
                let key = ChannelKey::decode(&payload).map_err(invalid)?;
                self.channels.insert(number, self.inputs.open(key, Arc::clone(&self.link), number)?);
                return Ok(());
            }
            Kind::Close => {
                if let Some(channel) = self.channels.remove(&number) {
                    self.inputs.forget_channel(&channel);
                }
                return Ok(());
            }
            Kind::Data => return self.channel(number, kind)?.put_batch(header, payload).map(|gate| wakeups.add(gate)),
            Kind::Reserve => return self.channel(number, kind)?.request_reservation(header.count as usize),
            Kind::Heartbeat => return Ok(()),
            Kind::Barrier => Control::Barrier(Barrier::decode(&payload).map_err(invalid)?),
            Kind::Watermark => Control::decode_watermark(&payload).map_err(invalid)?,
            Kind::Idle => Control::Time(EventTime::Idle),
            Kind::EndOfData => Control::EndOfData,
            Kind::End => Control::End,
        };
        for number in number..=number.saturating_add(header.count) {
            if let Some(gate) = self.channel(number, kind)?.put_control(control)? {
                wakeups.add(gate);
            }
            if control == Control::End {
                self.channels.remove(&number);
            }
        }
        Ok(())
    }

    fn channel(&self, number: u32, kind: Kind) -> io::Result<&Arc<InChannel>> {
        self.channels.get(&number).ok_or_else(|| {
            invalid(format!(
                "internal error: received a network frame of kind {kind:?} on channel {number}, which is \
                not open"
            ))
        })
    }

    /// Ends the connection. Tasks whose channels have not ended fail. `own` is this executor's name.
    pub(crate) fn fail(self, own: &str, error: &io::Error) {
        self.link.close();
        let error = ExchangeError::of_connection(own, &self.peer, error);
        for channel in self.channels.values() {
            self.inputs.forget_channel(channel);
            channel.fail(&error);
        }
    }
}
