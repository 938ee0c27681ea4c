//! A table of PostgreSQL: a real server, which all sequences share.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Mutex;
use std::time::Duration;

use perennial::prelude::*;
use perennial_connectors::prelude::*;
use perennial_test_servers::postgres::Server;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_postgres::{Client, NoTls};

use super::target::Target;

/// What PostgreSQL calls the socket in its directory.
const SOCKET: &str = ".s.PGSQL.5432";

/// A server for any number of sequences, and a connection to look at it for each that runs.
pub(crate) struct Database {
    server: Server,
    observers: Mutex<Vec<Observer>>,
}

struct Observer {
    client: Client,
    runtime: Runtime,
}

impl Database {
    pub(crate) fn start() -> Self {
        let server = Server::start();
        server.sql(
            "CREATE TABLE plain (sequence bigint, number bigint); CREATE INDEX ON plain (sequence);
             CREATE TABLE keyed (sequence bigint, number bigint, PRIMARY KEY (sequence, number));",
        );
        Self { server, observers: Mutex::default() }
    }

    /// The socket of the server, whose directory is in its address.
    fn socket(&self) -> String {
        let address = self.server.address();
        let directory = address.split(['@', '/']).find(|part| part.starts_with("%2F")).unwrap();
        format!("{}/{SOCKET}", directory.replace("%2F", "/"))
    }

    fn observer(&self) -> Observer {
        if let Some(free) = self.observers.lock().unwrap().pop() {
            return free;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (client, connection) = runtime.block_on(tokio_postgres::connect(&self.server.address(), NoTls)).unwrap();
        // It ends with the client.
        runtime.spawn(async { drop(connection.await) });
        Observer { client, runtime }
    }
}

impl Observer {
    fn numbers(&self, query: &str) -> Vec<i64> {
        let rows = self.runtime.block_on(self.client.query(query, &[])).unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }
}

/// The rows of one sequence.
pub(crate) struct Postgres<'a> {
    database: &'a Database,
    observer: Option<Observer>,
    sequence: i64,
    has_key: bool,
    /// Where each cluster finds the server, until it is dead.
    doors: TempDir,
    life: Cell<u32>,
}

impl<'a> Postgres<'a> {
    pub(crate) fn new(database: &'a Database, has_key: bool) -> Self {
        // A number that no sequence had before, be it the same with an act less.
        static SEQUENCES: std::sync::atomic::AtomicI64 = std::sync::atomic::AtomicI64::new(0);
        let sequence = SEQUENCES.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (observer, doors) = (Some(database.observer()), TempDir::new().unwrap());
        Self { database, observer, sequence, has_key, doors, life: Cell::new(0) }
    }

    fn table(&self) -> &'static str {
        if self.has_key { "keyed" } else { "plain" }
    }

    fn name(&self) -> String {
        format!("sequence-{}-{}", self.sequence, self.life.get())
    }
}

impl Target for Postgres<'_> {
    fn write(&self, numbers: &DataStream<u64>, _accepts_loss: bool) {
        let door = self.doors.path().join(self.life.get().to_string());
        if !door.exists() {
            fs::create_dir(&door).unwrap();
            symlink(self.database.socket(), door.join(SOCKET)).unwrap();
        }
        let door = door.display().to_string().replace('/', "%2F");
        let address = format!("postgresql://postgres:secret@{door}/postgres?application_name={}", self.name());
        let sink = PostgresSink::table(&address, self.table(), ["sequence", "number"]);
        let sink = if self.has_key { sink.with_key(["sequence", "number"]) } else { sink };
        let sequence = self.sequence;
        let rows = numbers.map(move |number| (sequence, number as i64));
        rows.sink_to_postgres(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce)).uid("out");
    }

    fn committed(&mut self) -> Vec<u64> {
        let query = format!("SELECT number FROM {} WHERE sequence = {}", self.table(), self.sequence);
        self.observer.iter().flat_map(|observer| observer.numbers(&query)).map(|number| number as u64).collect()
    }

    fn cut_off(&mut self) -> bool {
        fs::remove_dir_all(self.doors.path().join(self.life.get().to_string())).unwrap();
        let of = format!("FROM pg_stat_activity WHERE application_name = '{}'", self.name());
        let observer = self.observer.as_ref().unwrap();
        observer.numbers(&format!("SELECT pg_terminate_backend(pid)::int::bigint {of}"));
        while !observer.numbers(&format!("SELECT pid::bigint {of}")).is_empty() {
            std::thread::sleep(Duration::from_micros(200));
        }
        self.life.set(self.life.get() + 1);
        true
    }

    fn replaces(&self) -> bool {
        self.has_key
    }
}

impl Drop for Postgres<'_> {
    fn drop(&mut self) {
        self.database.observers.lock().unwrap().extend(self.observer.take());
    }
}
