//! Reads the partitions of one subtask.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial::{CheckpointId, Gauge, RuntimeContext, Source, SourceOutput, SourceStatus, SuppressRestarts, UserError};
use perennial_formats::FormatError;
use perennial_kafka::consumer::{ConsumerOptions, find_positions};
use perennial_kafka::{Cluster, Consumer, Event, Fetched, Position, Start, TopicPartition};
use perennial_types::metrics::{ASSIGNED_SPLITS, PENDING_RECORDS};

use super::source::Plan;
use super::split::{KafkaSplit, is_mine, split_number};
use super::{BadRecord, KafkaError, KafkaRecordDeserializationSchema, cluster};
use crate::sort::Sort;

/// How long to wait for records before looking again. The consumer wakes the task when there are some.
const IDLE_WAIT: Duration = Duration::from_secs(60);

/// How long a broker is asked at the start. Then the task fails, and its next attempt asks on.
const BROKER_PATIENCE: Duration = Duration::from_secs(60);

/// How long the first checkpoint of a job with another job's offsets waits for a broker.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15);

/// How long one partition is read before the others get a turn. A slow job needs minutes for one fetch, and event time would stand still.
const TURN_TIME: Duration = Duration::from_millis(10);

/// A partition that is read.
struct Reading {
    /// Its number for watermarks.
    split: u64,
    /// Where reading goes on.
    next: Position,
    /// Records behind that.
    lag: i64,
    /// Where a bounded source ends.
    end: Option<i64>,
}

impl Reading {
    /// Whether a bounded source has read all of it.
    fn has_ended(&self) -> bool {
        self.end.is_some_and(|end| self.next.offset >= end)
    }

    /// Records that this job still has to read, of those that are there.
    fn unread(&self) -> i64 {
        self.end.map_or(self.lag, |end| end - self.next.offset).max(0)
    }
}

/// Reads the partitions of one subtask.
pub(super) struct KafkaReader<D, S> {
    plan: Arc<Plan>,
    schema: D,
    sort: S,
    subtask: (u32, u32),
    consumer: Option<Consumer>,
    /// The partitions of all subtasks in the checkpoint that the job goes on from.
    restored: Option<Vec<KafkaSplit>>,
    readings: BTreeMap<TopicPartition, Reading>,
    /// Counts deleted topics, so that a new topic does not get the watermarks of the old one.
    generation: u64,
    /// Topics whose partitions are known. Others of them have been added since.
    topics: BTreeSet<Arc<str>>,
    /// Whether a topic that is not among these was created while the job ran: the source has a pattern, and is open.
    adds_topics: bool,
    /// Whether there are other partitions than `poll` has told.
    is_divided_anew: bool,
    /// Records that have come and are not read.
    fetched: Option<Fetched>,
    /// Memory for compressed batches.
    unpacked: Vec<u8>,
    /// Where the partitions were, by checkpoints that are not complete.
    checkpoints: BTreeMap<CheckpointId, BTreeMap<TopicPartition, i64>>,
    pending_records: Option<Gauge>,
    assigned_splits: Option<Gauge>,
    /// When the turn of `fetched` began.
    turn_began: Instant,
    /// When the group hears next of what was read, if it does so by the clock.
    commit_at: Option<Instant>,
    /// Whether the source has the offsets of another job, and no broker has answered yet.
    is_unconfirmed: bool,
    /// In a backfill: the end of each partition when the source was opened.
    initial_ends: BTreeMap<TopicPartition, Position>,
}

impl<D, S> KafkaReader<D, S> {
    pub(super) fn new(plan: Arc<Plan>, schema: D, sort: S) -> Self {
        Self {
            plan,
            schema,
            sort,
            subtask: (0, 1),
            consumer: None,
            restored: None,
            readings: BTreeMap::new(),
            generation: 0,
            topics: BTreeSet::new(),
            adds_topics: false,
            is_divided_anew: false,
            fetched: None,
            unpacked: Vec::new(),
            checkpoints: BTreeMap::new(),
            pending_records: None,
            assigned_splits: None,
            turn_began: Instant::now(),
            commit_at: None,
            is_unconfirmed: false,
            initial_ends: BTreeMap::new(),
        }
    }

    /// Begins to read those of the partitions that are this subtask's and that it does not read yet.
    ///
    /// Every offset is known from then on, so that the next checkpoint has it. For a partition that is not in the last one, the source waits for
    /// a broker.
    fn read(&mut self, partitions: &[TopicPartition]) -> Result<(), KafkaError> {
        let (subtask, parallelism) = self.subtask;
        let (mut starts, mut ends) = (Vec::new(), Vec::new());
        for partition in partitions {
            let restored = self.restored.iter().flatten().find(|split| split.is(partition));
            let is_added = restored.is_none() && (self.topics.contains(&partition.topic) || self.adds_topics);
            // A bounded source reads no partition that is added. One that the checkpoint does not have may also be read to its end.
            let is_out = is_added && self.plan.bounded;
            if is_out || !is_mine(partition, subtask, parallelism) || self.readings.contains_key(partition) {
                continue;
            }
            let start = match restored {
                Some(split) => Start::At(split.position()),
                // None of its records has been read.
                None if is_added => Start::Earliest,
                None => self.plan.start.of(partition),
            };
            starts.push((partition.clone(), start));
            if self.plan.bounded && restored.is_none_or(|split| split.end.is_none()) {
                ends.push((partition.clone(), self.plan.stop.of(partition)));
            }
        }
        let mut cluster = cluster(&self.plan.settings);
        let positions = find(&mut cluster, &self.plan.settings.consumer, &starts)?;
        let ends = find(&mut cluster, &self.plan.settings.consumer, &ends)?;
        for (partition, next) in &positions {
            let restored = self.restored.iter().flatten().find(|split| split.is(partition));
            // The source may have been bounded when the checkpoint was taken.
            let restored_end = restored.and_then(|split| split.end).filter(|_| self.plan.bounded);
            let end = ends.get(partition).map(|end| end.offset).or(restored_end);
            let lag = restored.map_or(0, |split| split.lag);
            let split = split_number(partition, self.generation);
            self.readings.insert(partition.clone(), Reading { split, next: *next, lag, end });
        }
        self.topics.extend(partitions.iter().map(|partition| Arc::clone(&partition.topic)));
        self.is_divided_anew = true;
        if let Some(consumer) = &self.consumer {
            consumer.assign(positions.into_iter().map(|(partition, next)| (partition, Start::At(next))));
        }
        Ok(())
    }

    /// Kafka confirms a commit before it writes the markers. So the last stable offset may be before records that are committed.
    fn high_watermarks(&self) -> Result<BTreeMap<TopicPartition, Position>, KafkaError> {
        let options = ConsumerOptions { read_committed: false, ..self.plan.settings.consumer.clone() };
        let ends = Vec::from_iter(self.readings.keys().map(|partition| (partition.clone(), Start::Latest)));
        find(&mut cluster(&self.plan.settings), &options, &ends)
    }

    /// Leaves a topic that is gone. Another one of its name has nothing to do with what was read, and is read from its beginning.
    fn begin_anew(&mut self, topic: &Arc<str>) -> Result<(), KafkaError> {
        let is_old = |partition: &TopicPartition| partition.topic == *topic;
        let count = self.readings.iter().filter(|(partition, _)| is_old(partition)).map(|(_, it)| it.unread()).sum();
        if count > 0 && (self.plan.bounded || self.plan.settings.consumer.reset == perennial_kafka::Reset::Fail) {
            return Err(KafkaError::Unread { topic: topic.to_string(), count });
        }
        if self.plan.bounded {
            return Ok(());
        }
        let before = self.readings.len();
        self.readings.retain(|partition, _| !is_old(partition));
        self.generation += u64::from(self.readings.len() < before);
        self.restored.iter_mut().for_each(|splits| splits.retain(|split| *split.topic != **topic));
        self.checkpoints.values_mut().for_each(|offsets| offsets.retain(|partition, _| !is_old(partition)));
        self.topics.insert(Arc::clone(topic));
        if count > 0 {
            tracing::error!(
                topic = &**topic,
                lost = count,
                "the Kafka topic was deleted, and at least {count} of its records had not been read; a new topic with \
                 the same name is read from its beginning"
            );
        } else if self.readings.len() < before {
            tracing::warn!(
                topic = &**topic,
                "the Kafka topic was deleted; a new topic with the same name is read from its beginning"
            );
        }
        Ok(())
    }

    /// The partitions of all topics, in a job that begins anew.
    fn first_partitions(&mut self) -> Result<Vec<TopicPartition>, UserError> {
        let deadline = Instant::now() + BROKER_PATIENCE;
        while let Some(consumer) = &self.consumer {
            let left = deadline.saturating_duration_since(Instant::now());
            match consumer.wait(left).map_err(|error| KafkaError::Broker(error).for_source())? {
                Some(Event::Partitions(partitions)) => return Ok(partitions),
                // All its records are newer than the job, wherever that was to begin.
                Some(Event::NewTopic(topic)) if !self.plan.bounded => drop(self.topics.insert(topic)),
                Some(_) => {}
                None => break,
            }
        }
        let stall = self.consumer.as_ref().and_then(|consumer| consumer.take_stall());
        let cause = stall.map(|error| format!(": {}", perennial_types::error_chain(&error))).unwrap_or_default();
        Err(format!("no broker has reported the partitions of {:?}{cause}", self.plan.topics).into())
    }

    /// Fails a backfill that would replace the results of all records with those of the retained ones.
    fn check_history(&self) -> Result<(), SuppressRestarts> {
        for (partition, Reading { next: Position { offset, .. }, .. }) in &self.readings {
            if self.plan.start.of(partition) == Start::Earliest && *offset > 0 {
                return Err(SuppressRestarts::new(format!(
                    "Kafka has deleted the records of {partition} before offset {offset}, so the rebuilt table would \
                     lack their results; to accept this, use REBUILD FORCE"
                )));
            }
        }
        Ok(())
    }

    fn offsets(&self) -> BTreeMap<TopicPartition, i64> {
        self.readings.iter().map(|(partition, reading)| (partition.clone(), reading.next.offset)).collect()
    }

    /// Tells the group how far reading is, if it is time to.
    fn commit(&mut self) {
        let (Some(interval), Some(consumer)) = (self.plan.settings.consumer.commit_interval, &self.consumer) else {
            return;
        };
        let now = Instant::now();
        if self.commit_at.is_none_or(|at| at <= now) {
            if self.commit_at.is_some() {
                consumer.commit(self.offsets());
            }
            self.commit_at = Some(now + interval);
        }
    }

    /// Whether a bounded source has read all that was there.
    fn has_ended(&self) -> bool {
        self.plan.bounded && self.readings.values().all(Reading::has_ended)
    }

    /// Ends the turn of the partition that is being read.
    fn end_turn(&mut self) {
        if let (Some(consumer), Some(fetched)) = (&self.consumer, self.fetched.take()) {
            consumer.put_back(fetched);
            self.report_lag();
        }
    }

    fn report_lag(&self) {
        let lag: i64 = self.readings.values().map(|reading| reading.lag).sum();
        self.pending_records.iter().for_each(|gauge| gauge.set(lag as f64));
    }
}

impl<S: Sort<Bad = BadRecord>, D: KafkaRecordDeserializationSchema<S::Record>> KafkaReader<D, S> {
    /// Reads the next batch of what has come, or a piece of it. False when nothing is left.
    fn read_batch(&mut self, out: &mut SourceOutput<S::Output>) -> Result<bool, UserError> {
        let Self { fetched: Some(fetched), schema, sort, unpacked, readings, is_divided_anew, .. } = self else {
            return Ok(false);
        };
        let partition = fetched.partition.clone();
        if readings.get(&partition).is_some_and(Reading::has_ended) {
            return Ok(false);
        }
        let end = readings.get(&partition).and_then(|reading| reading.end).unwrap_or(i64::MAX);
        schema.set_partition(&partition.topic, partition.partition);
        let mut failure = None;
        let mut errors = 0;
        let is_read = fetched.read_some(out.room().max(1), unpacked, |record| {
            if failure.is_some() || record.offset >= end {
                return;
            }
            let sorted = match sort.read(out.records(), |records| schema.deserialize(&record, records)) {
                Ok(()) => return,
                Err(FormatError::Unavailable(error)) => Err(error),
                Err(FormatError::BadRecord(problem)) => {
                    errors += 1;
                    let bad = BadRecord {
                        topic: partition.topic.to_string(),
                        partition: partition.partition,
                        offset: record.offset,
                        key: record.key.map(<[u8]>::to_vec),
                        value: record.value.map(<[u8]>::to_vec),
                        problem: crate::abbreviate::abbreviate(problem.to_string()),
                    };
                    sort.bad_record(bad).map(|record| out.records().extend(record))
                }
            };
            failure = sorted.err();
        });
        if let Some(failure) = failure {
            return Err(failure);
        }
        let damaged = |source| KafkaError::Damaged { partition: partition.to_string(), source }.for_source();
        let is_read = is_read.map_err(damaged)?;
        (0..errors).for_each(|_| out.count_error());
        if let Some(reading) = readings.get_mut(&partition) {
            reading.next = fetched.position();
            // The records behind the end were skipped, and are still to be read by a job that continues from here.
            if reading.next.offset > end {
                reading.next = Position { topic_id: reading.next.topic_id, ..Position::new(end) };
            }
            reading.lag = (fetched.high_watermark - reading.next.offset).max(0);
            if is_read {
                out.from_split(reading.split);
            }
            *is_divided_anew |= reading.has_ended();
        }
        Ok(is_read)
    }
}

fn find(
    cluster: &mut Cluster,
    options: &ConsumerOptions,
    starts: &[(TopicPartition, Start)],
) -> Result<BTreeMap<TopicPartition, Position>, KafkaError> {
    let mut found = BTreeMap::new();
    cluster.persist(BROKER_PATIENCE, |cluster| find_positions(cluster, options, starts, &mut found))?;
    Ok(found)
}

impl<S: Sort<Bad = BadRecord>, D: KafkaRecordDeserializationSchema<S::Record>> Source<S::Output> for KafkaReader<D, S> {
    type Split = KafkaSplit;

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<KafkaSplit>>) -> Result<(), UserError> {
        self.schema.open()?;
        self.subtask = (context.subtask(), context.parallelism());
        self.pending_records = Some(context.metrics().gauge(PENDING_RECORDS));
        self.assigned_splits = Some(context.metrics().gauge(ASSIGNED_SPLITS));
        let (waker, settings) = (context.waker(), &self.plan.settings);
        let (topics, options, mut dial) = (self.plan.topics.clone(), settings.consumer.clone(), settings.dial.clone());
        if let Some(prefix) = &options.client_id_prefix {
            dial.client_id = format!("{prefix}-{}", context.subtask());
        }
        let wake = move || waker.wake();
        self.consumer = Some(Consumer::new(settings.bootstrap.clone(), dial, topics, options, wake)?);
        self.restored = restored;
        self.is_unconfirmed = context.origin().is_some();
        // The next checkpoint may be taken at once, and has to have every partition.
        let known = match &self.restored {
            Some(splits) => splits.iter().map(KafkaSplit::partition).collect(),
            None => self.first_partitions()?,
        };
        if let Some(consumer) = &self.consumer {
            consumer.remember(known.iter().cloned());
        }
        self.read(&known).map_err(KafkaError::for_source)?;
        self.adds_topics = self.plan.topics.is_pattern();
        if context.task().is_backfill() {
            if self.restored.is_none() && !context.task().is_forced_backfill() {
                self.check_history()?;
            }
            self.initial_ends = self.high_watermarks().map_err(KafkaError::for_source)?;
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<S::Output>) -> Result<SourceStatus, UserError> {
        self.commit();
        if self.turn_began.elapsed() >= TURN_TIME {
            self.end_turn();
        }
        loop {
            if std::mem::take(&mut self.is_divided_anew) {
                // Also a subtask without any says so: nobody waits for its watermark.
                let open = self.readings.values().filter(|reading| !reading.has_ended());
                self.assigned_splits.iter().for_each(|gauge| gauge.set(open.clone().count() as f64));
                out.set_splits(open.map(|reading| reading.split));
            }
            if self.fetched.is_some() {
                if self.read_batch(out)? {
                    return Ok(SourceStatus::More);
                }
                self.fetched = None;
                self.report_lag();
            }
            let next = self.consumer.as_ref().map(Consumer::next).transpose();
            let event = next.map_err(|error| KafkaError::Broker(error).for_source())?.flatten();
            self.is_unconfirmed &= event.is_none();
            match event {
                Some(Event::Partitions(partitions)) => self.read(&partitions).map_err(KafkaError::for_source)?,
                Some(Event::NewTopic(topic)) => self.begin_anew(&topic).map_err(KafkaError::for_source)?,
                Some(Event::Fetched(fetched)) => (self.fetched, self.turn_began) = (Some(fetched), Instant::now()),
                None if self.has_ended() => return Ok(SourceStatus::Finished),
                None => {
                    return Ok(SourceStatus::Wait(self.plan.settings.consumer.commit_interval.unwrap_or(IDLE_WAIT)));
                }
            }
        }
    }

    fn backlog(&self) -> Vec<u64> {
        let mut drained = self.consumer.as_ref().map(Consumer::drained).unwrap_or_default();
        if let Some(fetched) = &self.fetched {
            drained.remove(&fetched.partition);
        }
        let has_backlog = |(partition, reading): &(&TopicPartition, &Reading)| {
            // Records behind the end of a bounded source are never emitted.
            !drained.contains(partition) && !reading.has_ended()
        };
        self.readings.iter().filter(has_backlog).map(|(_, reading)| reading.split).collect()
    }

    fn has_initial_input(&self) -> bool {
        let is_behind = |(partition, end): (&TopicPartition, &Position)| {
            self.readings.get(partition).is_some_and(|reading| reading.next.offset < end.offset)
        };
        self.plan.bounded || self.initial_ends.iter().any(is_behind)
    }

    fn pause_splits(&mut self, splits: &[u64]) -> bool {
        self.end_turn();
        let paused = self.readings.iter().filter(|(_, reading)| splits.contains(&reading.split));
        if let Some(consumer) = &self.consumer {
            consumer.pause(paused.map(|(partition, _)| partition.clone()).collect());
        }
        true
    }

    fn snapshot(&mut self, checkpoint: CheckpointId) -> Result<Vec<KafkaSplit>, UserError> {
        // An upgrade is final with its first checkpoint, so a wrong address or password has to fail before it.
        if std::mem::take(&mut self.is_unconfirmed) && !self.has_ended() {
            let answer = cluster(&self.plan.settings).persist(RESUME_TIMEOUT, Cluster::brokers);
            answer.map_err(|error| KafkaError::Broker(error).for_source())?;
        }
        if self.plan.settings.consumer.group.is_some() && self.plan.settings.consumer.commits_checkpoints {
            self.checkpoints.insert(checkpoint, self.offsets());
        }
        let split = |(partition, reading): (&TopicPartition, &Reading)| KafkaSplit {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            offset: reading.next.offset,
            end: reading.end,
            epoch: reading.next.epoch,
            topic_id: reading.next.topic_id,
            last_batch: reading.next.last_batch,
            lag: reading.lag,
        };
        Ok(self.readings.iter().map(split).collect())
    }

    fn notify_checkpoint_complete(&mut self, checkpoint: CheckpointId) -> Result<(), UserError> {
        let later = self.checkpoints.split_off(&CheckpointId(checkpoint.0 + 1));
        let complete = std::mem::replace(&mut self.checkpoints, later).into_values().next_back();
        if let (Some(consumer), Some(offsets)) = (&self.consumer, complete) {
            consumer.commit(offsets);
        }
        Ok(())
    }

    fn assigns_splits_by_number(&self) -> bool {
        true
    }

    fn has_stable_split_numbers(&self) -> bool {
        true
    }

    fn divides_all(&self) -> bool {
        true
    }
}
