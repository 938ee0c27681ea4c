//! Indices in OpenSearch. The cases share one server, because it takes seconds to start.

use perennial_test_servers::opensearch::Server;
use serde_json::Value;

use super::{COUNTS, NUMBERS, assert_fails, has_rows, table};

/// Declares `numbers`, and the sink `t`.
fn declare(server: &Server, columns: &str, options: &str) -> String {
    format!(
        "{NUMBERS} CREATE TABLE t ({columns}) WITH ('connector' = 'opensearch', 'hosts' = '{}', {options});",
        server.url()
    )
}

/// `INDEX/ID SOURCE` of each document, sorted.
fn documents(server: &Server, indices: &str) -> Vec<String> {
    server.request("POST", &format!("{indices}/_refresh"), "");
    let response: Value =
        serde_json::from_str(&server.request("GET", &format!("{indices}/_search?size=1000"), "")).unwrap();
    let line = |hit: &Value| {
        format!("{}/{} {}", hit["_index"].as_str().unwrap(), hit["_id"].as_str().unwrap(), hit["_source"])
    };
    let mut lines = Vec::from_iter(response.pointer("/hits/hits").unwrap().as_array().unwrap().iter().map(line));
    lines.sort();
    lines
}

const KEYED: &str = "k INT PRIMARY KEY NOT ENFORCED";
const IGNORE: &str = "'failure-handler' = 'ignore', 'sink.bulk-flush.backoff.max-retries' = '1'";
const AT_LEAST_ONCE: &str = "'sink.delivery-guarantee' = 'at-least-once'";
const ONE_BY_ONE: &str = "'sink.bulk-flush.max-actions' = '1'";

#[test]
#[ignore = "needs OpenSearch; tests/run runs it"]
fn opensearch_has_the_result_or_the_job_fails() {
    let server = Server::start_with_modules(&["ingest-common", "lang-painless"]);
    changes_are_applied_by_key(&server);
    values_stay_data(&server);
    large_requests_are_split(&server);
    failures_name_the_document(&server);
    existing_documents_are_found(&server);
    documents_that_a_pipeline_rejects_are_skipped(&server);
    valid_documents_are_never_skipped(&server);
    a_duplicate_key_costs_only_its_document(&server);
}

fn existing_documents_are_found(server: &Server) {
    server.request("PUT", "used-2020/_doc/1?refresh=true", "{}");
    server.request("PUT", "empty", "{}");
    let hosts = format!("http://127.0.0.1:1;{}", server.url());
    for (index, expected) in [("used-2020", true), ("used-{now()|yyyy}", true), ("empty", false), ("missing", false)] {
        let found = has_rows(&[("connector", "opensearch"), ("hosts", &hosts), ("index", index)]);
        assert_eq!(found, Some(expected), "{index}");
    }
    assert_eq!(has_rows(&[("connector", "opensearch"), ("hosts", "http://127.0.0.1:1"), ("index", "empty")]), None);
}

fn changes_are_applied_by_key(server: &Server) {
    let columns = format!("{KEYED}, n BIGINT");
    let counts = declare(server, &columns, &format!("'index' = 'counts', {AT_LEAST_ONCE}"));
    table(&format!("{counts} INSERT INTO t {COUNTS}"));
    table(&format!(
        "{} INSERT INTO t VALUES (0, 5)",
        declare(server, &format!("{KEYED}, other INT"), "'index' = 'counts'")
    ));
    assert_eq!(documents(server, "counts"), [r#"counts/0 {"k":0,"n":33,"other":5}"#, r#"counts/2 {"k":2,"n":33}"#]);

    let maps = declare(server, &format!("{KEYED}, m MAP<STRING, INT>"), "'index' = 'maps'");
    table(&format!("{maps} INSERT INTO t SELECT 1, MAP['old', 1]; INSERT INTO t SELECT 1, MAP['new', 2]"));
    assert_eq!(documents(server, "maps"), [r#"maps/1 {"k":1,"m":{"new":2}}"#]);

    let log = tempfile::NamedTempFile::with_prefix("changes").unwrap();
    let changes = [
        r#"{"op": "c", "after": {"k": 1, "n": 1}}"#,
        r#"{"op": "c", "after": {"k": 2, "n": 1}}"#,
        r#"{"op": "u", "before": {"k": 1, "n": 1}, "after": {"k": 1, "n": 2}}"#,
        r#"{"op": "d", "before": {"k": 2, "n": 1}}"#,
    ];
    std::fs::write(&log, changes.join("\n")).unwrap();
    server.request("PUT", "moved-1/_doc/1", "{}");
    table(&format!(
        "{} CREATE TABLE changes ({columns}) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');
        INSERT INTO t SELECT * FROM changes",
        declare(server, &columns, &format!("'index' = 'moved-{{n}}', {ONE_BY_ONE}")),
        log.path().display()
    ));
    assert_eq!(documents(server, "moved-*"), [r#"moved-2/1 {"k":1,"n":2}"#]);
}

fn values_stay_data(server: &Server) {
    let pairs = declare(server, "a STRING, b STRING, PRIMARY KEY (a, b) NOT ENFORCED", "'index' = 'pairs'");
    table(&format!(r#"{pairs} INSERT INTO t VALUES ('x_y', 'z'), ('x', 'y_z'), ('x\', 'y_z'), ('"}}', '/ä?')"#));
    let ids = Vec::from_iter(documents(server, "pairs").iter().map(|line| line.split(' ').next().unwrap().to_owned()));
    assert_eq!(ids, [r#"pairs/"}_/ä?"#, r"pairs/x\\_y_z", r"pairs/x\_y_z", "pairs/x_y_z"]);

    let dated = declare(
        server,
        "s STRING, d DATE, ts TIMESTAMP_LTZ(3)",
        &format!("'index' = '{{s}}-{{d|yyyy.MM}}-{{ts|HH}}', {AT_LEAST_ONCE}"),
    );
    let insert = |name: &str| {
        format!(
            "SET 'table.local-time-zone' = 'Asia/Tokyo'; {dated} INSERT INTO t SELECT '{name}', DATE '1969-12-31', TO_TIMESTAMP_LTZ(0, 3)"
        )
    };
    table(&insert("log"));
    assert_eq!(documents(server, "log-1969.12-09").len(), 1);
    for (name, expected) in
        [("counts,log", "index name must not"), (".hidden", "system index"), ("UPPER", "must be lowercase")]
    {
        assert_fails(&insert(name), expected);
    }
}

/// The server accepts 1 MB.
fn large_requests_are_split(server: &Server) {
    let hosts = format!("'index' = 'large', 'sink.parallelism' = '1', 'hosts' = 'http://127.0.0.1:1;{}'", server.url());
    let large = declare(server, &format!("{KEYED}, s STRING"), &hosts);
    table(&format!("{large} INSERT INTO t SELECT n, REPEAT(' ', 50000) FROM numbers"));
    assert_eq!(documents(server, "large").len(), 100);
    assert_fails(
        &format!("{large} INSERT INTO t SELECT 7, REPEAT(' ', 1100000)"),
        "id `7` for the index `large` was rejected",
    );
}

fn failures_name_the_document(server: &Server) {
    server.request("PUT", "typed", r#"{"mappings": {"properties": {"price": {"type": "long"}}}}"#);
    let insert = |options: &str| {
        let typed = declare(server, &format!("{KEYED}, price STRING"), &format!("'index' = 'typed' {options}"));
        format!("{typed} INSERT INTO t VALUES (1, '5'), (2, 'free'), (3, '6')")
    };
    assert!(assert_fails(&insert(""), "id `2`").contains("failed to parse field [price]"));
    let ignoring = insert(", 'failure-handler' = 'ignore', 'sink.bulk-flush.backoff.max-retries' = '1'");
    table(&ignoring);
    assert_eq!(documents(server, "typed").len(), 2);
    server.request("PUT", "typed,counts/_alias/both", "");
    assert_fails(&insert(", 'failure-handler' = 'ignore', 'index' = 'both'"), "no write index");
    server.request("PUT", "typed/_settings", r#"{"index.blocks.write": true}"#);
    assert_fails(&ignoring, "for the index `typed`: status 403");
    server.request("POST", "typed/_close", "");
    assert_fails(&ignoring, "the server refused the document");
}

fn create_with_pipeline(server: &Server, index: &str, processor: &str) {
    for (path, body) in [
        (format!("_ingest/pipeline/{index}"), format!(r#"{{"processors": [{processor}]}}"#)),
        (index.to_owned(), format!(r#"{{"settings": {{"default_pipeline": "{index}"}}}}"#)),
    ] {
        let response = server.request("PUT", &path, &body);
        assert!(response.contains(r#""acknowledged":true"#), "{response}");
    }
}

fn documents_that_a_pipeline_rejects_are_skipped(server: &Server) {
    for (name, settings, valid) in [
        ("fail", r#""if": "ctx.s == 'x'", "message": "not allowed""#, "a"),
        ("script", r#""source": "Integer.parseInt(ctx.s)""#, "1"),
        ("dissect", r#""field": "s", "pattern": "%{a} %{b}""#, "a b"),
        ("grok", r#""field": "s", "patterns": ["%{INT:a}"]"#, "1"),
        ("convert", r#""field": "s", "type": "boolean""#, "true"),
        ("date", r#""field": "s", "formats": ["UNIX"]"#, "1"),
        ("json", r#""field": "s""#, "1"),
        ("bytes", r#""field": "s""#, "1kb"),
        ("kv", r#""field": "s", "field_split": " ", "value_split": "=""#, "a=b"),
    ] {
        create_with_pipeline(server, name, &format!(r#"{{"{name}": {{{settings}}}}}"#));
        let insert = |options: &str| {
            let sink = declare(server, "s STRING", &format!("'index' = '{name}', {AT_LEAST_ONCE}, {options}"));
            format!("{sink} INSERT INTO t SELECT CASE n WHEN 50 THEN 'x' ELSE '{valid}' END FROM numbers")
        };
        table(&insert(IGNORE));
        assert_eq!(documents(server, name).len(), 99, "{name}");
        assert_fails(
            &insert("'failure-handler' = 'fail'"),
            &format!(r#"{{"s":"x"}} for the index `{name}` was rejected"#),
        );
    }
}

fn valid_documents_are_never_skipped(server: &Server) {
    server.request("PUT", "routed", r#"{"mappings": {"_routing": {"required": true}}}"#);
    server.request("PUT", "unpiped", r#"{"settings": {"default_pipeline": "missing"}}"#);
    create_with_pipeline(server, "nested", r#"{"pipeline": {"name": "missing"}}"#);
    create_with_pipeline(server, "crashing", r#"{"join": {"field": "a", "separator": ","}}"#);
    for (index, expected) in [
        ("routed", "routing_missing_exception"),
        ("unpiped", "pipeline with id [missing] does not exist"),
        ("nested", "non-existent pipeline [missing]"),
        ("crashing", "null_pointer_exception"),
    ] {
        let sink = declare(server, &format!("{KEYED}, a ARRAY<INT>"), &format!("'index' = '{index}', {IGNORE}"));
        let error = assert_fails(&format!("{sink} INSERT INTO t SELECT 7, ARRAY[1, CAST(NULL AS INT)]"), expected);
        assert!(error.contains(&format!("id `7` for the index `{index}`")), "{error}");
    }
}

/// The server parses an update with the request, so it refuses the whole request.
fn a_duplicate_key_costs_only_its_document(server: &Server) {
    let insert = |options: &str| {
        let options = format!(
            "'index' = 'keys', 'json.encode.ignore-null-fields' = 'true', 'json.map-null-key.mode' = 'LITERAL',
            'json.map-null-key.literal' = 'a', {options}"
        );
        let sink = declare(server, &format!("{KEYED}, m MAP<STRING, INT>"), &options);
        format!("{sink} INSERT INTO t SELECT n, MAP['a', 1, CASE WHEN n <> 50 THEN 'b' END, 2] FROM numbers")
    };
    table(&insert(IGNORE));
    assert_eq!(documents(server, "keys").len(), 99);
    assert!(assert_fails(&insert("'failure-handler' = 'fail'"), "id `50`").contains("Duplicate field 'a'"));
}
