//! A server that answers as it is told, and notes what it is sent.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use perennial::StreamExecutionEnvironment;

use super::{HttpSink, HttpSinks};

/// A request: its headers in lower case, and its body.
struct Seen {
    head: String,
    body: String,
}

impl Seen {
    fn header(&self, name: &str) -> &str {
        let mut values = self.head.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        values.next().unwrap_or_default()
    }
}

/// Answers requests with these, each the status and headers, and then with 200. An empty answer closes the connection.
fn server(answers: &'static [&'static str]) -> (String, Receiver<Seen>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/records?key=secret", listener.local_addr().unwrap());
    let (sender, seen) = channel();
    thread::spawn(move || {
        let mut answers = answers.iter();
        for stream in listener.incoming() {
            let request = read(stream.as_ref().unwrap());
            let answer = answers.next().unwrap_or(&"200 OK");
            if sender.send(request).is_err() {
                return;
            }
            if !answer.is_empty() {
                let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((answer, "why"));
                let text =
                    format!("HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                stream.unwrap().write_all(text.as_bytes()).unwrap();
            }
        }
    });
    (address, seen)
}

fn read(stream: &TcpStream) -> Seen {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).unwrap();
    }
    let head = head.to_lowercase();
    let mut seen = Seen { head, body: String::new() };
    let length = seen.header("content-length").parse().unwrap();
    reader.take(length).read_to_string(&mut seen.body).unwrap();
    seen
}

fn send(count: u64, sink: HttpSink<u64>) -> Result<(), String> {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    // Batches end by their size or with the input, however slowly the records come.
    env.from_sequence(0..count).sink_to_http(sink.with_batch_interval(Duration::from_secs(3600)));
    env.execute("send").map(drop).map_err(|error| format!("{:#}", Chain(&error)))
}

/// An error with its causes.
struct Chain<'a>(&'a dyn std::error::Error);

impl std::fmt::Display for Chain<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)?;
        self.0.source().map_or(Ok(()), |cause| write!(f, ": {}", Chain(cause)))
    }
}

#[test]
fn a_batch_is_sent_again_under_its_key_and_halved_when_it_is_too_large() {
    let (address, seen) = server(&["503 Busy\r\nretry-after: 0", "", "413 Large"]);
    let sink = HttpSink::json(&address).with_header("authorization", "Bearer me").with_batch_size(4);
    send(5, sink).unwrap();
    let seen: Vec<_> = seen.try_iter().collect();
    let bodies: Vec<_> = seen.iter().map(|request| request.body.as_str()).collect();
    assert_eq!(bodies, ["[0,1,2,3]", "[0,1,2,3]", "[0,1,2,3]", "[0,1]", "[2,3]", "[4]"]);
    let mut keys: Vec<_> = seen.iter().map(|request| request.header("idempotency-key")).collect();
    keys.dedup();
    assert_eq!(keys.len(), 4, "{keys:?}");
    for request in &seen {
        assert_eq!(
            (request.header("authorization"), request.header("content-type")),
            ("bearer me", "application/json")
        );
    }
}

#[test]
fn a_refusal_fails_the_job_and_shows_no_secret() {
    for answer in [&["400 Bad"], &["302 Found\r\nlocation: /elsewhere"]] {
        let (address, seen) = server(answer);
        let lines = |records: &[u64], body: &mut Vec<u8>| Ok(records.iter().try_for_each(|n| writeln!(body, "{n}"))?);
        let sink = HttpSink::new(&address, "text/plain", lines).with_header("x-token", "secret");
        let error = send(2, sink).unwrap_err();
        let status = answer[0].split(' ').next().unwrap();
        assert!(error.contains(&format!("/records refuses a request with HTTP status {status}: why")), "{error}");
        assert!(!error.contains("secret"), "{error}");
        assert_eq!(seen.recv().unwrap().body, "0\n1\n");
    }
}

#[test]
fn a_job_says_what_an_answer_means() {
    for (meant, sent) in [("why", true), ("who", false)] {
        let (address, _seen) = server(&[]);
        let sink = HttpSink::json(&address).with_answer(move |body| match body == meant.as_bytes() {
            true => Ok(()),
            false => Err(format!("refused: {}", String::from_utf8_lossy(body)).into()),
        });
        let outcome = send(2, sink);
        assert_eq!(outcome.is_ok(), sent, "{outcome:?}");
        assert!(sent || outcome.is_err_and(|error| error.contains("refused: why")));
    }
}

/// None of these sinks is run: nothing is dialled, whatever the checks let pass.
#[test]
fn what_cannot_work_is_refused_before_the_job_starts() {
    let problem = |sink: HttpSink<u64>| sink.build().err().unwrap();
    let error = problem(HttpSink::json("ftp://me:secret@host/"));
    assert!(error.contains("not of the form https://") && !error.contains("secret"), "{error}");
    let error = problem(HttpSink::json("http://host/").with_header("x-token", "sec\nret"));
    assert_eq!(error, "the header `x-token` cannot be sent: its name or value is not valid in HTTP");
}

#[test]
#[cfg(feature = "elasticsearch")]
fn a_bulk_request_retries_only_its_failed_actions_and_before_later_changes() {
    use crate::{BulkAction, BulkOperation, ElasticsearchSink, ElasticsearchSinks};

    let (address, seen) = server(&[
        "200 OK\r\n\r\n{\"items\": [{\"index\": {\"status\": 429}}, {\"index\": {\"status\": 201}}]}",
        "429 Too Many Requests",
        "200 OK\r\n\r\n{\"items\": []}",
        "",
        "200 OK\r\n\r\n{\"items\": [{\"index\": {\"status\": 201}}]}",
        "403 Forbidden\r\n\r\nno permissions for [indices:data/write/bulk]",
    ]);
    let action =
        |(id, n): &(u8, u8)| Ok(BulkAction::new("i", id.to_string(), BulkOperation::Index(format!("{{{n}}}").into())));
    let sink = ElasticsearchSink::new([address], action)
        .with_credentials("user", "password")
        .with_backoff([Duration::ZERO; 4]);
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    env.from_collection([(0, 1), (0, 2), (1, 3), (0, 4)])
        .sink_to_elasticsearch(sink.with_batch_size(2).with_batch_interval(Duration::from_secs(3600)));
    let error = perennial_types::error_chain(&env.execute("bulk").unwrap_err());
    assert!(error.contains("403: no permissions"), "{error}");
    let seen = Vec::from_iter(seen.try_iter());
    let documents =
        Vec::from_iter(seen.iter().map(|request| String::from_iter(request.body.lines().skip(1).step_by(2))));
    assert_eq!(documents, ["{2}{3}", "{2}", "{2}", "{2}", "{2}", "{4}"]);
    assert_eq!(seen[0].header("authorization"), "Basic dXNlcjpwYXNzd29yZA==".to_lowercase());
}

#[cfg(feature = "elasticsearch")]
#[test]
fn a_document_without_an_id_needs_a_declared_guarantee() {
    use crate::{BulkAction, ElasticsearchSink, ElasticsearchSinks};

    let (address, seen) = server(&["200 OK\r\n\r\n{\"items\": [{\"create\": {\"status\": 201}}]}"]);
    let env = StreamExecutionEnvironment::local();
    let sink = ElasticsearchSink::new([address], |_: &u64| Ok(BulkAction::append("i", b"{}".to_vec())));
    env.from_collection([1_u64]).sink_to_elasticsearch(sink);
    let error = perennial_types::error_chain(&env.execute("bulk").unwrap_err());
    assert!(error.contains("DeliveryGuarantee::AtLeastOnce"), "{error}");
    assert_eq!(seen.try_iter().count(), 0);
}

/// Appends `{0}` to `{7}` in one batch, with one retry and skipping rejected documents. Returns the documents of each request.
#[cfg(feature = "elasticsearch")]
fn bulk(answers: &'static [&'static str]) -> (Result<(), String>, Vec<String>) {
    use crate::{BulkAction, ElasticsearchSink, ElasticsearchSinks};

    let (address, seen) = server(answers);
    let sink = ElasticsearchSink::new([address], |n: &u64| Ok(BulkAction::append("i", format!("{{{n}}}").into())));
    let sink = sink.skipping_rejected_documents().with_backoff([Duration::ZERO]);
    let sink = sink.with_delivery_guarantee(crate::DeliveryGuarantee::AtLeastOnce);
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    env.from_sequence(0..8).sink_to_elasticsearch(sink.with_batch_interval(Duration::from_secs(3600)));
    let result = env.execute("bulk").map(drop).map_err(|error| perennial_types::error_chain(&error));
    (result, seen.try_iter().map(|request| String::from_iter(request.body.lines().skip(1).step_by(2))).collect())
}

/// A bulk response with these statuses.
#[cfg(feature = "elasticsearch")]
macro_rules! items {
    ($first:literal $(, $status:literal)*) => {
        concat!(
            "200 OK\r\n\r\n{\"items\": [{\"create\": {\"status\": ", $first, "}}",
            $(", {\"create\": {\"status\": ", $status, "}}",)*
            "]}"
        )
    };
}

#[test]
#[cfg(feature = "elasticsearch")]
fn an_unparsable_bulk_request_is_bisected() {
    const UNPARSABLE: &str = "400 Bad\r\n\r\n{\"error\": {\"type\": \"x_content_parse_exception\"}}";
    let (result, requests) = bulk(&[
        UNPARSABLE,
        UNPARSABLE,
        UNPARSABLE,
        UNPARSABLE,
        items!(201),
        items!(201, 201),
        items!(201, 201, 201, 201),
    ]);
    assert_eq!(result, Ok(()));
    assert_eq!(requests[1..], ["{0}{1}{2}{3}", "{0}{1}", "{0}", "{1}", "{2}{3}", "{4}{5}{6}{7}"]);
}

#[test]
#[cfg(feature = "elasticsearch")]
fn a_document_is_named_when_its_retries_end() {
    let (result, requests) = bulk(&[items!(201, 201, 503, 201, 201, 201, 201, 201), items!(503)]);
    let error = result.unwrap_err();
    assert!(error.contains("the document {2} for the index `i` failed at each attempt: status 503"), "{error}");
    assert_eq!(requests[1..], ["{2}"]);
}
