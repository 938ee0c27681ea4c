//! What people are told when a topic does not have what a job needs that goes on from a checkpoint.

use std::fmt;

use perennial::CheckpointId;
use perennial_kafka::producer::EndError;
use perennial_types::error_chain;

use super::KafkaError;
use super::error::DECLARE_AT_LEAST_ONCE;

/// What a job goes on from, and where it writes.
pub(super) struct Output<'a> {
    pub(super) topic: &'a str,
    pub(super) checkpoint: CheckpointId,
    /// The job that the checkpoint is of.
    pub(super) job: &'a str,
}

/// The checkpoint and its job.
impl fmt::Display for Output<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "checkpoint {} of job {}", self.checkpoint, self.job)
    }
}

impl Output<'_> {
    /// The topic has so many records that the job would write again; 0 if nobody can say how many. `writer` is a job that has written some. If it is
    /// another one, it may have begun with an older checkpoint, and have written more.
    pub(super) fn doubled(&self, records: u64, writer: &str, way_out: &str) -> String {
        let (least, others) = match writer == self.job {
            true => ("", String::new()),
            false => ("at least ", format!(", some of them written by job {writer}")),
        };
        let (count, uncounted) = match records {
            0 => (String::new(), "; the number of records is unknown"),
            _ => (format!("{least}{records} "), ""),
        };
        format!(
            "the topic {} has {count}records from after {self}{others}, which this job would write again{uncounted}. Write to another topic, or {way_out}",
            self.topic
        )
    }

    /// Nobody knows whether the topic has such records.
    pub(super) fn maybe_doubled(&self, why: &str) -> String {
        format!(
            "the topic {} may already have records from after {self}; if so, this job would write them again, and their \
             number is unknown: {why}",
            self.topic
        )
    }

    /// Kafka refuses to give or take the notes in this group.
    pub(super) fn without_notes(&self, group: &str, error: &perennial_kafka::Error) -> String {
        format!(
            "the topic {} cannot be written exactly-once, because the sink cannot keep its record counts in Kafka: {}. \
             Grant READ on the topic and on consumer groups that begin with `{group}`, or {DECLARE_AT_LEAST_ONCE}",
            self.topic,
            error_chain(error)
        )
    }

    /// Kafka has aborted a transaction of the checkpoint.
    pub(super) fn lost(&self, records: Option<u64>, answer: EndError) -> String {
        let (count, uncounted) = counted(records);
        let lost = KafkaError::Lost { topic: self.topic.to_owned(), source: Box::new(answer) };
        format!("{count}{}. The records belong to {self}{uncounted}", error_chain(&lost))
    }

    /// Nobody knows whether a transaction of the checkpoint was committed.
    pub(super) fn maybe_lost(&self, records: Option<u64>, answer: &EndError) -> String {
        let (count, uncounted) = counted(records);
        format!(
            "{count}records of {self}{uncounted} may be missing in the topic {}, and this cannot be verified: {}",
            self.topic,
            error_chain(answer)
        )
    }
}

/// What stands before the records of a transaction, and what behind their checkpoint. The first versions of this library count no records.
fn counted(records: Option<u64>) -> (String, &'static str) {
    match records {
        Some(records) => (format!("{records} "), ""),
        None => (String::new(), " (the checkpoint does not say how many)"),
    }
}
