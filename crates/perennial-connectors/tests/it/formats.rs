//! Each format goes out and comes in through each connector that carries bytes.

use std::fmt::Debug;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use perennial::prelude::*;
use perennial_connectors::prelude::*;
use perennial_formats::{Avro, AvroFile, Csv, Debezium, DebeziumOp, DebeziumSource, Parquet, Protobuf};
use perennial_formats::{DeserializationSchema, SerializationSchema};
use perennial_test_servers::kafka::broker;
use perennial_test_servers::s3::Server;
use serde::{Deserialize, Serialize};

use crate::env;
use crate::s3::settings;

/// Ways for bytes out of a job and into another.
#[derive(Debug, Clone, Copy)]
enum Way {
    Files(Option<Compression>),
    S3,
    Kafka,
    /// What is sent by HTTP comes back from a socket.
    Network,
}

const WAYS: [Way; 6] = [
    Way::Files(None),
    Way::Files(Some(Compression::Gzip)),
    Way::Files(Some(Compression::Zstd)),
    Way::S3,
    Way::Kafka,
    Way::Network,
];

/// Writes records and reads them back.
fn through<T, F>(way: Way, name: &str, format: F, records: &[T]) -> Vec<T>
where
    T: Record,
    F: DeserializationSchema<T> + SerializationSchema<T>,
{
    // Who takes several files for one reads none.
    let is_file = SerializationSchema::<T>::framing(&format) == Framing::Whole;
    let (writing, batch_size) = if is_file { (env(1), 100) } else { (env(2), 2) };
    let stream = writing.from_collection(records.to_vec());
    let dir = tempfile::tempdir().unwrap();
    let s3 = matches!(way, Way::S3).then(Server::start);
    let topic = format!("format-{name}");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    match way {
        Way::Files(compression) => {
            let sink = FileSink::new(dir.path(), format.clone());
            stream.sink_to_files(match compression {
                Some(compression) if !is_file => sink.with_compression(compression),
                _ => sink,
            });
        }
        Way::S3 => {
            let sink = FileSink::new("s3://bucket/out", format.clone()).with_s3(settings(s3.as_ref().unwrap()));
            stream.sink_to_files(sink);
        }
        Way::Kafka => {
            stream.sink_to_kafka(KafkaSink::new(&broker().address, &topic, format.clone()));
        }
        Way::Network => {
            stream.sink_to_http(
                HttpSink::for_format(&format!("http://{address}"), format.clone()).with_batch_size(batch_size),
            );
        }
    }
    let network = matches!(way, Way::Network).then(|| thread::spawn(move || echo(&listener)));
    writing.execute("write").unwrap();

    let reading = env(2);
    let read = match way {
        Way::Files(_) => reading.read_files(FileSource::new(dir.path(), format)),
        Way::S3 => {
            let source = FileSource::new("s3://bucket/out", format).with_s3(settings(s3.as_ref().unwrap()));
            reading.read_files(source)
        }
        Way::Kafka => reading.read_kafka(KafkaSource::new(&broker().address, [&topic], format).bounded()),
        Way::Network => reading.read_socket(SocketSource::new(&address, format)),
    };
    let read = read.execute_and_collect().unwrap();
    network.into_iter().for_each(|network| network.join().unwrap());
    read
}

/// Takes requests until somebody connects who sends none, and sends him their bodies.
fn echo(listener: &TcpListener) {
    let mut bodies = Vec::new();
    loop {
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        let (mut input, mut length) = (BufReader::new(stream.try_clone().unwrap()), 0);
        loop {
            let mut line = String::new();
            if input.read_line(&mut line).is_err() {
                return stream.write_all(&bodies).unwrap();
            }
            if let Some(bytes) = line.to_lowercase().strip_prefix("content-length:") {
                length = bytes.trim().parse().unwrap();
            }
            if line == "\r\n" {
                break;
            }
        }
        input.take(length).read_to_end(&mut bodies).unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").unwrap();
    }
}

fn check<T, F>(name: &str, format: F, records: &[T])
where
    T: Record + Debug,
    F: DeserializationSchema<T> + SerializationSchema<T>,
{
    let text = |records: &[T]| {
        let mut text: Vec<String> = records.iter().map(|record| format!("{record:?}")).collect();
        text.sort();
        text
    };
    for way in WAYS {
        assert_eq!(text(&through(way, name, format.clone(), records)), text(records), "{name} through {way:?}");
    }
}

#[derive(Debug, Clone, PartialEq, Record, Serialize, Deserialize)]
struct Order {
    id: i64,
    product: String,
    price: Option<f64>,
}

/// As prost generates it.
#[derive(Clone, PartialEq, Record, prost::Message)]
struct Message {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(string, tag = "2")]
    product: String,
}

/// A format of the user's own: numbers as text.
#[derive(Clone)]
struct Numbers;

impl DeserializationSchema<i64> for Numbers {
    fn deserialize(&mut self, message: &[u8], out: &mut Vec<i64>) -> Result<(), FormatError> {
        out.push(str::from_utf8(message)?.trim().parse()?);
        Ok(())
    }
}

impl SerializationSchema<i64> for Numbers {
    fn serialize(&mut self, record: &i64, out: &mut Vec<u8>) -> Result<(), FormatError> {
        Ok(write!(out, "{record}")?)
    }
}

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "product", "type": "string"}, {"name": "price", "type": ["null", "double"]}
]}"#;

const COLUMNS: &str = "message order { required int64 id; required binary product (UTF8); optional double price; }";

#[test]
#[ignore = "needs Apache Kafka and an S3 server; tests/run runs it"]
fn every_format_goes_through_every_connector() {
    let order = |id, product: &str, price| Order { id, product: product.to_owned(), price };
    let orders = [order(1, "Kaffee ☕, \"fresh\"\n", None), order(-2, "", Some(1.5)), order(3, "Tea", Some(2.0))];
    check("json", Json::new(), &orders);
    check("csv", Csv::new(), &orders);
    check("avro", Avro::new(SCHEMA).unwrap(), &orders);
    check("avro-file", AvroFile::new().with_schema(SCHEMA).unwrap(), &orders);
    check("parquet", Parquet::new().with_schema(COLUMNS).unwrap(), &orders);
    check("protobuf", Protobuf::new(), &orders.clone().map(|Order { id, product, .. }| Message { id, product }));
    check("text", Text, &["größe", "  a, b", "c"].map(str::to_owned));
    check("bytes", Bytes, &[b"\xff\x01".to_vec(), b"b".to_vec()]);
    check("own", Numbers, &[1, -5, i64::MAX]);
    let source = DebeziumSource::default();
    let change = |order| Debezium {
        before: None,
        after: Some(order),
        op: DebeziumOp::Create,
        source: source.clone(),
        ts_ms: Some(7),
    };
    check("debezium", Json::new(), &orders.map(change));
}

/// The example of the manual.
#[test]
fn repeated_and_incomplete_changes_are_corrected_by_key() {
    use perennial_formats::RowKind;
    let order = |price| Order { id: 1, product: "pear".to_owned(), price };
    let event = |op, before, after| Debezium { before, after, op, source: DebeziumSource::default(), ts_ms: None };
    let whole = Order { product: "whole".to_owned(), ..order(None) };
    let created = event(DebeziumOp::Create, None, Some(whole.clone()));
    let events = env(1).from_collection([created.clone(), created, event(DebeziumOp::Delete, Some(order(None)), None)]);
    let changes: DataStream<(RowKind, Order)> = events.key_by(|event| event.row().map(|row| row.id)).process(
        |_, event: Debezium<Order>, last: &mut Option<Order>, out| {
            event.into_changes_by_key(last).map(|changes| out.records().extend(changes))
        },
    );
    let kinds = [RowKind::Insert, RowKind::UpdateBefore, RowKind::UpdateAfter, RowKind::Delete];
    assert_eq!(changes.execute_and_collect().unwrap(), kinds.map(|kind| (kind, whole.clone())));
}

/// Parts on a disk and in S3, and a request.
#[test]
#[ignore = "needs an S3 server; tests/run runs it"]
fn rows_have_a_header_wherever_they_begin() {
    let order = |id| Order { id, product: "pear".to_owned(), price: None };
    let (format, dir, s3) = (Csv::new().with_header(), tempfile::tempdir().unwrap(), Server::start());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let network = thread::spawn(move || echo(&listener));
    let writing = env(1);
    let orders = writing.from_collection((0..4).map(order));
    // A header and two rows fill a part.
    let policy = RollingPolicy::default().with_max_part_bytes(30);
    orders.sink_to_files(FileSink::new(dir.path(), format.clone()).with_rolling_policy(policy));
    let sink = FileSink::new("s3://bucket/out", format.clone()).with_s3(settings(&s3));
    orders.sink_to_files(sink.with_rolling_policy(policy));
    let sink = HttpSink::for_format(&format!("http://{address}"), format);
    orders.sink_to_http(sink.with_batch_size(2).with_batch_interval(Duration::from_secs(3600)));
    writing.execute("write").unwrap();

    let lines = |lines: DataStream<String>| lines.execute_and_collect().unwrap().join("\n");
    let expected = "id,product,price\n0,pear,\n1,pear,\nid,product,price\n2,pear,\n3,pear,";
    assert_eq!(lines(env(1).read_text_file(dir.path())), expected);
    assert_eq!(lines(env(1).read_files(FileSource::text("s3://bucket/out").with_s3(settings(&s3)))), expected);
    assert_eq!(lines(env(1).socket_text_stream(&address)), expected);
    network.join().unwrap();
}

/// A part is a whole file at each checkpoint, and a record that has no place in it ends the job.
#[test]
fn parquet_files_are_finished_with_checkpoints() {
    let dir = tempfile::tempdir().unwrap();
    let order = |id: u64| Order { id: id.cast_signed(), product: "pear".to_owned(), price: None };
    let write = |columns: &str| {
        let writing = env(2);
        writing.enable_checkpointing(Duration::from_millis(10));
        let sink = FileSink::new(dir.path(), Parquet::new().with_schema(columns).unwrap());
        writing.generate(order).count(3000).rate(1000.0).sink_to_files(sink);
        writing.execute("write")
    };
    write(COLUMNS).unwrap();
    let parts = std::fs::read_dir(dir.path())
        .unwrap()
        .filter(|part| part.as_ref().unwrap().file_name().to_string_lossy().starts_with("part-"));
    assert!(parts.count() > 2);
    let orders = env(3).read_files(FileSource::<Order>::new(dir.path(), Parquet::new()));
    let mut ids: Vec<i64> = orders.map(|order| order.id).execute_and_collect().unwrap();
    ids.sort_unstable();
    assert!(ids.into_iter().eq(0..3000));

    std::fs::remove_dir_all(dir.path()).unwrap();
    let error = write("message order { required double price; }").unwrap_err();
    let error = perennial_types::error_chain(&error);
    assert!(error.contains("`price` cannot be null"), "{error}");
}
