//! Counts and sums numbers by key, between the verifiable source and sink. This is the load of `perennial chaos`: `--keys N --every E`.
//! With `--delay-ms MS`, each record makes its source task sleep.
//!
//! A result has the count and the sum of a key after every `E`-th record, so it proves all records of the key before it. A key gets
//! its records from one partition, and so in order. The results follow from the number of records alone.

use std::time::Duration;

use perennial::prelude::*;
use perennial::testing::{PARTITIONS, Verifier};

use crate::keyed_count::keys;
use crate::running_sums::number_of;

/// One result.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Sum {
    /// The partition of the input that the key is in.
    pub partition: u64,
    /// The key.
    pub key: u64,
    /// Records of the key.
    pub count: u64,
    /// Their sum.
    pub sum: u64,
}

/// Which records go to which key.
#[derive(Debug, Clone, Copy)]
pub struct Sums {
    keys: u64,
    every: u64,
}

impl Sums {
    /// About so many keys, with a result after every so many records of each.
    pub fn new(keys: u64, every: u64) -> Self {
        Self { keys: keys.max(1).next_multiple_of(PARTITIONS), every: every.max(1) }
    }

    /// Results prove every record of an input whose length is a multiple of this number.
    pub fn round(self) -> u64 {
        self.every * PARTITIONS
    }

    /// A partition gives a key `every` records in a row, so that results come evenly.
    fn key_of(self, number: u64) -> u64 {
        (number / self.round() * PARTITIONS + number % PARTITIONS) % self.keys
    }

    fn add(self, key: u64, number: u64, (count, sum): &mut (u64, u64)) -> Option<Sum> {
        *count += 1;
        *sum = sum.wrapping_add(number_of(number));
        (*count % self.every == 0).then_some(Sum { partition: key % PARTITIONS, key, count: *count, sum: *sum })
    }

    /// The results of so many records, from a plain loop.
    pub fn expected(self, records: u64) -> impl Iterator<Item = Sum> {
        let mut states = vec![(0, 0); self.keys as usize];
        (0..records).filter_map(move |number| {
            let key = self.key_of(number);
            self.add(key, number, states.get_mut(key as usize)?)
        })
    }
}

/// Builds the job.
pub fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let (verifier, sums) = (Verifier::new(args)?, Sums::new(keys(args)?, args.parse_or("every", 1)?));
    let mut numbers = verifier.source(env, |number| number).uid("numbers");
    let delay = Duration::from_millis(args.parse_or("delay-ms", 0)?);
    if !delay.is_zero() {
        numbers = numbers.map(move |number| {
            std::thread::sleep(delay);
            number
        });
    }
    let results = numbers
        .key_by(move |number| sums.key_of(*number))
        .process(move |key: &u64, number: u64, state: &mut (u64, u64), out: &mut Collector<'_, Sum>| {
            sums.add(*key, number, state).into_iter().for_each(|sum| out.collect(sum));
            Ok::<_, UserError>(())
        })
        .uid("sums");
    verifier.sink(&results).uid("results");
    Ok(())
}
