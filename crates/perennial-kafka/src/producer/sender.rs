//! The producer's thread: decides what is sent to which broker, and repeats what has failed. Threads of their own talk to the brokers.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;

use super::accumulator::{Filled, Place, Section, Work};
use super::broker::{Answer, Broker, Request};
use super::delivery::{Batch, Delivery};
use super::divide::{Refused, divide};
use super::identity::Identity;
use super::shared::{Next, Shared};
use super::{PreparedTransaction, ProducerOptions};
use crate::cluster::Of;
use crate::connection::Dial;
use crate::error::Failure;
use crate::records::ProducerStamp;
use crate::{Cluster, Error};

/// Longest wait for an answer that is not about records. A broker that hangs delays those for others by this, and then another one is
/// asked.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Sender {
    shared: Arc<Shared>,
    /// For all but records: a broker answers in order, and may take long for them.
    cluster: Cluster,
    dial: Dial,
    brokers: HashMap<BrokerId, Broker>,
    options: ProducerOptions,
    identity: Option<Identity>,
    delivery: Delivery,
    /// The most bytes of a batch, for topics that take less than `batch.size`.
    limits: HashMap<Arc<str>, usize>,
}

impl Sender {
    pub(super) fn new(shared: Arc<Shared>, cluster: Cluster, options: ProducerOptions) -> Self {
        Self {
            shared,
            dial: cluster.dial().clone(),
            cluster: cluster.making_topics().waiting_at_most(CONTROL_TIMEOUT),
            brokers: HashMap::new(),
            options,
            identity: None,
            delivery: Delivery::default(),
            limits: HashMap::new(),
        }
    }

    /// Works until the producer is dropped, or a record cannot be written.
    pub(super) fn run(mut self) {
        loop {
            let done = match self.shared.next(&self.delivery) {
                Next::Answers(answers) => answers.into_iter().try_for_each(|answer| self.settle(answer)),
                Next::Work(Work::Send(section)) => self.write(section),
                Next::Work(Work::LookUp(topics)) => self.look_up(topics),
                Next::Work(Work::LookAgain(topics)) => {
                    self.look_again(topics);
                    Ok(())
                }
                Next::Work(Work::End(flush)) => {
                    // Nobody may wait any more.
                    let _ = flush.answer.send(self.prepared());
                    Ok(())
                }
                Next::Work(Work::Wait(_)) => Ok(()),
                Next::Work(Work::Stop) => return,
            };
            // The work above may have waited for a broker.
            if self.shared.is_abandoned() {
                return;
            }
            if let Err(error) = done.and_then(|()| self.send()) {
                tracing::warn!(error = &error as &dyn std::error::Error, "a Kafka producer has failed");
                self.shared.fail(error);
                return;
            }
        }
    }

    fn look_up(&mut self, topics: Vec<Arc<str>>) -> Result<(), Error> {
        for topic in topics {
            let partitions =
                self.cluster.persist(self.options.delivery_timeout, |cluster| cluster.partitions(&topic))?;
            self.shared.know(topic, partitions.len());
        }
        Ok(())
    }

    /// Partitions may have been added. What no broker tells now is asked for the next time.
    fn look_again(&mut self, topics: Vec<Arc<str>>) {
        self.cluster.forget();
        for topic in topics {
            match self.cluster.partition_count(&topic) {
                Ok(partitions) => self.shared.know(topic, partitions),
                Err(error) => {
                    tracing::debug!(%error, "Kafka does not say how many partitions there are");
                    return;
                }
            }
        }
    }

    /// The transaction, if any record was written in it.
    fn prepared(&mut self) -> Option<PreparedTransaction> {
        self.identity.take_if(|identity| identity.transactional_id().is_some())?.prepared()
    }

    fn write(&mut self, section: Section) -> Result<(), Error> {
        let Section { number: section, transactional_id: transaction, filled } = section;
        if self.identity.as_ref().is_none_or(|identity| identity.transactional_id() != transaction.as_ref()) {
            // The section before has ended.
            self.delivery.begin();
            self.identity = Some(Identity::obtain(&mut self.cluster, transaction, &self.options)?);
        }
        self.announce(&filled)?;
        for Filled { place, records, since, reserved, .. } in filled {
            let identity = self.identity.as_mut();
            let stamp = identity.map_or(ProducerStamp::NONE, |identity| identity.stamp(&place, records.count()));
            let bytes = records.finish(stamp, self.options.compression);
            let bytes_max = self.limits.get(&place.topic).copied().unwrap_or(usize::MAX);
            let batch = Batch { place, section, bytes, since, reserved };
            divide(batch, bytes_max, self.options.compression).into_iter().for_each(|part| self.delivery.push(part));
        }
        Ok(())
    }

    /// Tells the coordinator of new partitions, where it wants to hear of them.
    fn announce(&mut self, filled: &VecDeque<Filled>) -> Result<(), Error> {
        let Some(identity) = &self.identity else { return Ok(()) };
        match identity.unannounced(filled.iter().map(|batch| &batch.place)) {
            new if new.is_empty() => Ok(()),
            new => identity.add_partitions(&mut self.cluster, &new, self.options.delivery_timeout),
        }
    }

    /// Sends what can be sent now.
    fn send(&mut self) -> Result<(), Error> {
        let now = Instant::now();
        self.find_leaders(now)?;
        loop {
            let requests = self.delivery.requests(now, self.options.request_bytes_max);
            if requests.is_empty() {
                return Ok(());
            }
            for (id, batches) in requests {
                let identity = self.identity.as_ref();
                let transactional_id = identity.and_then(Identity::transactional_id).cloned();
                let version = identity.and_then(Identity::produce_version);
                let request = Request { transactional_id, version, batches };
                let unsent = match self.broker(id) {
                    Ok(broker) => broker.send(request),
                    Err(error) => Some(Answer::none(id, error, [request])),
                };
                unsent.map_or(Ok(()), |answer| self.settle(answer))?;
            }
        }
    }

    fn find_leaders(&mut self, now: Instant) -> Result<(), Error> {
        let (mut leaderless, mut has_failed) = (self.delivery.leaderless(now).into_iter(), false);
        while let Some(place) = leaderless.next() {
            let error = match self.cluster.leader(&place.topic, place.partition) {
                Ok(leader) => {
                    self.delivery.lead(place, leader);
                    continue;
                }
                Err(error) => error,
            };
            has_failed = true;
            let mut oldest = self.delivery.postpone(&place, now);
            if !matches!(error, Error::Moved(_)) {
                // No broker answers, and the others need not be asked for.
                oldest =
                    leaderless.by_ref().filter_map(|place| self.delivery.postpone(&place, now)).chain(oldest).min();
            }
            self.check(error, oldest.unwrap_or(now))?;
        }
        if has_failed {
            self.cluster.forget();
        }
        Ok(())
    }

    fn broker(&mut self, id: BrokerId) -> Result<&Broker, Error> {
        match self.brokers.entry(id) {
            Entry::Occupied(known) => Ok(known.into_mut()),
            Entry::Vacant(new) => {
                Ok(new.insert(Broker::start(id, self.cluster.address(id)?, &self.dial, &self.shared)?))
            }
        }
    }

    /// Takes over what became of a request.
    fn settle(&mut self, answer: Answer) -> Result<(), Error> {
        (0..answer.requests).for_each(|_| self.delivery.answered(answer.broker));
        if answer.is_last {
            self.brokers.remove(&answer.broker);
        }
        let now = Instant::now();
        for (outcome, batch) in answer.batches {
            let error = match outcome {
                Ok(offset) => {
                    if let (Some(identity), Some(offset)) = (&mut self.identity, offset) {
                        identity.acknowledged(&batch.place, offset);
                    }
                    self.delivery.acknowledge(&batch);
                    self.shared.release(batch);
                    continue;
                }
                Err(error) => error,
            };
            let code = error.as_ref().and_then(Error::code);
            let is_too_large = matches!(code, Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge));
            let refused = is_too_large.then(|| Refused::new(&batch));
            // After a batch that has failed, the numbers of later ones are wrong until it is repeated.
            let is_wrong_number = code == Some(ResponseError::OutOfOrderSequenceNumber);
            let error = error.filter(|_| !is_wrong_number || !self.delivery.has_failed(&batch.place));
            let since = batch.since;
            self.delivery.fail(batch, now);
            match (refused, error) {
                (Some(refused), _) => self.divide(refused)?,
                (None, Some(error)) => {
                    self.check(error, since)?;
                    self.cluster.forget();
                }
                (None, None) => {}
            }
        }
        Ok(())
    }

    /// Ends the producer after an error that does not pass, or when it has lasted too long for a record that came at this time.
    fn check(&self, error: Error, since: Instant) -> Result<(), Error> {
        let since = self.shared.gate.get().map_or(since, |gate| since.max(gate.opened()));
        if matches!(error, Error::GiveUp(_)) || since.elapsed() >= self.options.delivery_timeout {
            return Err(error);
        }
        tracing::debug!(%error, "sending records to Kafka again");
        Ok(())
    }

    /// Has smaller batches sent to a topic that has refused one.
    fn divide(&mut self, Refused { place, bytes, record }: Refused) -> Result<(), Error> {
        let Place { topic, .. } = place;
        let known = self.limits.get(&topic).copied().filter(|known| record.is_none() && *known < bytes);
        let bytes_max = match known {
            Some(known) => known,
            None => self.limit(&topic, bytes, record)?,
        };
        self.delivery.replace(&topic, |batch| divide(batch, bytes_max, self.options.compression));
        Ok(())
    }

    /// Finds out how large a batch may be, where one with these bytes is too large.
    fn limit(&mut self, topic: &Arc<str>, bytes: usize, record: Option<String>) -> Result<usize, Error> {
        let allowed = self.cluster.setting(Of::Topic(topic), "max.message.bytes");
        if let Some(record) = record {
            return Err(Error::GiveUp(Failure::LargeRecord { topic: topic.to_string(), bytes, allowed, record }));
        }
        // Others may have raised it since, or the client may not see it.
        let allowed = allowed.and_then(|allowed| usize::try_from(allowed).ok()).filter(|allowed| *allowed < bytes);
        let bytes_max = allowed.unwrap_or(bytes / 2);
        tracing::info!(%topic, bytes_max, "the topic takes no batches as large as `batch.size`");
        self.shared.limit(topic, bytes_max);
        self.limits.insert(Arc::clone(topic), bytes_max);
        Ok(bytes_max)
    }
}
