//! A branch that writes running counts by key, without transactions, to a table of `perennial chaos` that fences no writer.
//!
//! A key is a range of consecutive numbers, so its updates end soon. The successor of an attempt does not repair old keys.

use std::collections::BTreeMap;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use perennial::prelude::*;
use perennial::testing::wire;
use perennial::{Lease, WriteMode};

const NUMBERS_PER_KEY: u64 = 1000;

/// Keeps a message within the length that [`wire::receive`] accepts.
const ROWS_PER_MESSAGE: usize = 64;

/// For the connection, and for each message.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A key and its count. A message is a list of rows, and is acknowledged with `null`.
pub type Row = (u64, u64);

/// The table after an input of so many records.
pub fn expected(records: u64) -> impl Iterator<Item = Row> {
    (0..records.div_ceil(NUMBERS_PER_KEY)).map(move |key| (key, NUMBERS_PER_KEY.min(records - key * NUMBERS_PER_KEY)))
}

pub(super) fn add(numbers: &DataStream<u64>, address: &str) {
    let address = address.to_owned();
    let counts = numbers.key_by(|number| *number / NUMBERS_PER_KEY).count().uid("upsert counts");
    counts.sink_to(move |_| Table { address: address.clone(), connection: None }).name("Upserts").uid("upserts");
}

/// Writes under a lease, as the connectors for Elasticsearch and `upsert-kafka` do.
struct Table {
    address: String,
    connection: Option<(BufReader<TcpStream>, Lease)>,
}

impl Sink<Row> for Table {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let socket = TcpStream::connect_timeout(&self.address.parse()?, TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        self.connection = Some((BufReader::new(socket), context.lease(WriteMode::Upsert)));
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<Row>) -> Result<(), UserError> {
        let (connection, lease) = self.connection.as_mut().ok_or("the sink is not open")?;
        let mut latest = BTreeMap::new();
        latest.extend(batch.drain(..));
        for rows in Vec::from_iter(latest).chunks(ROWS_PER_MESSAGE) {
            // A lease does not cover a pause between its check and the write, so nothing else happens in between.
            let mut message = Vec::new();
            wire::send(&mut message, &rows)?;
            lease.wait()?;
            connection.get_mut().write_all(&message)?;
            wire::receive::<()>(&mut *connection)?;
        }
        Ok(())
    }

    fn is_blocking(&self) -> bool {
        true
    }
}
