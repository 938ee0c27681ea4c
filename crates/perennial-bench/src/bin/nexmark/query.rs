//! Each query, as a job and as a loop.

use std::collections::BTreeMap;
use std::convert::identity;
use std::fmt;
use std::hash::Hash;
use std::hint::black_box;

use anyhow::{Context, Result};
use perennial::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::digest::Digest;
use crate::event::Event;
use crate::kafka::Topic;
use crate::queries;
use crate::queries::by_hand::{self, Emit, Events};

/// One query.
pub(crate) struct Query {
    pub(crate) name: &'static str,
    /// What it asks, for the table.
    title: &'static str,
    pub(crate) work: Box<dyn Work>,
}

/// What can be done with a query without naming the type of its results.
pub(crate) trait Work {
    /// Adds the query to a job, which drops its results.
    fn discard(&self, events: &DataStream<Event>);

    /// Adds the query to a job, which writes its results to a topic.
    fn write(&self, events: &DataStream<Event>, topic: &Topic<'_>);

    /// Does the query in a loop, which drops its results.
    fn by_hand(&self, events: Events<'_>);

    /// What the results of the loop come to.
    fn expected(&self, events: Events<'_>) -> Digest;

    /// Runs the query as a job, and gives what its results come to.
    fn collect(&self, events: &DataStream<Event>) -> Result<Digest>;

    /// What results in JSON come to.
    fn parse(&self, messages: &[String]) -> Result<Digest>;
}

/// A query whose results are of this type.
struct Typed<T> {
    job: fn(&DataStream<Event>) -> DataStream<T>,
    by_hand: fn(Events<'_>, Emit<'_, T>),
    /// Of all results, those that do not depend on the order in which two streams come.
    settled: fn(Vec<T>) -> Vec<T>,
}

impl<T: Hash> Typed<T> {
    fn digest(&self, results: Vec<T>) -> Digest {
        (self.settled)(results).into_iter().collect()
    }
}

impl<T: Record + Hash + Serialize + DeserializeOwned> Work for Typed<T> {
    fn discard(&self, events: &DataStream<Event>) {
        (self.job)(events).discard();
    }

    fn write(&self, events: &DataStream<Event>, topic: &Topic<'_>) {
        topic.write(&(self.job)(events));
    }

    fn by_hand(&self, events: Events<'_>) {
        (self.by_hand)(events, &mut |result| drop(black_box(result)));
    }

    fn expected(&self, events: Events<'_>) -> Digest {
        let mut results = Vec::new();
        (self.by_hand)(events, &mut |result| results.push(result));
        self.digest(results)
    }

    fn collect(&self, events: &DataStream<Event>) -> Result<Digest> {
        Ok(self.digest((self.job)(events).execute_and_collect()?))
    }

    fn parse(&self, messages: &[String]) -> Result<Digest> {
        let results = messages.iter().map(|message| serde_json::from_str(message).with_context(|| message.clone()));
        Ok(self.digest(results.collect::<Result<_>>()?))
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.title)
    }
}

impl Query {
    fn new<T: Record + Hash + Serialize + DeserializeOwned>(
        name: &'static str,
        title: &'static str,
        job: fn(&DataStream<Event>) -> DataStream<T>,
        by_hand: fn(Events<'_>, Emit<'_, T>),
    ) -> Self {
        Self { name, title, work: Box::new(Typed { job, by_hand, settled: identity }) }
    }

    /// The query of this name.
    pub(crate) fn named(name: &str) -> Result<Self> {
        Self::all().into_iter().find(|query| query.name == name).with_context(|| format!("there is no query {name}"))
    }

    /// All of them.
    pub(crate) fn all() -> [Self; 13] {
        let q4 = Typed { job: queries::q4, by_hand: by_hand::q4, settled: last_of_each };
        [
            Self::new("q0", "bids as they are", queries::q0, by_hand::q0),
            Self::new("q1", "prices in another currency", queries::q1, by_hand::q1),
            Self::new("q2", "bids for some auctions", queries::q2, by_hand::q2),
            Self::new("q3", "sellers in three states, with their auctions", queries::q3, by_hand::q3),
            Self { name: "q4", title: "average price by category", work: Box::new(q4) },
            Self::new("q5", "auctions with the most bids, in sliding windows", queries::q5, by_hand::q5),
            Self::new("q7", "highest bids of all, in windows", queries::q7, by_hand::q7),
            Self::new("q8", "new persons who sell, in windows", queries::q8, by_hand::q8),
            Self::new("q11", "bids of each bidder, in sessions", queries::q11, by_hand::q11),
            Self::new("q17", "statistics by auction and day", queries::q17, by_hand::q17),
            Self::new("q18", "newest bid of each bidder for each auction", queries::q18, by_hand::q18),
            Self::new("q19", "ten highest bids for each auction", queries::q19, by_hand::q19),
            Self::new("q20", "bids with their auctions", queries::q20, by_hand::q20),
        ]
    }
}

/// The last average of each category.
fn last_of_each(averages: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    averages.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect()
}
