//! Sinks beside a real server.

mod kills;
mod values;

use std::error::Error;
use std::time::Duration;

use perennial::{AsyncSettings, StreamExecutionEnvironment};
use perennial_test_servers::postgres::Server;
use serde::Serialize;

use super::exactly_once::check_at_submission;
use super::{PostgresLookup, PostgresSink, PostgresSinks};
use crate::DeliveryGuarantee::{self, AtLeastOnce, ExactlyOnce};

#[derive(Debug, Clone, PartialEq, perennial::Record, Serialize)]
struct Visit {
    page: String,
    count: u64,
    tags: Vec<String>,
    at: Option<String>,
}

fn visit(number: u64) -> Visit {
    let at = number.is_multiple_of(2).then(|| format!("2026-12-{:02}T10:00:00Z", number % 28 + 1));
    Visit { page: format!("/{}'\"", number % 7), count: number, tags: vec!["a,b".to_owned(), number.to_string()], at }
}

/// Runs a job that writes these records, in one subtask.
fn write<T: perennial::Record + Serialize>(records: Vec<T>, sink: PostgresSink<T>) -> Result<(), String> {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    env.from_collection(records).sink_to_postgres(sink);
    env.execute("write").map(drop).map_err(|error| text_of(&error))
}

/// The error with its causes.
fn text_of(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {}", text_of(cause)))
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn records_become_rows_and_bad_ones_are_named() {
    let server = Server::start();
    for guarantee in [AtLeastOnce, ExactlyOnce] {
        replaces_and_deletes(&server, guarantee);
        keeps_documents(&server, guarantee);
        names_what_is_refused(&server, guarantee);
        takes_rows_that_are_there(&server, guarantee);
        keeps_keys_apart(&server, guarantee);
    }
    commits_safely(&server);
    sums_by_a_statement(&server);
    looks_up(&server);
    skips_a_host_that_hangs(&server);
    names_the_tables_that_it_cannot_create(&server);
}

/// Each change is valid in the order of arrival, and the last changes are not valid in key order.
#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn changes_that_depend_on_each_other_keep_their_order() {
    const DELETED: Option<i32> = Some(-1);
    let server = Server::start();
    let swap = vec![(2, Some(0)), (1, Some(2)), (2, Some(1)), (3, DELETED), (0, Some(3))];
    let new_parent = vec![(10, None), (9, Some(10)), (2, Some(9)), (1, DELETED)];
    for (constraint, rows, changes, expected) in [
        ("UNIQUE (v)", "(1, 1), (2, 2), (3, 3)", &swap, "0|3\n1|2\n2|1"),
        ("EXCLUDE (v WITH =)", "(1, 1), (2, 2), (3, 3)", &swap, "0|3\n1|2\n2|1"),
        ("FOREIGN KEY (v) REFERENCES t", "(1, NULL), (2, 1), (3, 2)", &new_parent, "2|9\n3|2\n9|10\n10|"),
        (
            "FOREIGN KEY (v) REFERENCES t ON DELETE CASCADE",
            "(1, NULL), (2, 1), (3, 2)",
            &new_parent,
            "2|9\n3|2\n9|10\n10|",
        ),
    ] {
        for guarantee in [AtLeastOnce, ExactlyOnce] {
            server
                .sql(&format!("CREATE TABLE t (k int PRIMARY KEY, v int, {constraint}); INSERT INTO t VALUES {rows}"));
            let sink = || {
                PostgresSink::table(&server.address(), "t", ["k", "v"])
                    .with_key(["k"])
                    .with_deletes(|(_, v): &(i32, Option<i32>)| *v == DELETED)
                    .with_delivery_guarantee(guarantee)
            };
            write(changes.clone(), sink()).unwrap();
            // No order makes the second record valid, and the first one is not written either.
            let error = write(vec![(7, None), (8, Some(1))], sink()).unwrap_err();
            assert!(error.contains("refuses the record k = 8"), "{error}");
            assert_eq!(server.sql("TABLE t ORDER BY k"), expected, "{constraint}");
            server.sql("DROP TABLE t");
        }
    }
}

fn keeps_keys_apart(server: &Server, guarantee: DeliveryGuarantee) {
    const DELETED: i32 = 0;
    server.sql("CREATE EXTENSION IF NOT EXISTS citext");
    let apply = |changes: &[(&str, i32)]| {
        let sink = PostgresSink::table(&server.address(), "keyed", ["k", "v"])
            .with_key(["k"])
            .with_deletes(|(_, v): &(String, i32)| *v == DELETED)
            .with_delivery_guarantee(guarantee);
        write(changes.iter().map(|&(k, v)| (k.to_owned(), v)).collect(), sink)
    };
    server.sql("CREATE TABLE keyed (k citext PRIMARY KEY, v int)");
    apply(&[("a", 1), ("b", 1)]).unwrap();
    apply(&[("a", 2), ("A", DELETED), ("B", 2), ("b", DELETED)]).unwrap();
    for (changes, keys) in
        [(&[("A", 3)][..], "(a), and an upsert has (A)"), (&[("c", 1), ("C", 1)], "(c), and an upsert has (C)")]
    {
        let error = apply(changes).unwrap_err();
        assert!(error.contains(&format!("keyed has the key {keys}")) && error.contains("collation"), "{error}");
    }
    assert_eq!(server.sql("TABLE keyed ORDER BY k"), "a|2\nB|2");
    for (ty, kept, rounded) in [
        ("timestamp(0)", "2025-01-01 00:00:01.000", "2025-01-01 00:00:00.600"),
        ("numeric(5, 1)", "1.30", "1.26"),
        ("date", "2025-01-01 00:00:00", "2025-01-01 10:00:00"),
        ("varchar(2)", "ab", "ab "),
    ] {
        server.sql(&format!("DROP TABLE keyed; CREATE TABLE keyed (k {ty} PRIMARY KEY, v int)"));
        apply(&[(kept, 1)]).unwrap();
        let error = apply(&[(rounded, 2)]).unwrap_err();
        assert!(error.contains("the key column `k` would round"), "{ty}: {error}");
        assert_eq!(server.sql("SELECT v FROM keyed"), "1");
    }
    server.sql("DROP TABLE keyed");
}

#[test]
fn only_upserts_without_deletes_do_without_transactions() {
    let address = "postgresql://me@db/shop";
    let table = || PostgresSink::<(u64,)>::table(address, "t", ["k"]);
    for (sink, expected) in [
        (table(), ExactlyOnce),
        (table().with_key(["k"]), AtLeastOnce),
        (table().with_key(["k"]).with_deletes(|_| true), ExactlyOnce),
        (PostgresSink::statement(address, "SELECT $1"), ExactlyOnce),
        (table().with_delivery_guarantee(AtLeastOnce), AtLeastOnce),
    ] {
        assert_eq!(sink.build().unwrap().guarantee, expected);
    }
}

fn skips_a_host_that_hangs(server: &Server) {
    server.sql("CREATE TABLE second (n int)");
    // The kernel accepts connections, and nobody answers.
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let both = server.address().replace('@', &format!("@{},", frozen.local_addr().unwrap()));
    write(
        vec![1],
        PostgresSink::table(&format!("{both}?connect_timeout=1&target_session_attrs=primary"), "second", ["n"]),
    )
    .unwrap();
    assert_eq!(server.sql("SELECT n FROM second"), "1");
}

fn names_the_tables_that_it_cannot_create(server: &Server) {
    server.sql(
        "DROP TABLE perennial_staged, perennial_commits; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
         CREATE USER etl; CREATE TABLE granted (n int); GRANT INSERT ON granted TO etl",
    );
    let sink = |user: &str| PostgresSink::table(&server.address().replace("postgres:secret", user), "granted", ["n"]);
    let write_as = |user: &str| write(vec![1], sink(user));
    let assert_refused = || {
        let error = write_as("etl").unwrap_err();
        assert!(
            error.contains("perennial_staged and perennial_commits") && error.contains("'at-least-once'"),
            "{error}"
        );
        assert!(check_at_submission(&sink("etl").build().unwrap().config).is_some());
    };
    assert_refused();
    assert!(check_at_submission(&sink("postgres").build().unwrap().config).is_none());
    assert_eq!(server.sql("SELECT count(*), to_regclass('perennial_staged') IS NULL FROM granted"), "0|t");
    write(vec![1], sink("etl").with_delivery_guarantee(AtLeastOnce)).unwrap();
    write_as("postgres").unwrap();
    assert_refused();
    server.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON perennial_staged, perennial_commits TO etl");
    write_as("etl").unwrap();
}

/// A commit survives a crash of the server, and what is safer still is left as it is.
fn commits_safely(server: &Server) {
    server.sql("CREATE TABLE commits (n int, mode text DEFAULT current_setting('synchronous_commit'))");
    server.sql("ALTER TABLE commits ADD idle text DEFAULT current_setting('idle_in_transaction_session_timeout')");
    for (n, mode, expect) in [(1, "off", "on"), (2, "local", "on"), (3, "remote_apply", "remote_apply")] {
        server.sql(&format!("ALTER DATABASE postgres SET synchronous_commit = {mode}"));
        write(vec![n], PostgresSink::table(&server.address(), "commits", ["n"])).unwrap();
        assert_eq!(server.sql(&format!("SELECT mode FROM commits WHERE n = {n}")), expect);
    }
    assert_eq!(server.sql("SELECT DISTINCT idle FROM commits"), "20s", "locks of a lost machine are released");
    server.sql("DROP TABLE commits; ALTER DATABASE postgres RESET synchronous_commit");
}

/// A restart, and a connection that breaks at a `COMMIT`, have records written again.
fn takes_rows_that_are_there(server: &Server, guarantee: DeliveryGuarantee) {
    server.sql("CREATE TABLE events (body json, id int PRIMARY KEY, at timestamptz)");
    let sink =
        || PostgresSink::table(&server.address(), "events", ["id", "at", "body"]).with_delivery_guarantee(guarantee);
    let event = |id: i32| (id, (id % 2 == 0).then_some("2026-12-01T10:00:00Z"), format!("{{\"id\": {id}}}"));
    let events = |ids: std::ops::Range<i32>| {
        ids.map(event).map(|(id, at, body)| (id, at.map(str::to_owned), body)).collect::<Vec<_>>()
    };
    write(events(0..50), sink()).unwrap();
    write(events(20..100), sink()).unwrap();
    assert_eq!(server.sql("SELECT count(*), sum(id) FROM events"), "100|4950");
    let mut others = events(90..110);
    others[5].2 = "{}".to_owned();
    let error = write(others, sink()).unwrap_err();
    assert!(error.contains("the record id = 95: duplicate key value"), "{error}");
    server.sql("DROP TABLE events");
}

fn looks_up(server: &Server) {
    #[derive(serde::Deserialize)]
    struct City {
        name: String,
    }
    server.sql(
        "CREATE TABLE cities (id int, name text); INSERT INTO cities VALUES (1, 'Bern'), (2, 'Rome'), (2, 'Roma')",
    );
    let query = "SELECT name FROM cities WHERE id = $1 ORDER BY name -- all of them;\n";
    let cities = PostgresLookup::new(&server.address(), query).with_cache(2, Duration::from_secs(60)).join(
        |number: &u64| number % 4,
        |number, cities: &[City]| cities.iter().map(|city| (number, city.name.clone())).collect::<Vec<_>>(),
    );
    let env = StreamExecutionEnvironment::local();
    let found = env.from_collection(0..8_u64).ordered_wait(AsyncSettings::new(Duration::from_secs(60)), cities);
    let mut found = found.execute_and_collect().unwrap();
    found.sort();
    let expect = [(1, "Bern"), (2, "Roma"), (2, "Rome"), (5, "Bern"), (6, "Roma"), (6, "Rome")];
    assert_eq!(found, expect.map(|(number, city)| (number, city.to_owned())));

    let cities = PostgresLookup::new(&server.address(), "SELECT nam FROM cities WHERE id = $1;")
        .join(|number: &u64| *number, |_, _: &[City]| Vec::<u64>::new());
    let env = StreamExecutionEnvironment::local();
    let asked = env.from_collection([1]).ordered_wait(AsyncSettings::new(Duration::from_secs(60)), cities);
    let error = text_of(&asked.execute_and_collect().unwrap_err());
    assert!(
        error.contains("refuses the statement `SELECT row_to_json") && error.contains("SELECT nam FROM"),
        "{error}"
    );
}

fn replaces_and_deletes(server: &Server, guarantee: DeliveryGuarantee) {
    server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.visits (id serial, page text PRIMARY KEY, count int, tags text[], at timestamptz)",
    );
    let sink = PostgresSink::table(&server.address(), "shop.visits", ["page", "count", "tags", "at"])
        .with_key(["page"])
        .with_deletes(|visit: &Visit| visit.count.is_multiple_of(5))
        .with_batch_size(10)
        .with_delivery_guarantee(guarantee);
    write((0..100).map(visit).collect(), sink).unwrap();
    // The last of each page are 93 to 99, of which 95 removes its row.
    let rows = server
        .sql("SET timezone = 'UTC'; SELECT page, count, tags[1], tags[2], at::date FROM shop.visits ORDER BY count");
    let expect = [93, 94, 96, 97, 98, 99].map(|number| {
        let Visit { page, count, at, .. } = visit(number);
        let date = at.map(|at| at.split('T').next().unwrap().to_owned()).unwrap_or_default();
        format!("{page}|{count}|a,b|{number}|{date}")
    });
    assert_eq!(rows.lines().collect::<Vec<_>>(), expect);
    server.sql("DROP SCHEMA shop CASCADE");
}

/// JSON that a record has as text is no text in the table.
fn keeps_documents(server: &Server, guarantee: DeliveryGuarantee) {
    server.sql("CREATE DOMAIN document AS jsonb; CREATE TABLE bodies (id int, body jsonb, same document, text text, tags int[])");
    let sink = PostgresSink::table(&server.address(), "bodies", ["id", "body", "same", "text", "tags"])
        .with_delivery_guarantee(guarantee);
    let bodies = [r#"{"a": 1.10}"#, "{}", "[1]", "late"].map(str::to_owned);
    let rows = (0..).zip(bodies).map(|(id, body)| (id, body.clone(), body.clone(), body, "{}".to_owned()));
    write(rows.collect::<Vec<(i32, _, _, _, _)>>(), sink).unwrap();
    assert_eq!(
        server.sql("SELECT body, body = same, text, tags FROM bodies ORDER BY id"),
        "{\"a\": 1.10}|t|{\"a\": 1.10}|{}\n{}|t|{}|{}\n[1]|t|[1]|{}\n\"late\"|t|late|{}"
    );
    server.sql("DROP TABLE bodies; DROP DOMAIN document");
}

fn names_what_is_refused(server: &Server, guarantee: DeliveryGuarantee) {
    server.sql("CREATE TABLE short (id int PRIMARY KEY, name varchar(3) NOT NULL)");
    let sink = |columns: [&str; 2], key: &[&str]| {
        PostgresSink::table(&server.address(), "short", columns)
            .with_key(key.iter().copied())
            .with_delivery_guarantee(guarantee)
    };
    let with = |bad: Option<&str>| -> Vec<_> {
        (0..50).map(|id| (id, if id == 33 { bad.map(str::to_owned) } else { Some("abc".to_owned()) })).collect()
    };
    let refused = |records, sink| {
        let error = write(records, sink).unwrap_err();
        assert!(!error.contains("secret"), "{error}");
        error.split_once(" refuses ").map(|(_, text)| text.to_owned()).unwrap_or(error)
    };
    let advice = crate::limits::SERVER_ONLY;
    assert_eq!(
        refused(with(Some("long")), sink(["id", "name"], &["id"])),
        format!("the record id = 33: value too long for type character varying(3) (SQLSTATE 22001){advice}")
    );
    assert_eq!(
        refused(with(None), sink(["id", "name"], &[])),
        "the record {\"id\":33,\"name\":null}: null value in column \"name\" of relation \"short\" violates not-null \
         constraint (SQLSTATE 23502)"
            .to_owned()
            + advice
    );
    let no_key = refused(Vec::new(), sink(["id", "name"], &["name"]));
    assert!(no_key.starts_with("the statement: there is no unique or exclusion constraint"), "{no_key}");
    let no_column = refused(Vec::new(), sink(["id", "nam"], &[]));
    assert!(no_column.contains("column \"nam\"") && no_column.ends_with("(SQLSTATE 42703)"), "{no_column}");
    assert_eq!(server.sql("SELECT count(*) FROM short"), "0");
    server.sql("DROP TABLE short; DROP TABLE IF EXISTS perennial_staged");
}

fn sums_by_a_statement(server: &Server) {
    server.sql("CREATE TABLE totals (page text PRIMARY KEY, count bigint)");
    let sink = PostgresSink::statement(
        &server.address(),
        "INSERT INTO totals AS total (page, count)
         SELECT visit ->> 'page', sum((visit ->> 'count')::bigint) FROM json_array_elements($1::json) AS visit GROUP BY 1
         ON CONFLICT (page) DO UPDATE SET count = total.count + excluded.count",
    );
    write((0..1000).map(visit).collect(), sink.with_batch_size(64).with_delivery_guarantee(ExactlyOnce)).unwrap();
    assert_eq!(server.sql("SELECT count(*), sum(count) FROM totals"), format!("7|{}", (0..1000).sum::<u64>()));
}

/// None of these sinks is run: nothing is dialled, whatever the checks let pass.
#[test]
fn what_cannot_work_is_refused_before_the_job_starts() {
    let problem = |sink: PostgresSink<(u64, u64)>| sink.build().err().unwrap();
    let table = |columns: &[&str]| PostgresSink::table("postgresql://me:secret@db/shop", "t", columns.iter().copied());
    assert_eq!(problem(table(&[])), "no columns of t are specified");
    assert!(problem(table(&["a"]).with_key(["b"])).contains("the key column `b` is not one of"));
    assert!(problem(table(&["a"]).with_deletes(|_| true)).contains("deleting rows needs a key"));
    let error = problem(PostgresSink::table("postgresql://me:secret@db:port/shop", "t", ["a"]));
    assert!(error.contains("the address is not of the form") && !error.contains("secret"), "{error}");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_certificate_that_nobody_vouches_for_is_refused_at_once() {
    let mut server = Server::start();
    server.sql("CREATE TABLE numbers (n int)");
    let address = server.listen_with_tls();
    let write_to = |address: &str| write(vec![1_u64, 2], PostgresSink::table(address, "numbers", ["n"]));
    let error = write_to(&address).unwrap_err();
    assert!(error.contains("is not available: error performing TLS handshake: invalid peer certificate"), "{error}");
    for mode in ["require", "verify-ca", "verify-full"] {
        let error = write_to(&format!("{address}?sslmode={mode}")).unwrap_err();
        assert!(error.contains("invalid peer certificate"), "{error}");
    }
    write_to(&format!("{address}?sslmode=disable")).unwrap();
    assert_eq!(server.sql("SELECT sum(n) FROM numbers"), "3");
}
