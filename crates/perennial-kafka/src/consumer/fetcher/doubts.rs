//! Whether topics and partitions are still those that were read.

use std::time::Instant;

use kafka_protocol::messages::FetchRequest;

use super::{Fetcher, fit};
use crate::cluster::Survey;
use crate::consumer::assignment::Assignment;
use crate::consumer::gap::Gap;
use crate::consumer::presence::{Past, RETURN_PATIENCE, Verdict};
use crate::consumer::{Event, Start, offsets};
use crate::error::{Error, Failure};

impl Fetcher {
    /// Asks the brokers about topics that are in question.
    pub(super) fn ask_for_topics(&mut self) -> Result<(), Error> {
        for topic in self.questions.due(Instant::now()) {
            let survey = self.cluster.survey(&topic)?;
            let was_known = || self.known.iter().any(|partition| partition.topic == topic).then_some(None);
            let past = self.assignment.topic_id(&topic).or_else(was_known).map_or(Past::Nothing, Past::Topic);
            match self.questions.judge(&topic, past, survey, Instant::now()) {
                Verdict::Wait { warns: false } => continue,
                Verdict::Wait { warns: true } => {
                    tracing::warn!(topic = &*topic, "some or all brokers do not know this Kafka topic; waiting for it");
                    continue;
                }
                Verdict::GiveUp if !self.topics.is_pattern() => return Err(Error::GiveUp(self.missing(&topic, past)?)),
                Verdict::New | Verdict::GiveUp => {
                    self.assignment.remove(&topic);
                    self.known.retain(|partition| partition.topic != topic);
                    self.shared.push(vec![Event::NewTopic(topic)]);
                }
                Verdict::Same => {}
            }
            self.discover_at = Some(Instant::now());
        }
        Ok(())
    }

    fn missing(&mut self, topic: &str, past: Past) -> Result<Failure, Error> {
        let topic = topic.to_owned();
        Ok(match past {
            Past::Nothing => Failure::NoTopic { similar: self.cluster.similar_topic(&topic)?, topic },
            Past::Topic(_) => Failure::TopicDeleted { topic, waited: RETURN_PATIENCE },
        })
    }

    /// Decides about partitions that cannot be read on where they are.
    pub(super) fn bridge_gaps(&mut self) -> Result<(), Error> {
        for (partition, refusal) in self.assignment.refused() {
            // A former leader may not know that it is none any more, and the topic may be another one.
            let survey = self.cluster.survey(&partition.topic)?;
            let is_topic = matches!(survey, Survey::There(id) if id == refusal.position.topic_id);
            let leader = self.cluster.leader_in_epoch(&partition.topic, partition.partition)?;
            if !is_topic || leader != refusal.leader {
                self.assignment.reset(&partition, Start::At(refusal.position));
                continue;
            }
            let log = offsets::log(&mut self.cluster, &partition)?;
            let gap = Gap::new(partition.clone(), refusal.position.offset, refusal.common, log);
            let (warning, price) = (gap.to_string(), gap.price(self.options.reset));
            let start = gap.bridge(self.options.reset)?;
            tracing::warn!(%partition, "{warning}; reading continues according to `auto.offset.reset`, so {price}");
            self.assignment.reset(&partition, start);
        }
        Ok(())
    }

    /// Looks whether logs still have the last batch that was read of them, where somebody may have put another one in their place.
    pub(super) fn compare(&mut self) -> Result<(), Error> {
        let (mut asked, mut done) = (Vec::new(), Ok(()));
        for (partition, position) in self.assignment.unsure() {
            let ask = |fetcher: &mut Self| {
                let leader = fetcher.cluster.leader_in_epoch(&partition.topic, partition.partition)?;
                let mut request = Assignment::look_back(&partition, position, leader.epoch);
                let connection = fetcher.cluster.connection(leader.broker)?;
                let version = fit(&mut request, connection.version::<FetchRequest>()?);
                Ok((leader, connection.send_as(&request, version)?))
            };
            match ask(self) {
                Ok((leader, pending)) => asked.push((partition, leader, pending)),
                Err(error) => done = Err(error),
            }
        }
        // Answers come in the order of questions.
        let mut lost = None;
        for (partition, leader, pending) in asked {
            if lost == Some(leader.broker) {
                continue;
            }
            match self.cluster.connection(leader.broker).and_then(|connection| connection.receive(pending)) {
                Ok(answer) => self.assignment.compare(&partition, leader, answer),
                Err(error) => (lost, done) = (Some(leader.broker), Err(error)),
            }
        }
        done
    }
}
