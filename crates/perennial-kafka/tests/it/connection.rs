//! One connection.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use perennial_kafka::kafka_protocol::messages::{FetchRequest, MetadataRequest};
use perennial_kafka::{Connection, Error, Failure, connection::Dial};
use perennial_test_servers::kafka::broker;

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn answers_come_in_the_order_of_requests() {
    let mut connection = Connection::open(&broker().address, &Dial::default()).unwrap();
    assert_eq!(connection.version::<FetchRequest>().unwrap(), 13);
    assert_eq!(connection.feature("transaction.version"), 2);
    let pending: Vec<_> = (0..5).map(|_| connection.send(&MetadataRequest::default()).unwrap()).collect();
    for pending in pending {
        let answer = connection.receive(pending).unwrap();
        assert_eq!(answer.brokers.len(), 1);
    }
}

/// Servers that are no brokers are named as such, before memory is taken for what they say.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn other_servers_are_recognised() {
    for (says, hint) in
        [(&b"HTTP/1.1 400 Bad Request"[..], "HTTP"), (b"\x15\x03\x03\x00\x02\x02\x46", "security.protocol")]
    {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            socket.write_all(says).unwrap();
            socket
        });
        let error = Connection::open(&address, &Dial::default()).unwrap_err();
        let Error::GiveUp(Failure::Lost { source, .. }) = &error else { panic!("{error:?}") };
        assert!(source.to_string().contains(hint), "{source}");
        server.join().unwrap();
    }
}

/// Takes one request and gives its correlation id and version.
fn request(socket: &mut TcpStream) -> ([u8; 4], i16) {
    let mut length = [0; 4];
    socket.read_exact(&mut length).unwrap();
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut request).unwrap();
    (request[4..8].try_into().unwrap(), i16::from_be_bytes([request[2], request[3]]))
}

fn answer(socket: &mut TcpStream, correlation: [u8; 4], body: &[u8]) {
    let length = (4 + body.len() as u32).to_be_bytes();
    socket.write_all(&[&length, &correlation, body].concat()).unwrap();
}

/// Brokers before 2.4 do not know the version in which they are asked first, and say so in the oldest one.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn an_old_broker_says_what_it_knows() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let broker = std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let (correlation, version) = request(&mut socket);
        assert_eq!(version, 3);
        answer(&mut socket, correlation, &[0, 35, 0, 0, 0, 0]);
        let (correlation, version) = request(&mut socket);
        assert_eq!(version, 0);
        // `Fetch` from 0 to 10, as Kafka 2.1 has it.
        answer(&mut socket, correlation, &[0, 0, 0, 0, 0, 1, 0, 1, 0, 0, 0, 10]);
    });
    let connection = Connection::open(&address, &Dial::default()).unwrap();
    assert_eq!(connection.version::<FetchRequest>().unwrap(), 10);
    broker.join().unwrap();
}
