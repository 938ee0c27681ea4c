//! What the formats cost beside the libraries they use: JSON beside serde_json alone, CSV beside csv alone.
//!
//! Both sides read and write the same records of 1 kB in turns, so that whatever else the machine does meets both. Prints a table and ends with
//! exit code 1 when a bar is missed.

use std::hint::black_box;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use perennial_formats::{Csv, DeserializationSchema, FormatError, Json, SerializationSchema};
use perennial_tests::Report;
use serde::{Deserialize, Serialize};

/// Least share of the library's speed.
const SHARE_MIN: f64 = 0.7;

/// Records that are read or written at a time: they stay in the cache, as a connector's batches do.
const RECORDS: u64 = 500;

/// Turns of each side.
const ROUNDS: usize = 400;

/// A record of about 1 kB in either format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    id: u64,
    customer: u32,
    product: String,
    quantity: u16,
    unit_price: f64,
    discount: Option<f64>,
    is_paid: bool,
    created_ms: i64,
    address: String,
    note: String,
    description: String,
}

impl Order {
    fn new(id: u64) -> Self {
        Self {
            id: id * 7_919_317,
            customer: 100_000 + id as u32,
            product: format!("Pear tree no. {id}"),
            quantity: id as u16 % 90,
            unit_price: id as f64 / 7.0,
            discount: id.is_multiple_of(3).then_some(0.25),
            is_paid: id.is_multiple_of(2),
            created_ms: 1_793_000_000_000 + id as i64 * 977,
            address: "12 Orchard Lane, Évreux".to_owned(),
            note: "Deliver \"before noon\", please.".to_owned(),
            description: "A tree that bears fruit in its third year. ".repeat(17),
        }
    }
}

fn main() -> Result<ExitCode> {
    let orders: Vec<Order> = (0..RECORDS).map(Order::new).collect();
    let mut report = Report::default();
    json(&orders, &mut report)?;
    csv(&orders, &mut report)?;
    Ok(report.finish())
}

fn json(orders: &[Order], report: &mut Report) -> Result<()> {
    let (mut format, mut out, mut bytes) = (Json::<Order>::new(), Vec::new(), Vec::new());
    let messages = orders.iter().map(serde_json::to_vec).collect::<Result<Vec<_>, _>>()?;
    compare("JSON, read", report, &messages, &mut |side| {
        out.clear();
        for message in &messages {
            match side {
                Side::Library => out.push(serde_json::from_slice(message)?),
                Side::Format => format.deserialize(message, &mut out).map_err(cause)?,
            }
        }
        black_box(&out);
        Ok(())
    })?;
    compare("JSON, written", report, &messages, &mut |side| {
        bytes.clear();
        for order in orders {
            match side {
                Side::Library => serde_json::to_writer(&mut bytes, order)?,
                Side::Format => format.serialize(order, &mut bytes).map_err(cause)?,
            }
        }
        black_box(&bytes);
        Ok(())
    })
}

fn csv(orders: &[Order], report: &mut Report) -> Result<()> {
    let (mut format, mut out, mut bytes) = (Csv::<Order>::new(), Vec::new(), Vec::new());
    let mut messages = Vec::new();
    for order in orders {
        let mut message = Vec::new();
        format.serialize(order, &mut message).map_err(cause)?;
        messages.push(message);
    }
    let file = messages.join(&b'\n');
    compare("CSV, read", report, &messages, &mut |side| {
        out.clear();
        if side == Side::Library {
            let mut reader = csv::ReaderBuilder::new().has_headers(false).from_reader(&*file);
            reader.deserialize().try_for_each(|order| order.map(|order| out.push(order)))?;
        } else {
            for message in &messages {
                format.deserialize(message, &mut out).map_err(cause)?;
            }
        }
        black_box(&out);
        Ok(())
    })?;
    compare("CSV, written", report, &messages, &mut |side| {
        bytes.clear();
        if side == Side::Library {
            let mut writer = csv::WriterBuilder::new().has_headers(false).from_writer(&mut bytes);
            orders.iter().try_for_each(|order| writer.serialize(order))?;
            writer.flush()?;
        } else {
            for order in orders {
                format.serialize(order, &mut bytes).map_err(cause)?;
                bytes.push(b'\n');
            }
        }
        black_box(&bytes);
        Ok(())
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Library,
    Format,
}

/// Has both sides do the same in turns, and adds a row with their speeds.
fn compare(
    what: &str,
    report: &mut Report,
    messages: &[Vec<u8>],
    run: &mut dyn FnMut(Side) -> Result<()>,
) -> Result<()> {
    let (mut library, mut format, mut shares) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let mut time = |side| -> Result<Duration> {
            let start = Instant::now();
            run(side)?;
            Ok(start.elapsed())
        };
        // Neither is always the first.
        let (alone, ours) = if round % 2 == 0 {
            (time(Side::Library)?, time(Side::Format)?)
        } else {
            let ours = time(Side::Format)?;
            (time(Side::Library)?, ours)
        };
        library.push(alone.as_secs_f64());
        format.push(ours.as_secs_f64());
        shares.push(alone.as_secs_f64() / ours.as_secs_f64());
    }
    let bytes: usize = messages.iter().map(Vec::len).sum();
    let speed = |times: &mut Vec<f64>| bytes as f64 / median(times) / 1e6;
    let share = median(&mut shares);
    report.row(
        format!("{what}: records of {} bytes, share of the library's speed", bytes / messages.len()),
        format!("≥ {:.0} %", SHARE_MIN * 100.0),
        format!("{:.0} % ({:.0} of {:.0} MB/s)", share * 100.0, speed(&mut format), speed(&mut library)),
        share >= SHARE_MIN,
    );
    Ok(())
}

fn cause(error: FormatError) -> anyhow::Error {
    anyhow::Error::from_boxed(error.into())
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}
