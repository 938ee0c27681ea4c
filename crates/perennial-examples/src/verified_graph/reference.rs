//! The results of the job, from plain loops over the sorted numbers of each key.

use std::collections::BTreeMap;

use super::operators::checksum;
use super::{
    COLD_RECORDS, COUNT_EVERY, GROUP, Graph, JOIN_DISTANCE, Line, Operator, SESSION_GAP, SLIDING_WINDOW, WINDOW,
};

pub(super) fn results(graph: &Graph, records: u64) -> Vec<Line> {
    let mut by_key = BTreeMap::<u64, Vec<u64>>::new();
    (0..records).for_each(|number| by_key.entry(graph.keys.of(number)).or_default().push(number));
    let mut lines = Vec::new();
    for (key, numbers) in by_key {
        for operator in &graph.operators {
            lines.extend(of_key(*operator, &numbers).into_iter().map(|(at, sum)| operator.line(key, at, sum)));
        }
    }
    lines
}

fn of_key(operator: Operator, numbers: &[u64]) -> Vec<(i64, u64)> {
    match operator {
        Operator::Value | Operator::List | Operator::Map => {
            let count = numbers.len() as i64;
            let counts = (1..=count).filter(|count| count % COUNT_EVERY as i64 == 0).map(|count| (count, 0));
            counts.chain([(count, checksum(numbers))]).collect()
        }
        Operator::ColdState | Operator::LargeState => {
            let first = Vec::from_iter(numbers.iter().copied().filter(|number| *number < COLD_RECORDS));
            if first.is_empty() { Vec::new() } else { of_key(Operator::List, &first) }
        }
        Operator::Timers | Operator::Tumbling => windows(numbers, WINDOW),
        Operator::Sliding => windows(numbers, SLIDING_WINDOW),
        Operator::Session => numbers
            .chunk_by(|one, next| next - one <= SESSION_GAP)
            .filter_map(|session| Some((*session.first()? as i64, checksum(session))))
            .collect(),
        Operator::Join => {
            let pairs = numbers.iter().filter(|left| *left % GROUP == 0).flat_map(|left| {
                (left.saturating_sub(JOIN_DISTANCE)..=left + JOIN_DISTANCE).map(|right| (*left as i64, right))
            });
            pairs.filter(|(_, right)| right % GROUP == 1 && numbers.binary_search(right).is_ok()).collect()
        }
    }
}

/// Windows of this length that start at each multiple of [`WINDOW`].
fn windows(numbers: &[u64], length: u64) -> Vec<(i64, u64)> {
    let mut windows = BTreeMap::<i64, Vec<u64>>::new();
    for number in numbers {
        let starts = (0..).map(|back| ((number / WINDOW) as i64 - back) * WINDOW as i64);
        for start in starts.take_while(|start| start + length as i64 > *number as i64) {
            windows.entry(start).or_default().push(*number);
        }
    }
    windows.into_iter().map(|(start, numbers)| (start, checksum(&numbers))).collect()
}
