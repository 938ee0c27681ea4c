//! What a REST catalog sends with a table. One small server plays the catalog and the bucket.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use perennial_connectors::prelude::*;
use serde_json::{Value, json};

use super::append;

#[derive(Default)]
struct Warehouse {
    uri: String,
    config: Value,
    /// The first upload of a file with each of these extensions meets an expired token.
    expiring: Vec<&'static str>,
    /// Each load of the table vends the next session token.
    loads: u32,
    /// The path, the session token and the size of each upload.
    uploads: Vec<(String, u32, usize)>,
    /// The header `Authorization` of each commit.
    commits: Vec<String>,
}

impl Warehouse {
    fn start(config: Value, expiring: &[&'static str]) -> (IcebergTable, Arc<Mutex<Self>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap());
        let table = IcebergTable::new(&uri, "db", "t").with_catalog_property("token", "of-job");
        // Whatever the catalog sends, no request leaves this server.
        let table =
            table.with_catalog_property("s3.endpoint", &uri).with_catalog_property("s3.path-style-access", "true");
        let warehouse = Arc::new(Mutex::new(Self { uri, config, expiring: expiring.to_vec(), ..Self::default() }));
        let served = Arc::clone(&warehouse);
        thread::spawn(move || listener.incoming().for_each(|client| served.lock().unwrap().serve(client.unwrap())));
        (table, warehouse)
    }

    fn serve(&mut self, mut client: TcpStream) {
        let mut reader = BufReader::new(&client);
        let lines = Vec::from_iter(reader.by_ref().lines().map_while(|line| line.ok().filter(|it| !it.is_empty())));
        let Some((method, rest)) = lines.first().and_then(|line| line.split_once(' ')) else { return };
        let path = rest.split(['?', ' ']).next().unwrap();
        let headers = BTreeMap::from_iter(lines.iter().filter_map(|line| line.split_once(": ")));
        let header = |name| headers.get(name).copied().unwrap_or("0");
        let mut sent = vec![0; header("content-length").parse().unwrap()];
        reader.read_exact(&mut sent).unwrap();
        let (status, body) = match method {
            "PUT" => self.upload(path, header("x-amz-security-token").parse().unwrap(), sent.len()),
            "GET" if path.starts_with("/bucket") => (200, self.list_data_file()),
            _ => {
                self.commits.extend((method == "POST").then(|| header("authorization").to_owned()));
                (200, self.load().to_string())
            }
        };
        let head = format!("HTTP/1.1 {status} -\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {}", body.len());
        write!(client, "{head}\r\n\r\n{body}").unwrap();
    }

    /// The committer looks up the only data file.
    fn list_data_file(&self) -> String {
        let (path, _, bytes) = self.uploads.iter().rfind(|(path, ..)| path.ends_with(".parquet")).unwrap();
        let (key, time) = (path.trim_start_matches("/bucket/"), "<LastModified>2020-01-01T00:00:00Z</LastModified>");
        format!("<ListBucketResult><Contents><Key>{key}</Key><Size>{bytes}</Size>{time}</Contents></ListBucketResult>")
    }

    fn upload(&mut self, path: &str, token: u32, bytes: usize) -> (u16, String) {
        self.uploads.push((path.to_owned(), token, bytes));
        match self.expiring.extract_if(.., |extension| path.ends_with(*extension)).next() {
            Some(_) => (400, "<Error><Code>ExpiredToken</Code></Error>".to_owned()),
            None => (200, String::new()),
        }
    }

    fn load(&mut self) -> Value {
        self.loads += 1;
        let mut config = self.config.as_object().unwrap().clone();
        config.insert("s3.endpoint".to_owned(), json!(self.uri));
        config.insert("s3.session-token".to_owned(), json!(self.loads.to_string()));
        let field = json!({"id": 1, "name": "id", "type": "long", "required": false});
        json!({"config": config, "metadata": {
            "format-version": 2, "table-uuid": "u", "location": "s3://bucket/t", "last-updated-ms": 1,
            "current-schema-id": 0, "schemas": [{"type": "struct", "schema-id": 0, "fields": [field]}],
            "default-spec-id": 0, "partition-specs": [{"spec-id": 0, "fields": []}],
        }})
    }
}

#[test]
fn an_expired_token_is_replaced_without_a_restart_and_a_commit_has_the_token_of_its_table() {
    let config = json!({"s3.access-key-id": "id", "s3.secret-access-key": "secret", "token": "of-table"});
    let (table, warehouse) = Warehouse::start(config, &[".parquet", ".avro"]);
    append(&table, [json!({"id": 1})]).unwrap();
    let warehouse = warehouse.lock().unwrap();
    for extension in [".parquet", ".avro"] {
        let uploads = warehouse.uploads.iter().filter(|(path, ..)| path.ends_with(extension));
        let tokens = Vec::from_iter(uploads.map(|(_, token, _)| token));
        assert!(tokens.first() < tokens.get(1), "{extension}: {tokens:?}");
    }
    assert_eq!(warehouse.commits, ["Bearer of-table"]);
}

#[test]
fn a_setting_that_the_sink_cannot_honour_is_refused() {
    for (key, value) in [("s3.sse.type", "kms"), ("client.assume-role.arn", "a"), ("s3.remote-signing-enabled", "true")]
    {
        let (table, _) = Warehouse::start(json!({key: value}), &[]);
        // Without rows there is no request to S3, which would look for credentials, even if the refusal is missing.
        let error = append(&table, []).unwrap_err();
        assert!(error.contains(key), "{error}");
    }
}
