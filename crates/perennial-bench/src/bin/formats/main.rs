//! What the formats cost beside their libraries alone: `serde_json`, `csv`, `apache-avro` and `parquet`.
//!
//! Both sides read and write the same records of 1 kB in turns, so that whatever else the machine does meets both. Prints a table and ends with
//! exit code 1 when a bar is missed.

mod columns;
mod order;

use std::hint::black_box;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, ensure};
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{GenericSingleObjectReader, Schema};
use bytes::Bytes;
use parquet::schema::parser::parse_message_type;
use perennial_bench::stats::median;
use perennial_formats::{Avro, Csv, DeserializationSchema, FormatError, Json, Parquet, SerializationSchema};
use perennial_tests::Report;

use crate::order::{COLUMNS, Order, SCHEMA};

/// Least share of the library's speed.
const SHARE_MIN: f64 = 0.8;

/// Records that are read or written at a time: they stay in the cache, as a connector's batches do.
const RECORDS: i32 = 500;

/// Turns of each side.
const ROUNDS: usize = 400;

fn main() -> Result<ExitCode> {
    let mut bench = Bench { orders: (0..RECORDS).map(Order::new).collect(), report: Report::default() };
    bench.json()?;
    bench.csv()?;
    bench.avro()?;
    bench.parquet()?;
    Ok(bench.report.finish())
}

struct Bench {
    orders: Vec<Order>,
    report: Report,
}

impl Bench {
    fn json(&mut self) -> Result<()> {
        let messages = self.write("JSON", Json::new(), 1, |orders, out| {
            orders.iter().try_for_each(|order| Ok(serde_json::to_writer(&mut *out, order)?))
        })?;
        self.read("JSON", Json::new(), &messages, |out| {
            for message in &messages {
                out.push(serde_json::from_slice(message)?);
            }
            Ok(())
        })
    }

    /// The library reads and writes one file, and the format a message for each record.
    fn csv(&mut self) -> Result<()> {
        let messages = self.write("CSV", Csv::new(), 1, |orders, out| {
            let mut writer = csv::WriterBuilder::new().has_headers(false).from_writer(out);
            orders.iter().try_for_each(|order| writer.serialize(order))?;
            Ok(writer.flush()?)
        })?;
        let file = messages.join(&b'\n');
        self.read("CSV", Csv::new(), &messages, |out| {
            let mut reader = csv::ReaderBuilder::new().has_headers(false).from_reader(&*file);
            Ok(reader.deserialize().try_for_each(|order| order.map(|order| out.push(order)))?)
        })
    }

    /// The library goes straight from bytes to the record and back, which is its quickest way.
    fn avro(&mut self) -> Result<()> {
        let format = Avro::new(SCHEMA).map_err(cause)?;
        let schema = Schema::parse_str(SCHEMA)?;
        let writer = GenericDatumWriter::builder(&schema).build()?;
        let messages = self.write("Avro", format.clone(), 1, |orders, out| {
            Ok(orders.iter().try_for_each(|order| writer.write_ser(out, order).map(drop))?)
        })?;
        let reader = GenericSingleObjectReader::builder().schema(schema.clone()).header(Vec::new()).build()?;
        self.read("Avro", format, &messages, |out| {
            for message in &messages {
                out.push(reader.read_deser(&mut message.as_slice())?);
            }
            Ok(())
        })
    }

    fn parquet(&mut self) -> Result<()> {
        let format = Parquet::new().with_schema(COLUMNS).map_err(cause)?;
        let schema = parse_message_type(COLUMNS)?.into();
        let all = self.orders.len();
        let files = self.write("Parquet", format.clone(), all, |orders, out| columns::write(&schema, orders, out))?;
        let file = Bytes::from(files.concat());
        self.read("Parquet", format, &files, |out| columns::read(file.clone(), out))
    }

    /// Compares the writing of all orders, and gives the format's messages, each of which has `count` orders.
    fn write(
        &mut self,
        name: &str,
        mut format: impl SerializationSchema<Order>,
        count: usize,
        library: impl Fn(&[Order], &mut Vec<u8>) -> Result<()>,
    ) -> Result<Vec<Vec<u8>>> {
        let Self { orders, report } = self;
        let mut write = |orders: &[Order], out: &mut Vec<u8>| format.serialize_all(orders, out).map_err(cause);
        let ours = |out: &mut Vec<u8>| orders.chunks(count).try_for_each(|orders| write(orders, out));
        compare(report, &format!("{name}, written"), |out| library(orders, out), ours)?;
        let message = |orders| {
            let mut message = Vec::new();
            write(orders, &mut message).map(|()| message)
        };
        orders.chunks(count).map(message).collect()
    }

    /// Compares the reading of messages, after a look that both sides find the orders in them.
    fn read(
        &mut self,
        name: &str,
        mut format: impl DeserializationSchema<Order>,
        messages: &[Vec<u8>],
        library: impl Fn(&mut Vec<Order>) -> Result<()>,
    ) -> Result<()> {
        let mut ours = |out: &mut Vec<Order>| {
            messages.iter().try_for_each(|message| format.deserialize(message, out).map_err(cause))
        };
        let mut both = Vec::new();
        library(&mut both)?;
        ours(&mut both)?;
        ensure!(both.iter().eq(self.orders.iter().chain(&self.orders)), "{name} has other orders than were written");
        compare(&mut self.report, &format!("{name}, read"), library, ours)
    }
}

/// Has both sides fill a vector in turns, and adds a row with their speeds.
fn compare<T>(
    report: &mut Report,
    what: &str,
    mut library: impl FnMut(&mut Vec<T>) -> Result<()>,
    mut format: impl FnMut(&mut Vec<T>) -> Result<()>,
) -> Result<()> {
    let mut out = Vec::new();
    let mut rate = |side: &mut dyn FnMut(&mut Vec<T>) -> Result<()>| -> Result<f64> {
        let start = Instant::now();
        out.clear();
        side(&mut out)?;
        black_box(&out);
        Ok(f64::from(RECORDS) / start.elapsed().as_secs_f64())
    };
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        // Neither is always the first.
        rounds.push(if round % 2 == 0 {
            (rate(&mut library)?, rate(&mut format)?)
        } else {
            let ours = rate(&mut format)?;
            (rate(&mut library)?, ours)
        });
    }
    let share = median(rounds.iter().map(|(alone, ours)| ours / alone).collect());
    let (alone, ours) = rounds.into_iter().unzip();
    report.row(
        format!("{what}: share of the library's speed"),
        format!("≥ {:.0} %", SHARE_MIN * 100.0),
        format!("{:.0} % ({:.2} of {:.2} M records/s)", share * 100.0, median(ours) / 1e6, median(alone) / 1e6),
        share >= SHARE_MIN,
    );
    Ok(())
}

fn cause(error: FormatError) -> anyhow::Error {
    anyhow::Error::from_boxed(error.into())
}
