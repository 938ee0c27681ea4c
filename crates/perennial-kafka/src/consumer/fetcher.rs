//! The thread of a consumer: asks every broker for the partitions that it leads.

mod doubts;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Read;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{BrokerId, FetchRequest};

use super::Subscription;
use super::assignment::Assignment;
use super::presence::Questions;
use super::shared::Shared;
use super::{ConsumerOptions, Event, TopicPartition, offsets};
use crate::cluster::{Cluster, Links};
use crate::connection::{Dial, Pending, wait_readable};
use crate::error::{Error, Failure};

/// How long the thread sleeps if it has nothing to wait for, and between two attempts after an error.
const PAUSE: Duration = Duration::from_millis(100);

/// How long an answer may take that needs no waiting for records. A fetch of other partitions waits meanwhile.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);

/// Time between two warnings of errors that may pass.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The first version of a fetch in which a broker looks whether its log has the records that were read before, and the last one with names of topics in place
/// of ids. Both came with Kafka 2.7.
const COMPARES_EPOCHS: i16 = 12;
pub(crate) const NAMES_TOPICS: i16 = 12;

/// While this many bytes wait to be read, a subtask asks for no more. Records that wait for long leave the processor's caches before they are read.
const AHEAD_BYTES: usize = 4 << 20;

/// While this many bytes wait to be read, answers stay in their sockets. Fewer and larger pieces come out of these then.
const IN_HAND_BYTES: usize = 256 << 10;

/// Asks brokers for records.
pub(super) struct Fetcher {
    shared: Arc<Shared>,
    woken: UnixStream,
    options: ConsumerOptions,
    topics: Subscription,
    /// Metadata and offsets have connections of their own: a broker answers in order, and lets fetches wait.
    cluster: Cluster,
    links: Links,
    /// The fetches that are not answered yet, one for each broker, with its address.
    flights: HashMap<BrokerId, (String, Pending<FetchRequest>)>,
    assignment: Assignment,
    questions: Questions,
    /// The partitions of all topics, as the caller has heard of them.
    known: BTreeSet<TopicPartition>,
    has_discovered: bool,
    discover_at: Option<Instant>,
    /// No metadata and no offsets are asked for before.
    retry_at: Instant,
    /// Errors that may pass are told at most once in a while.
    warn_at: Instant,
}

impl Fetcher {
    pub(super) fn new(
        bootstrap: Vec<String>,
        dial: Dial,
        topics: Subscription,
        options: ConsumerOptions,
        shared: Arc<Shared>,
        woken: UnixStream,
    ) -> Self {
        let now = Instant::now();
        let cluster = Cluster::new(bootstrap, dial.clone()).waiting_at_most(CONTROL_TIMEOUT);
        Self {
            shared,
            woken,
            topics,
            cluster: if options.makes_topics { cluster.making_topics() } else { cluster },
            options,
            links: Links::new(dial),
            flights: HashMap::new(),
            assignment: Assignment::default(),
            questions: Questions::default(),
            known: BTreeSet::new(),
            has_discovered: false,
            discover_at: Some(now),
            retry_at: now,
            warn_at: now,
        }
    }

    /// Runs until the consumer is dropped or an error ends it.
    pub(super) fn run(mut self) {
        loop {
            let orders = self.shared.orders();
            if orders.close {
                return;
            }
            for (partition, start) in orders.assign {
                self.assignment.add(partition, start);
            }
            self.known.extend(orders.known);
            if let Err(error) = self.step() {
                return self.shared.fail(error);
            }
        }
    }

    /// Asks for whatever can be asked for, waits for something to happen, and takes what has come.
    fn step(&mut self) -> Result<(), Error> {
        if Instant::now() >= self.retry_at {
            if self.assignment.resume() {
                self.cluster.forget();
            }
            if let Err(error) = self.control() {
                self.cluster.forget();
                self.survive(error)?;
            }
        }
        // Otherwise a resumed partition could become idle before it is fetched again, and what was written meanwhile would be late.
        if self.assignment.forget_high_watermarks(&self.shared.paused()) {
            self.shared.set_caught_up(self.assignment.caught_up());
        }
        if self.shared.has_room(AHEAD_BYTES) {
            self.send()?;
        }
        self.wait();
        self.receive()
    }

    /// Keeps an error that may pass from ending the consumer.
    fn survive(&mut self, error: Error) -> Result<(), Error> {
        if matches!(error, Error::GiveUp(_)) {
            return Err(error);
        }
        let now = Instant::now();
        let cause = &error as &dyn std::error::Error;
        if now >= self.warn_at {
            tracing::warn!(error = cause, "reading from Kafka is stalled; retrying");
            self.warn_at = now + WARNING_INTERVAL;
        } else {
            tracing::debug!(error = cause, "reading from Kafka is stalled; retrying");
        }
        self.shared.note_stall(error);
        self.retry_at = now + PAUSE;
        Ok(())
    }

    /// Asks for whatever is not a record. What fails holds up nothing else.
    fn control(&mut self) -> Result<(), Error> {
        let parts = [Self::ask_for_topics, Self::compare, Self::bridge_gaps, Self::find_positions, Self::discover];
        let mut done = Ok(());
        for part in parts {
            done = part(self).and(done);
            if let Err(Error::GiveUp(_)) = done {
                break;
            }
        }
        done
    }

    fn find_positions(&mut self) -> Result<(), Error> {
        let (starts, mut positions) = (self.assignment.unknown(), BTreeMap::new());
        if starts.is_empty() {
            return Ok(());
        }
        let found = offsets::find(&mut self.cluster, &self.options, &starts, &mut positions);
        let begin = |(partition, position)| self.assignment.begin(partition, position);
        self.shared.push(positions.into_iter().filter_map(begin).collect());
        found
    }

    /// Looks for new partitions if it is time to.
    fn discover(&mut self) -> Result<(), Error> {
        if self.discover_at.is_none_or(|at| Instant::now() < at) {
            return Ok(());
        }
        self.assignment.forget_replicas();
        let (mut found, named) = match &self.topics {
            Subscription::Topics(topics) => (BTreeSet::new(), topics.as_slice()),
            Subscription::Matching(matches) => (self.cluster.partitions_of_topics(&**matches)?, &[][..]),
        };
        for topic in named {
            let name: Arc<str> = topic.as_str().into();
            let partitions = match self.cluster.partitions(topic) {
                // The answer looks for partitions again.
                Err(error) if error.is_of_missing_topic() => {
                    self.questions.raise(&name, Instant::now());
                    self.discover_at = None;
                    return Ok(());
                }
                partitions => partitions?.into_iter(),
            };
            found.extend(partitions.map(|partition| TopicPartition { topic: Arc::clone(&name), partition }));
        }
        // The caller waits for the first answer, even if no topic matches.
        let is_first = !std::mem::replace(&mut self.has_discovered, true);
        if !found.is_subset(&self.known) || (is_first && self.topics.is_pattern()) {
            self.known.extend(found.iter().cloned());
            self.shared.push(vec![Event::Partitions(found.into_iter().collect())]);
        }
        self.discover_at = self.options.discovery_interval.map(|interval| Instant::now() + interval);
        Ok(())
    }

    /// Sends a fetch to each broker that is asked for nothing yet. What cannot be asked for holds up nothing else.
    fn send(&mut self) -> Result<(), Error> {
        let mut led: BTreeMap<BrokerId, Vec<(TopicPartition, i32)>> = BTreeMap::new();
        let paused = self.shared.paused();
        for partition in self.assignment.ready() {
            if self.questions.has(&partition.topic) || paused.contains(&partition) {
                continue;
            }
            let leader = self.cluster.leader_in_epoch(&partition.topic, partition.partition);
            match leader.and_then(|leader| Ok((leader, self.cluster.topic_id(&partition.topic)?))) {
                Ok((_, id)) if !self.assignment.is_of(&partition, id) => {
                    self.questions.raise(&partition.topic, Instant::now());
                }
                Ok((leader, _)) => {
                    let replica = self.assignment.replica(&partition).filter(|id| self.cluster.address(*id).is_ok());
                    let broker = replica.unwrap_or(leader.broker);
                    if !self.flights.contains_key(&broker) {
                        led.entry(broker).or_default().push((partition, leader.epoch));
                    }
                }
                Err(error) if error.is_of_missing_topic() => self.questions.raise(&partition.topic, Instant::now()),
                Err(error) => {
                    self.assignment.stall(&partition);
                    self.survive(error)?;
                }
            }
        }
        for (broker, partitions) in led {
            let request = self.assignment.fetch(broker, partitions, &self.options);
            match self.ask(broker, request) {
                Ok(flight) => drop(self.flights.insert(broker, flight)),
                Err(error) => {
                    self.assignment.lose(broker);
                    self.survive(error)?;
                }
            }
        }
        Ok(())
    }

    fn ask(&mut self, broker: BrokerId, mut request: FetchRequest) -> Result<(String, Pending<FetchRequest>), Error> {
        let address = self.cluster.address(broker)?.to_owned();
        let connection = self.links.get(&address)?;
        let version = fit(&mut request, connection.version::<FetchRequest>()?);
        let pending = connection.send_as(&request, version)?;
        Ok((address, pending))
    }

    /// Waits for an answer, an order, or the next thing to do.
    fn wait(&mut self) {
        let is_hungry = self.shared.has_room(IN_HAND_BYTES);
        let flights = self.flights.values().filter(|_| is_hungry);
        let sockets = flights.filter_map(|(address, _)| self.links.peek(address));
        let has_orders = wait_readable(&self.woken, sockets, PAUSE);
        if has_orders {
            // One wake-up for all orders until now.
            let _ = self.woken.read(&mut [0; 64]);
        }
    }

    fn receive(&mut self) -> Result<(), Error> {
        let brokers: Vec<_> = self.flights.keys().copied().collect();
        for broker in brokers {
            let Some((address, pending)) = self.flights.get(&broker) else { continue };
            let answer = match self.links.get(address).and_then(|connection| connection.try_receive(pending)) {
                Ok(None) => continue,
                Ok(Some(answer)) => answer,
                Err(error) => {
                    self.flights.remove(&broker);
                    self.assignment.lose(broker);
                    self.survive(error)?;
                    continue;
                }
            };
            self.flights.remove(&broker);
            let (events, trouble) = self.assignment.take(broker, answer);
            self.shared.push(events);
            // After the events, or a partition would look drained while its records are in neither place.
            self.shared.set_caught_up(self.assignment.caught_up());
            let failure =
                |(partition, code): (TopicPartition, _)| Failure::Partition { partition: partition.to_string(), code };
            if let Some(failed) = trouble.failed {
                return Err(Error::GiveUp(failure(failed)));
            }
            if let Some(stalled) = trouble.stalled {
                self.survive(Error::Moved(failure(stalled)))?;
            }
            trouble.missing.iter().for_each(|topic| self.questions.raise(topic, Instant::now()));
        }
        Ok(())
    }
}

/// Makes a request one that a broker understands who knows versions up to this one. Gives the version for it.
fn fit(request: &mut FetchRequest, newest: i16) -> i16 {
    if newest < COMPARES_EPOCHS {
        let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions.for_each(|partition| partition.last_fetched_epoch = -1);
    }
    let has_ids = request.topics.iter().all(|topic| !topic.topic_id.is_nil());
    if has_ids { newest } else { newest.min(NAMES_TOPICS) }
}
