//! The tables of a job in a server, with default options.

use std::time::Duration;

use perennial_kafka::Cluster;
use perennial_kafka::producer::complete_markers;
use perennial_test_servers::iceberg::{Java, Reader, Table};
use perennial_test_servers::{kafka, mysql, opensearch, postgres};
use serde_json::Value;
use tempfile::TempDir;

use super::history::{Change, Event};
use super::jobs::ACCOUNTS;
use super::run::{from_json, to_json};
use super::scenario::Scenario;
use crate::connectors::table;
use crate::differential::jdbc;

/// The connectors through which the servers below are read and written.
pub(super) const SOURCES: [&str; 5] = ["kafka", "upsert-kafka", "jdbc", "postgres-cdc", "mysql-cdc"];
pub(super) const SINKS: [&str; 5] = ["kafka", "upsert-kafka", "jdbc", "opensearch", "iceberg"];

const KAFKA_TIMEOUT: Duration = Duration::from_secs(60);

/// `table` is a table of the script, and `name` what one run has for it in the server. `source`, `names` and `sink` give options.
pub(super) trait Server: Sync {
    /// Whether a connector reads this input from the server.
    fn has(&self, _table: &str) -> bool {
        false
    }

    fn create_source(&self, name: &str) {
        panic!("no connector reads {name}");
    }

    fn source(&self, _table: &str, name: &str) -> String {
        panic!("no connector reads {name}");
    }

    fn write(&self, name: &str, _changes: &[Change]) {
        panic!("no connector reads {name}");
    }

    /// Without them, only a replay of the same upserts is exact.
    fn has_transactions(&self) -> bool {
        true
    }

    /// A table for lookups.
    fn names(&self) -> Option<String> {
        None
    }

    fn create_sink(&self, name: &str, scenario: &Scenario<'_>);

    fn sink(&self, name: &str, scenario: &Scenario<'_>) -> String;

    /// The committed rows, as `a|b|c`.
    fn rows(&self, name: &str, scenario: &Scenario<'_>) -> Vec<String>;
}

pub(super) struct Kafka(&'static kafka::Broker);

impl Kafka {
    pub(super) fn start() -> Self {
        Self(kafka::broker())
    }

    fn cluster(&self) -> Cluster {
        Cluster::new(vec![self.0.address.clone()], Default::default()).making_topics()
    }

    fn topic(&self, name: &str, has_key: bool) -> String {
        let connector = if has_key {
            "'upsert-kafka', 'key.format' = 'json'"
        } else {
            "'kafka', 'scan.startup.mode' = 'earliest-offset'"
        };
        format!(
            "'connector' = {connector}, 'value.format' = 'json', 'topic' = '{name}', 'properties.bootstrap.servers' = '{}'",
            self.0.address
        )
    }
}

impl Server for Kafka {
    fn has(&self, _: &str) -> bool {
        true
    }

    fn create_source(&self, name: &str) {
        self.cluster().persist(KAFKA_TIMEOUT, |cluster| cluster.partitions(name)).unwrap();
    }

    fn source(&self, table: &str, name: &str) -> String {
        self.topic(name, table == ACCOUNTS)
    }

    fn write(&self, name: &str, changes: &[Change]) {
        let records = changes.iter().map(|Change { id, new, .. }| {
            let value = new.map_or("CAST(NULL AS STRING)".to_owned(), |new| format!("'{}'", to_json(new)));
            format!(r#"('{{"id":{id}}}', {value})"#)
        });
        table(&format!(
            "CREATE TABLE t (k STRING, v STRING) WITH ('connector' = 'kafka', 'topic' = '{name}', 'properties.bootstrap.servers' = '{}',
                'key.format' = 'raw', 'key.fields' = 'k', 'value.format' = 'raw', 'value.fields-include' = 'EXCEPT_KEY',
                'sink.delivery-guarantee' = 'at-least-once', 'sink.parallelism' = '1');
            INSERT INTO t VALUES {}",
            self.0.address,
            Vec::from_iter(records).join(", ")
        ));
    }

    fn create_sink(&self, name: &str, _: &Scenario<'_>) {
        self.create_source(name);
    }

    fn sink(&self, name: &str, scenario: &Scenario<'_>) -> String {
        self.topic(name, scenario.takes_changes)
    }

    fn rows(&self, name: &str, scenario: &Scenario<'_>) -> Vec<String> {
        // Kafka confirms a commit before every partition has its marker.
        let mut cluster = self.cluster();
        assert!((0..100).any(|_| complete_markers(&mut cluster, name, KAFKA_TIMEOUT, |_| true).unwrap()));
        let key = if scenario.takes_changes { ", PRIMARY KEY (a, b) NOT ENFORCED" } else { "" };
        table(&format!(
            "CREATE TABLE t (a STRING, b STRING, c STRING{key}) WITH ({}, 'scan.bounded.mode' = 'latest-offset'); SELECT * FROM t",
            self.sink(name, scenario)
        ))
    }
}

const NAMES: &str = "CREATE TABLE all_names (k INT PRIMARY KEY, name TEXT);
    INSERT INTO all_names VALUES (0, 'zero'), (1, 'one'), (2, 'two'), (3, 'three'), (4, 'four')";

fn create_input(name: &str) -> String {
    format!("CREATE TABLE {name} (id INT PRIMARY KEY, k INT, v INT, ms BIGINT)")
}

fn create_output(name: &str, scenario: &Scenario<'_>) -> String {
    let key = if scenario.takes_changes { ", PRIMARY KEY (a, b)" } else { "" };
    format!("CREATE TABLE {name} (a VARCHAR(40), b VARCHAR(40), c VARCHAR(40){key})")
}

fn statements(name: &str, changes: &[Change]) -> String {
    let statement = |Change { id, old, new }: &Change| match (old, new) {
        (_, None) => format!("DELETE FROM {name} WHERE id = {id}"),
        (None, Some(Event { k, v, ms, .. })) => format!("INSERT INTO {name} VALUES ({id}, {k}, {v}, {ms})"),
        (Some(_), Some(Event { k, v, ms, .. })) => {
            format!("UPDATE {name} SET k = {k}, v = {v}, ms = {ms} WHERE id = {id}")
        }
    };
    Vec::from_iter(changes.iter().map(statement)).join("; ")
}

fn lines(text: &str) -> Vec<String> {
    text.lines().map(str::to_owned).collect()
}

pub(super) struct Postgres(postgres::Server);

impl Postgres {
    pub(super) fn start() -> Self {
        let server = postgres::Server::start_logical();
        // A lookup takes long enough to be in flight at the next disturbance.
        server.sql(&format!("{NAMES}; CREATE VIEW names AS SELECT k, name FROM all_names, pg_sleep(0.02)"));
        Self(server)
    }
}

impl Server for Postgres {
    fn has(&self, table: &str) -> bool {
        table == ACCOUNTS
    }

    fn create_source(&self, name: &str) {
        let free_slots = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active";
        self.0.sql(&format!("{free_slots}; {}; ALTER TABLE {name} REPLICA IDENTITY FULL", create_input(name)));
    }

    fn source(&self, _: &str, name: &str) -> String {
        format!(
            "'connector' = 'postgres-cdc', 'hostname' = '{}', 'username' = 'postgres', 'database-name' = 'postgres',
            'schema-name' = 'public', 'table-name' = '{name}', 'slot.name' = '{name}'",
            self.0.directory().display()
        )
    }

    fn write(&self, name: &str, changes: &[Change]) {
        self.0.sql(&statements(name, changes));
    }

    fn names(&self) -> Option<String> {
        Some(jdbc(&self.0, "names"))
    }

    fn create_sink(&self, name: &str, scenario: &Scenario<'_>) {
        self.0.sql(&create_output(name, scenario));
    }

    fn sink(&self, name: &str, _: &Scenario<'_>) -> String {
        jdbc(&self.0, name)
    }

    fn rows(&self, name: &str, _: &Scenario<'_>) -> Vec<String> {
        lines(&self.0.sql(&format!("SELECT * FROM {name}")))
    }
}

pub(super) struct MySql(mysql::Server);

impl MySql {
    pub(super) fn start() -> Self {
        let server = mysql::Server::mysql();
        server.sql(NAMES);
        Self(server)
    }

    fn table(&self, name: &str) -> String {
        format!("'username' = 'etl', 'password' = '{}', 'table-name' = '{name}'", mysql::PASSWORD)
    }

    fn jdbc(&self, name: &str) -> String {
        format!("'connector' = 'jdbc', 'url' = 'jdbc:mysql://{}/shop', {}", self.0.address(), self.table(name))
    }
}

impl Server for MySql {
    fn has(&self, table: &str) -> bool {
        table == ACCOUNTS
    }

    fn create_source(&self, name: &str) {
        self.0.sql(&create_input(name));
    }

    fn source(&self, _: &str, name: &str) -> String {
        let (host, port, table) = (self.0.address().ip(), self.0.address().port(), self.table(name));
        format!(
            "'connector' = 'mysql-cdc', 'hostname' = '{host}', 'port' = '{port}', 'database-name' = 'shop', {table}"
        )
    }

    fn write(&self, name: &str, changes: &[Change]) {
        self.0.sql(&statements(name, changes));
    }

    fn names(&self) -> Option<String> {
        Some(self.jdbc("all_names"))
    }

    fn create_sink(&self, name: &str, scenario: &Scenario<'_>) {
        self.0.sql(&create_output(name, scenario));
    }

    fn sink(&self, name: &str, _: &Scenario<'_>) -> String {
        self.jdbc(name)
    }

    fn rows(&self, name: &str, _: &Scenario<'_>) -> Vec<String> {
        lines(&self.0.sql(&format!("SELECT * FROM {name}")))
    }
}

pub(super) struct OpenSearch(opensearch::Server);

impl OpenSearch {
    pub(super) fn start() -> Self {
        Self(opensearch::Server::start())
    }
}

impl Server for OpenSearch {
    fn has_transactions(&self) -> bool {
        false
    }

    fn create_sink(&self, name: &str, _: &Scenario<'_>) {
        self.0.request("PUT", name, r#"{"mappings": {"dynamic": false}}"#);
    }

    fn sink(&self, name: &str, _: &Scenario<'_>) -> String {
        format!("'connector' = 'opensearch', 'hosts' = '{}', 'index' = '{name}'", self.0.url())
    }

    fn rows(&self, name: &str, _: &Scenario<'_>) -> Vec<String> {
        self.0.request("POST", &format!("{name}/_refresh"), "");
        let found: Value =
            serde_json::from_str(&self.0.request("GET", &format!("{name}/_search?size=9999"), "")).unwrap();
        let hits = found.pointer("/hits/hits").and_then(Value::as_array).unwrap();
        hits.iter().map(|hit| hit.get("_source").and_then(from_json).unwrap()).collect()
    }
}

pub(super) struct Iceberg {
    warehouse: TempDir,
    reader: Java,
}

impl Iceberg {
    pub(super) fn start() -> Self {
        Self { warehouse: tempfile::tempdir().unwrap(), reader: Java::start() }
    }
}

impl Server for Iceberg {
    fn create_sink(&self, name: &str, scenario: &Scenario<'_>) {
        let key = if scenario.takes_changes { ", PRIMARY KEY (a, b) NOT ENFORCED" } else { "" };
        table(&format!(
            "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = '{}');
            CREATE TABLE lake.db.{name} (a STRING, b STRING, c STRING{key})",
            self.warehouse.path().display()
        ));
    }

    fn sink(&self, name: &str, _: &Scenario<'_>) -> String {
        format!(
            "'connector' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = '{}', 'catalog-database' = 'db', 'catalog-table' = '{name}'",
            self.warehouse.path().display()
        )
    }

    fn rows(&self, name: &str, _: &Scenario<'_>) -> Vec<String> {
        self.reader.rows(&Table::in_hadoop_catalog(self.warehouse.path(), &format!("db.{name}")), "*")
    }
}
