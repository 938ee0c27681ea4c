//! Topics that a broker does not know, or knows by another id than the one that was read: what becomes of their readers. Pure: no sockets, no clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::cluster::Survey;

/// How long a topic is waited for that was never there. The program that makes it may start at the same moment.
const FIRST_PATIENCE: Duration = Duration::from_secs(5);

/// How long a topic is waited for that was read and is deleted.
pub(super) const RETURN_PATIENCE: Duration = Duration::from_secs(5 * 60);

/// Time between two surveys of the brokers.
const SURVEY_INTERVAL: Duration = Duration::from_millis(500);

/// Time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The topics that are in question. Nothing of them is read meanwhile.
#[derive(Debug, Default)]
pub(super) struct Questions(BTreeMap<Arc<str>, Question>);

#[derive(Debug)]
struct Question {
    survey_at: Instant,
    warn_at: Instant,
    /// Since when no broker knows the topic.
    missing_since: Option<Instant>,
}

/// What was read of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Past {
    /// It is asked for the first time.
    Nothing,
    /// The topic with this id, if brokers tell ids.
    Topic(Option<u128>),
}

/// What follows for the readers of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is the topic that it was.
    Same,
    /// It was made since somebody has looked: none of its records has been read.
    New,
    /// It may still come. Now and then this is worth a warning.
    Wait { warns: bool },
    /// Nobody waits any longer.
    GiveUp,
}

impl Questions {
    pub(super) fn raise(&mut self, topic: &Arc<str>, now: Instant) {
        let question = Question { survey_at: now, warn_at: now + WARNING_INTERVAL, missing_since: None };
        self.0.entry(Arc::clone(topic)).or_insert(question);
    }

    pub(super) fn has(&self, topic: &str) -> bool {
        self.0.contains_key(topic)
    }

    /// The topics that the brokers are to be asked about now.
    pub(super) fn due(&self, now: Instant) -> Vec<Arc<str>> {
        let due = self.0.iter().filter(|(_, question)| question.survey_at <= now);
        due.map(|(topic, _)| Arc::clone(topic)).collect()
    }

    pub(super) fn judge(&mut self, topic: &str, past: Past, survey: Survey, now: Instant) -> Verdict {
        let Some(question) = self.0.get_mut(topic) else { return Verdict::Same };
        question.survey_at = now + SURVEY_INTERVAL;
        match survey {
            Survey::Divided => question.wait(now),
            Survey::Missing => {
                if question.missing_since.is_none() {
                    (question.missing_since, question.warn_at) = (Some(now), now);
                }
                let patience = if past == Past::Nothing { FIRST_PATIENCE } else { RETURN_PATIENCE };
                let is_over = question.missing_since.is_some_and(|since| now >= since + patience);
                if !is_over {
                    return question.wait(now);
                }
                self.0.remove(topic);
                Verdict::GiveUp
            }
            Survey::There(id) => {
                let was_missing = question.missing_since.is_some();
                self.0.remove(topic);
                match (past, id) {
                    (Past::Nothing, _) if was_missing => Verdict::New,
                    (Past::Topic(Some(read)), Some(id)) if read != id => Verdict::New,
                    _ => Verdict::Same,
                }
            }
        }
    }
}

impl Question {
    fn wait(&mut self, now: Instant) -> Verdict {
        let warns = now >= self.warn_at;
        if warns {
            self.warn_at = now + WARNING_INTERVAL;
        }
        Verdict::Wait { warns }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Past = Past::Topic(Some(1));

    /// What follows from surveys, each some seconds after the topic came into question.
    fn verdicts(past: Past, surveys: &[(u64, Survey)]) -> Vec<Verdict> {
        let (mut questions, start, topic) = (Questions::default(), Instant::now(), Arc::from("orders"));
        questions.raise(&topic, start);
        let verdict = |(seconds, survey): &(u64, Survey)| {
            questions.judge(&topic, past, *survey, start + Duration::from_secs(*seconds))
        };
        surveys.iter().map(verdict).collect()
    }

    #[test]
    fn what_becomes_of_a_topic_in_question() {
        use Survey::{Divided, Missing, There};
        use Verdict::{GiveUp, New, Same, Wait};
        type Row<'a> = (Past, &'a [(u64, Survey)], &'a [Verdict]);
        let table: [Row<'_>; 9] = [
            // A name that nobody knows, and one that somebody makes soon.
            (
                Past::Nothing,
                &[(0, Missing), (4, Missing), (5, Missing)],
                &[Wait { warns: true }, Wait { warns: false }, GiveUp],
            ),
            (Past::Nothing, &[(0, Missing), (1, There(Some(7)))], &[Wait { warns: true }, New]),
            // One broker was behind.
            (Past::Nothing, &[(0, Divided), (1, There(Some(7)))], &[Wait { warns: false }, Same]),
            (OLD, &[(0, There(Some(1)))], &[Same]),
            // Made anew, with and without anybody noticing that it was gone.
            (OLD, &[(0, There(Some(2)))], &[New]),
            (
                OLD,
                &[(0, Missing), (40, Missing), (41, Divided), (42, There(Some(2)))],
                &[Wait { warns: true }, Wait { warns: true }, Wait { warns: false }, New],
            ),
            (
                OLD,
                &[(0, Missing), (299, Missing), (300, Missing)],
                &[Wait { warns: true }, Wait { warns: true }, GiveUp],
            ),
            // A broker that has just started knows no topic for a moment, and old ones tell no ids.
            (OLD, &[(0, Missing), (1, There(Some(1)))], &[Wait { warns: true }, Same]),
            (Past::Topic(None), &[(0, Missing), (1, There(None))], &[Wait { warns: true }, Same]),
        ];
        for (past, surveys, expected) in table {
            assert_eq!(verdicts(past, surveys), expected, "{past:?} {surveys:?}");
        }
    }
}
