//! A small registry, by the documented API: https://docs.confluent.io/platform/current/schema-registry/develop/api.html.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use perennial_security::ServiceTls;
use perennial_security::rustls::server::WebPkiClientVerifier;
use perennial_security::rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::*;

/// A registry on a port of its own, until the test ends.
#[derive(Default)]
pub(crate) struct FakeRegistry {
    /// Subject and schema of each id, from 1.
    schemas: Mutex<Vec<(String, Value)>>,
    /// Requests that are answered with 503 first.
    failures: AtomicUsize,
    /// Questions for schemas that are answered as if this server had not heard of them yet.
    lag: AtomicUsize,
    requests: AtomicUsize,
}

impl FakeRegistry {
    /// Starts one that has this trouble first.
    pub(crate) fn start(failures: usize) -> (SchemaRegistry, Arc<Self>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let fake = Arc::new(Self { failures: failures.into(), ..Self::default() });
        let serving = fake.clone();
        thread::spawn(move || {
            for connection in listener.incoming() {
                serving.serve(connection.unwrap());
            }
        });
        (SchemaRegistry::new(&format!("http://{address}/")).with_basic_auth("job", "secret"), fake)
    }

    fn serve(&self, connection: impl Read + Write) {
        let mut reader = BufReader::new(connection);
        let (mut line, mut headers) = (String::new(), HashMap::new());
        if reader.read_line(&mut line).is_err() {
            // TLS has refused.
            return;
        }
        loop {
            let mut header = String::new();
            reader.read_line(&mut header).unwrap();
            let Some((name, value)) = header.trim().split_once(": ") else { break };
            headers.insert(name.to_lowercase(), value.to_owned());
        }
        let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).unwrap();
        self.requests.fetch_add(1, Ordering::Relaxed);
        let (status, answer) = if count_down(&self.failures) {
            (503, json!({}))
        } else if headers
            .get("authorization")
            .is_none_or(|who| who != "Basic am9iOnNlY3JldA==" && who != "Bearer token")
        {
            (401, json!({"error_code": 401, "message": "User cannot access the resource."}))
        } else {
            let mut request = line.split(' ');
            self.answer(request.next().unwrap(), request.next().unwrap(), serde_json::from_slice(&body).ok())
        };
        let answer = answer.to_string();
        let length = answer.len();
        write!(
            reader.get_mut(),
            "HTTP/1.1 {status} -\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{answer}"
        )
        .unwrap();
    }

    fn answer(&self, method: &str, path: &str, schema: Option<Value>) -> (u16, Value) {
        let mut schemas = self.schemas.lock().unwrap();
        let path: Vec<&str> = path.split('/').skip(1).collect();
        let id = |subject: &str, schemas: &[(String, Value)]| {
            schemas.iter().position(|known| known.0 == subject && Some(&known.1) == schema.as_ref())
        };
        match (method, &*path) {
            ("GET", ["schemas", "ids", id]) => match schemas.get(id.parse::<usize>().unwrap() - 1) {
                Some((_, schema)) if !count_down(&self.lag) => (200, schema.clone()),
                _ => (404, json!({"error_code": 40403, "message": "Schema not found"})),
            },
            ("POST", ["subjects", subject]) => match id(subject, &schemas) {
                Some(at) => (200, json!({"subject": subject, "id": at + 1, "version": 1})),
                None => (404, json!({"error_code": 40401, "message": "Subject not found."})),
            },
            ("POST", ["subjects", subject, "versions"]) => {
                schemas.push(((*subject).to_owned(), schema.unwrap()));
                (200, json!({"id": schemas.len()}))
            }
            _ => (405, json!({"error_code": 405, "message": "HTTP 405 Method Not Allowed"})),
        }
    }

    /// Requests since the last call.
    pub(crate) fn requests(&self) -> usize {
        self.requests.swap(0, Ordering::Relaxed)
    }
}

fn count_down(left: &AtomicUsize) -> bool {
    left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
}

fn register(registry: &SchemaRegistry, subject: &str) -> Result<u32, FormatError> {
    registry.id_of(subject, "\"string\"", "AVRO")
}

#[test]
fn a_schema_is_registered_once_and_asked_for_once() {
    let (registry, fake) = FakeRegistry::start(0);
    assert_eq!(register(&registry, "a/b-value").unwrap(), 1);
    assert_eq!(fake.requests(), 2, "it was not known");
    assert_eq!(register(&registry, "a/b-value").unwrap(), 1);
    assert_eq!(fake.requests(), 1);
    for registry in [&registry, &registry.clone()] {
        assert_eq!(&*registry.schema(1).unwrap(), "\"string\"");
    }
    assert_eq!(fake.requests(), 1, "clones share what they know");
}

#[test]
fn a_registry_in_trouble_is_asked_again() {
    let (registry, fake) = FakeRegistry::start(2);
    assert_eq!(register(&registry, "orders").unwrap(), 1);
    assert_eq!(fake.requests(), 4);
}

/// Registries have several servers, and one of them hears of a new schema first.
#[test]
fn a_schema_that_is_new_is_waited_for() {
    let (registry, fake) = FakeRegistry::start(0);
    assert_eq!(register(&registry, "orders").unwrap(), 1);
    fake.lag.store(2, Ordering::Relaxed);
    assert_eq!(&*registry.schema(1).unwrap(), "\"string\"");
}

/// A job that skips bad records must not skip good ones because it may not ask.
#[test]
fn only_what_the_registry_does_not_know_is_a_bad_record() {
    let (registry, fake) = FakeRegistry::start(0);
    let Err(FormatError::BadRecord(cause)) = registry.schema(7) else { panic!("it is not there") };
    assert!(cause.to_string().ends_with("GET /schemas/ids/7: Schema not found"), "{cause}");
    assert!(fake.requests() > 1);
    assert!(matches!(registry.schema(7), Err(FormatError::BadRecord(_))));
    assert_eq!(fake.requests(), 1, "the next record does not wait for it");
    let stranger = registry.with_basic_auth("job", "wrong");
    let Err(FormatError::Unavailable(cause)) = stranger.schema(7) else { panic!("it may not ask") };
    assert!(cause.to_string().ends_with("401 Unauthorized: User cannot access the resource."), "{cause}");
    assert_eq!(fake.requests(), 1, "another attempt would be refused too");
}

#[test]
fn a_password_is_not_shown() {
    let registry = SchemaRegistry::new("http://job:secret@registry:8081").with_basic_auth("job", "secret");
    assert_eq!(format!("{registry:?}"), "SchemaRegistry(\"registry:8081\")");
}

#[test]
fn addresses_are_split_and_validated_without_showing_a_password() {
    for (list, expected) in [
        ("http://a:1/, https://b/sr ,", Ok("http://a:1,https://b/sr")),
        ("http://job:se,cret@a:1,http://job:secret@[::1]:2", Ok("a:1,[::1]:2")),
        ("http://a:1,b:2", Err("address 2")),
        ("http://a:1,,http://b", Err("address 2")),
        ("http://job:secret@a:port", Err("address 1")),
        ("ftp://a", Err("address 1")),
        ("", Err("address 1")),
    ] {
        let registry = SchemaRegistry::new(list);
        match (registry.validate().map_err(|error| error.to_string()), expected) {
            (Ok(()), Ok(addresses)) => assert_eq!(registry.client.addresses(), addresses),
            (Err(error), Err(part)) => assert!(error.contains(part) && !error.contains("cret"), "{error}"),
            other => panic!("{list}: {other:?}"),
        }
    }
}

#[test]
fn the_server_that_has_answered_is_asked_first() {
    let [(first, troubled), (second, well)] = [usize::MAX, 0].map(FakeRegistry::start);
    let list = format!("{},{}", first.client.addresses(), second.client.addresses());
    let registry = SchemaRegistry::new(&list).with_bearer_token("token");
    assert_eq!(register(&registry, "orders").unwrap(), 1);
    assert_eq!(&*registry.clone().schema(1).unwrap(), "\"string\"");
    assert_eq!([troubled.requests(), well.requests()], [1, 3]);
    troubled.failures.store(0, Ordering::Relaxed);
    well.failures.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(register(&registry, "orders").unwrap(), 1);
    assert_eq!([troubled.requests(), well.requests()], [2, 1]);
}

/// The registry's certificate is for `registry`, is self-signed, and is also the only one that it accepts from clients.
#[test]
fn tls_follows_the_truststore_and_the_keystore_and_names_what_is_missing() {
    let own = rcgen::generate_simple_self_signed(["registry".to_owned()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), own.cert.pem() + &own.signing_key.serialize_pem()).unwrap();
    let provider = ServiceTls::default().client().unwrap().crypto_provider().clone();
    let mut clients = RootCertStore::empty();
    clients.add(own.cert.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone()).build().unwrap();
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = own.signing_key.serialize_der().try_into().unwrap();
    let config = config.with_client_cert_verifier(clients).with_single_cert(vec![own.cert.der().clone()], key);
    let (config, listener) = (Arc::new(config.unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
    let registry = SchemaRegistry::new(&format!("https://{}", listener.local_addr().unwrap()));
    thread::spawn(move || {
        let fake = FakeRegistry::default();
        for mut socket in listener.incoming().flatten() {
            fake.serve(StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), &socket));
            // To close a socket with unread bytes could discard the last alert.
            _ = socket.read_to_end(&mut Vec::new());
        }
    });
    let refuses = |registry: &SchemaRegistry, expected: &str| {
        let Err(FormatError::Unavailable(error)) = register(registry, "orders") else { panic!("{expected}") };
        assert!(error.to_string().contains(expected), "{error}");
    };
    let registry = registry.with_bearer_token("token");
    refuses(&registry, "ssl.truststore.location");
    refuses(&registry.clone().with_truststore("/no/such.pem", None), "cannot read /no/such.pem: No such file");
    let registry = registry.with_truststore(file.path(), None);
    refuses(&registry, "not valid for 127.0.0.1, but for registry");
    let registry = registry.without_host_name_verification();
    refuses(&registry, "ssl.keystore.location");
    assert_eq!(register(&registry.with_keystore(file.path(), None), "orders").unwrap(), 1);
}
