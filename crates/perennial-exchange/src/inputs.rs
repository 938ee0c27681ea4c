//! Channels from other executors, seen from their consumers. Either end may be deployed first.

use std::any::Any;
use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use perennial_types::lock;

use crate::event_time::Control;
use crate::frame::{ChannelKey, Header, RESERVED, encode_grant, invalid};
use crate::link::{Link, WRITE_BYTES};
use crate::{Credit, CreditReturn, ExchangeError, Gate, Payload};

/// Channels that may have been opened before their consumers were deployed here.
const WAITING_MAX: usize = 1 << 20;

/// Barriers, and times behind them, on a channel whose consumer has not come. Checkpoints are triggered when all tasks run: one
/// barrier is rare already.
const WAITING_CONTROLS_MAX: usize = 32;

#[derive(Default)]
struct State {
    /// Consumers without a producer.
    registered: HashMap<ChannelKey, (Arc<Gate>, usize)>,
    /// Producers without a consumer.
    waiting: HashMap<ChannelKey, Arc<InChannel>>,
}

/// Matches the channels that peers open with the gates of this executor.
pub(crate) struct Inputs {
    state: Mutex<State>,
    credit: u32,
}

impl Inputs {
    pub(crate) fn new(credit: u32) -> Self {
        Self { state: Mutex::default(), credit }
    }

    /// A peer has opened a channel.
    pub(crate) fn open(&self, key: ChannelKey, link: Arc<Link>, number: u32) -> io::Result<Arc<InChannel>> {
        let channel = Arc::new(InChannel {
            key,
            link,
            number,
            credit: self.credit,
            consumer: OnceLock::new(),
            early: Mutex::default(),
            expected: AtomicI64::new(0),
            batch_bytes: AtomicUsize::new(0),
            grant: Mutex::new(Grant { credits: self.credit, limit: Credit::RECORDS_MIN }),
        });
        let mut state = lock(&self.state);
        if let Some((gate, index)) = state.registered.remove(&key) {
            channel.attach(gate, index);
        } else if state.waiting.len() < WAITING_MAX {
            state.waiting.insert(key, Arc::clone(&channel));
        } else {
            return Err(invalid(format!(
                "cannot open another input channel: {WAITING_MAX} channels, the maximum, already wait for tasks that \
                 are not deployed on this TaskManager"
            )));
        }
        Ok(channel)
    }

    pub(crate) fn register(&self, key: ChannelKey, gate: Arc<Gate>, index: usize) {
        let mut state = lock(&self.state);
        match state.waiting.remove(&key) {
            Some(channel) => channel.attach(gate, index),
            None => drop(state.registered.insert(key, (gate, index))),
        }
    }

    pub(crate) fn forget_gate(&self, gate: &Arc<Gate>) {
        lock(&self.state).registered.retain(|_, (other, _)| !Arc::ptr_eq(other, gate));
    }

    /// The producer has gone without ending the channel.
    pub(crate) fn forget_channel(&self, channel: &Arc<InChannel>) {
        let mut state = lock(&self.state);
        if state.waiting.get(&channel.key).is_some_and(|waiting| Arc::ptr_eq(waiting, channel)) {
            state.waiting.remove(&channel.key);
        }
    }
}

/// The content of a channel's next grant.
struct Grant {
    credits: u32,
    limit: u64,
}

/// A channel from a task of another process.
pub(crate) struct InChannel {
    key: ChannelKey,
    link: Arc<Link>,
    number: u32,
    /// Its whole credit.
    credit: u32,
    /// The gate, and the channel's index there. Set while `early` is locked.
    consumer: OnceLock<(Arc<Gate>, usize)>,
    /// What has arrived before the consumer.
    early: Mutex<Vec<Control>>,
    /// Credit that is granted and not used. A peer that sends without any breaks the protocol, and could fill the memory.
    expected: AtomicI64,
    /// Size of the last batch.
    batch_bytes: AtomicUsize,
    grant: Mutex<Grant>,
}

impl InChannel {
    fn attach(self: &Arc<Self>, gate: Arc<Gate>, index: usize) {
        let mut early = lock(&self.early);
        let has_ended = early.last() == Some(&Control::End);
        std::mem::take(&mut *early).into_iter().for_each(|control| gate.put(index, control.into()));
        if !has_ended {
            gate.connect(index, Arc::clone(self) as Arc<dyn CreditReturn>);
            _ = self.consumer.set((gate, index));
            self.send_grant(&mut lock(&self.grant));
        }
    }

    fn send_grant(&self, grant: &mut Grant) {
        let credits = std::mem::take(&mut grant.credits);
        self.expected.fetch_add(i64::from(credits), Ordering::SeqCst);
        self.link.send(&encode_grant(self.number, credits, grant.limit));
        // A fast producer would run out of credit before the cork is dropped.
        if self.batch_bytes.load(Ordering::Relaxed).saturating_mul(credits as usize) >= WRITE_BYTES {
            self.link.flush();
        }
    }

    fn use_credit(&self, credits: u32) -> io::Result<&(Arc<Gate>, usize)> {
        let has_credit = self.expected.fetch_sub(i64::from(credits), Ordering::SeqCst) > 0;
        let consumer = self.consumer.get().filter(|_| has_credit);
        consumer.ok_or_else(|| {
            invalid(format!(
                "internal error: input channel {} received more data than its flow-control credit \
                allows",
                self.number
            ))
        })
    }

    /// Queues a batch. Returns the gate to wake.
    pub(crate) fn put_batch(&self, header: Header, bytes: Bytes) -> io::Result<&Arc<Gate>> {
        let credits = header.credits.max(1);
        let (gate, index) = self.use_credit(credits)?;
        self.batch_bytes.store(bytes.len(), Ordering::Relaxed);
        gate.enqueue_batch(*index, Payload::Remote { bytes, count: header.count as usize }, credits);
        Ok(gate)
    }

    pub(crate) fn request_reservation(&self, bytes: usize) -> io::Result<()> {
        self.use_credit(0).map(|(gate, index)| gate.request_reservation(*index, bytes))
    }

    /// Queues a control element. Returns the gate to wake, if the consumer is there.
    pub(crate) fn put_control(&self, control: Control) -> io::Result<Option<&Arc<Gate>>> {
        let mut early = lock(&self.early);
        if let Some((gate, index)) = self.consumer.get() {
            gate.enqueue(*index, control.into());
            return Ok(Some(gate));
        }
        control.append_to(&mut early);
        if early.len() > WAITING_CONTROLS_MAX {
            return Err(invalid(format!(
                "received more than {WAITING_CONTROLS_MAX} barriers and watermarks on input channel {}, whose task has \
                 not started reading yet",
                self.number
            )));
        }
        Ok(None)
    }

    pub(crate) fn fail(&self, error: &ExchangeError) {
        if let Some((gate, _)) = self.consumer.get().filter(|(gate, index)| !gate.has_ended(*index)) {
            gate.fail(error.clone());
        }
    }
}

impl CreditReturn for InChannel {
    fn worked_off(&self, credits: u32, _memory: Option<Box<dyn Any + Send>>) {
        let mut grant = lock(&self.grant);
        grant.credits = grant.credits.saturating_add(credits);
        // Half at once: the producer has the other half meanwhile, and a grant wakes a thread over there.
        if grant.credits >= self.credit / 2 {
            self.send_grant(&mut grant);
        }
    }

    fn set_limit(&self, records: u64) {
        let mut grant = lock(&self.grant);
        grant.limit = records;
        self.send_grant(&mut grant);
    }

    fn confirm_reservation(&self) {
        self.link.send(&encode_grant(self.number, RESERVED, 0));
    }
}
