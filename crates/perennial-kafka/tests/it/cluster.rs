//! Leaders and coordinators.

use std::time::Duration;

use perennial_kafka::connection::Dial;
use perennial_kafka::kafka_protocol::ResponseError;
use perennial_kafka::kafka_protocol::messages::InitProducerIdRequest;
use perennial_kafka::kafka_protocol::protocol::StrBytes;
use perennial_kafka::{Cluster, Coordinated, Error, Failure};
use perennial_test_servers::kafka::broker;

const PATIENCE: Duration = Duration::from_secs(30);

/// The broker creates a topic when it is first asked for, and needs a while to find a leader and a coordinator.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn leaders_and_coordinators_are_found() {
    let mut cluster = Cluster::new(vec![broker().address.clone()], Dial::default()).making_topics();
    let partitions = cluster.persist(PATIENCE, |cluster| cluster.partitions("led")).unwrap();
    assert_eq!(partitions, [0, 1, 2, 3]);
    let leader = cluster.persist(PATIENCE, |cluster| cluster.leader("led", 3)).unwrap();
    assert_eq!(cluster.connection(leader).unwrap().broker(), broker().address);

    let transaction = StrBytes::from_static_str("found");
    let of = Coordinated::Transaction(transaction.to_string());
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(transaction.into()))
        .with_transaction_timeout_ms(60_000);
    let answer = cluster.persist(PATIENCE, |cluster| {
        let connection = cluster.coordinator(&of)?;
        let answer = connection.call(&request)?;
        connection.refused::<InitProducerIdRequest>(answer.error_code, None)?;
        Ok(answer)
    });
    assert_eq!(answer.unwrap().producer_epoch, 0);
}

/// Who reads makes nothing: a misspelt name would be a topic then.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn asking_for_a_topic_does_not_make_it() {
    let mut cluster = Cluster::new(vec![broker().address.clone()], Dial::default());
    for _ in 0..2 {
        let error = cluster.partitions("unmade").unwrap_err();
        assert_eq!(error.code(), Some(ResponseError::UnknownTopicOrPartition));
    }
}

/// A cluster without a single broker is asked again until time is up.
#[test]
fn nobody_answers() {
    let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let mut cluster = Cluster::new(vec![unused], Dial::default());
    let error = cluster.persist(Duration::from_millis(200), |cluster| cluster.partitions("none")).unwrap_err();
    assert!(matches!(error, Error::Retry(Failure::Connect { .. })), "{error:?}");
}
