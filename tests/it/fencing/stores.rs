//! Tables `(k, n)` in each kind of store. The job's database users have rights only on their rows.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use perennial_kafka::connection::Dial;
use perennial_kafka::records::Record;
use perennial_kafka::{Consumer, ConsumerOptions, Event, Start};
use perennial_test_servers::{kafka, mysql, opensearch, postgres};
use perennial_types::JobId;
use serde_json::Value;

pub(super) type Rows = BTreeMap<u64, u64>;

/// The consumer fetches in the background, so a read only collects what has arrived.
const FETCH_WAIT: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Fenced,
    Leased,
    /// Gets the input rows, and is aggregated when it is read.
    Appending,
}

pub(super) struct Store {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The `WITH` clause of its table.
    pub(super) options: String,
    pub(super) read: Box<dyn FnMut() -> Result<Rows>>,
}

fn jdbc(url: &str, name: &str) -> String {
    format!(
        "'connector' = 'jdbc', 'url' = 'jdbc:{url}', 'table-name' = '{name}', 'username' = '{name}', \
         'password' = 'secret', 'sink.buffer-flush.interval' = '50 ms', 'sink.delivery-guarantee' = 'at-least-once'"
    )
}

fn parse(lines: &str) -> Result<Rows> {
    lines.lines().filter_map(|line| line.split_once('|')).map(|(k, n)| Ok((k.parse()?, n.parse()?))).collect()
}

pub(super) fn in_postgres(server: &postgres::Server, kind: Kind) -> Store {
    let (name, key, query) = match kind {
        Kind::Fenced => ("postgres_fenced", "PRIMARY KEY", "SELECT * FROM postgres_fenced".to_owned()),
        Kind::Leased => ("postgres_leased", "PRIMARY KEY", "SELECT * FROM postgres_leased".to_owned()),
        Kind::Appending => ("postgres_appending", "", super::aggregate("postgres_appending")),
    };
    let mut session = server.session();
    session.sql(&format!(
        "CREATE TABLE {name} (k bigint {key}, n bigint); CREATE USER {name} PASSWORD 'secret';
        GRANT SELECT, INSERT, UPDATE, DELETE ON {name} TO PUBLIC; REVOKE CREATE ON SCHEMA public FROM PUBLIC"
    ));
    if kind == Kind::Leased {
        // Under another role, a user cannot end its own sessions.
        session.sql(&format!("CREATE ROLE other ROLE {name}; ALTER USER {name} SET role = other"));
    }
    // The server escapes and cuts this name, which must not look like a pooler's.
    let application = "größe-".repeat(12);
    let options =
        jdbc(&format!("{}?ApplicationName={application}", server.address().replace("postgres:secret@", "")), name);
    Store { name, kind, options, read: Box::new(move || parse(&session.sql(&query))) }
}

fn in_mysql(name: &'static str, server: mysql::Server) -> Store {
    server.sql(&format!(
        "CREATE TABLE {name} (k bigint PRIMARY KEY, n bigint); CREATE USER {name} IDENTIFIED BY 'secret';
        GRANT SELECT, INSERT, UPDATE, DELETE ON {name} TO {name}"
    ));
    let options = jdbc(&format!("mysql://{}/shop", server.address()), name);
    let read = Box::new(move || parse(&server.sql(&format!("SELECT * FROM {name}"))));
    Store { name, kind: Kind::Fenced, options, read }
}

fn in_kafka() -> Result<Store> {
    let (address, topic) = (&kafka::broker().address, format!("fencing-{}", JobId::random()));
    kafka::broker().make_topic(&topic, 1 << 20);
    let options = format!(
        "'connector' = 'upsert-kafka', 'properties.bootstrap.servers' = '{address}', 'topic' = '{topic}', \
         'key.format' = 'csv', 'value.format' = 'csv', 'value.fields-include' = 'EXCEPT_KEY'"
    );
    let consumer =
        Consumer::new(vec![address.clone()], Dial::default(), vec![topic], ConsumerOptions::default(), || {})?;
    let mut latest = BTreeMap::<String, Option<String>>::new();
    let read = move || -> Result<Rows> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        let mut apply =
            |record: Record<'_>| _ = latest.insert(text(record.key.unwrap_or_default()), record.value.map(text));
        while let Some(event) = consumer.wait(FETCH_WAIT)? {
            if let Event::Partitions(found) = event {
                consumer.assign(found.into_iter().map(|partition| (partition, Start::Earliest)));
            } else if let Event::Fetched(mut fetched) = event {
                while fetched.read_batch(&mut Vec::new(), &mut apply)? {}
            }
        }
        latest.iter().filter_map(|(k, n)| Some((k, n.as_ref()?))).map(|(k, n)| Ok((k.parse()?, n.parse()?))).collect()
    };
    Ok(Store { name: "in_kafka", kind: Kind::Leased, options, read: Box::new(read) })
}

fn in_opensearch() -> Store {
    let server = opensearch::Server::start();
    let options = format!(
        "'connector' = 'opensearch', 'hosts' = '{}', 'index' = 'totals', 'sink.bulk-flush.interval' = '50 ms', \
         'sink.delivery-guarantee' = 'at-least-once'",
        server.url()
    );
    let read = move || -> Result<Rows> {
        server.request("POST", "totals/_refresh", "");
        let response: Value = serde_json::from_str(&server.request("GET", "totals/_search?size=10000", ""))?;
        let hits = response.pointer("/hits/hits").and_then(Value::as_array).context("no index")?;
        let row = |hit: &Value| hit.pointer("/_source/k")?.as_u64().zip(hit.pointer("/_source/n")?.as_u64());
        hits.iter().map(|hit| row(hit).context("a document lacks a field")).collect()
    };
    Store { name: "in_opensearch", kind: Kind::Leased, options, read: Box::new(read) }
}

/// Starts the servers of all stores but PostgreSQL.
pub(super) fn in_other_servers() -> Result<[Store; 4]> {
    Ok([
        in_mysql("in_mysql", mysql::Server::mysql()),
        in_mysql("in_mariadb", mysql::Server::mariadb()),
        in_kafka()?,
        in_opensearch(),
    ])
}
