use kafka_protocol::messages::ApiKey;

use super::ignored::Why;
use super::*;
use crate::api::ALL;
use crate::producer;

fn error(properties: &[(&str, &str)]) -> String {
    let all = properties.iter().copied().chain([("bootstrap.servers", "localhost:9092")]);
    Settings::new(all).unwrap_err().to_string()
}

#[test]
fn options_have_kafkas_names() {
    let settings = Settings::new([
        ("bootstrap.servers", "one:9092, [::1]:9093"),
        ("group.id", "readers"),
        ("isolation.level", "read_uncommitted"),
        ("auto.offset.reset", "earliest"),
        ("linger.ms", "20"),
        ("compression.type", "zstd"),
        ("partition.discovery.interval.ms", "-1"),
        ("max.poll.records", "500"),
    ]);
    let settings = settings.unwrap();
    assert_eq!(settings.bootstrap, ["one:9092", "[::1]:9093"]);
    assert_eq!(settings.consumer.group.as_deref(), Some("readers"));
    assert!(!settings.consumer.read_committed);
    assert_eq!(settings.consumer.reset, Reset::Earliest);
    assert_eq!(settings.consumer.discovery_interval, None);
    assert_eq!(settings.producer.linger, Duration::from_millis(20));
    assert_eq!(settings.producer.compression, Compression::Zstd);
}

#[test]
fn what_is_wrong_is_named() {
    for (key, value, expected) in [
        ("fetch.min.byte", "1", "did you mean fetch.min.bytes?"),
        ("fetch.min.bytes", "-1", "fetch.min.bytes is not a whole number of bytes"),
        ("linger.ms", "5s", "linger.ms is not a number of milliseconds"),
        ("isolation.level", "serializable", "read_committed"),
        ("bootstrap.servers", "kafka", "HOST:PORT"),
        ("security.protocol", "SASL_PLAINTEXT", "sasl.mechanism is missing"),
        ("sasl.jaas.config", "PlainLoginModule required username=\"alice", "semicolon"),
    ] {
        let error = error(&[(key, value)]);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn logins_are_read_and_not_shown() {
    let login = r#"org.apache.kafka.common.security.scram.ScramLoginModule required
        username="alice" password="won\"der = land;";"#;
    let settings = Settings::new([
        ("bootstrap.servers", "localhost:9092"),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "SCRAM-SHA-512"),
        ("sasl.jaas.config", login),
    ]);
    let settings = settings.unwrap();
    let Some(crate::connection::Sasl::Scram { username, password, .. }) = &settings.dial.sasl else { panic!() };
    assert_eq!((username.as_str(), password.as_str()), ("alice", "won\"der = land;"));
    assert!(!format!("{settings:?}").contains("land"));
}

fn settings(properties: &[(&str, &str)]) -> Settings {
    Settings::new(properties.iter().copied().chain([("bootstrap.servers", "localhost:9092")])).unwrap()
}

/// Each option of Java's clients with a meaning for this one.
#[test]
fn what_is_not_ignored_has_an_effect() {
    let default = format!("{:?}", settings(&[]));
    for (key, value) in [
        ("allow.auto.create.topics", "true"),
        ("client.id.prefix", "job"),
        ("client.rack", "zone-a"),
        ("commit.offsets.on.checkpoint", "false"),
        ("connections.max.idle.ms", "60000"),
        ("enable.auto.commit", "true"),
        ("metadata.max.age.ms", "60000"),
        ("partitioner.ignore.keys", "true"),
    ] {
        assert_ne!(format!("{:?}", settings(&[(key, value)])), default, "{key}");
    }
    let by_time = settings(&[("auto.commit.interval.ms", "100"), ("enable.auto.commit", "true")]);
    assert_eq!(by_time.consumer.commit_interval, Some(Duration::from_millis(100)));
    assert_eq!(settings(&[("auto.commit.interval.ms", "100")]).consumer.commit_interval, None);
}

/// An option may be ignored only while this is true of the client.
fn holds(key: &str, why: Why) -> bool {
    use ApiKey::{
        ConsumerGroupHeartbeat, GetTelemetrySubscriptions, Heartbeat, JoinGroup, LeaveGroup, PushTelemetry, SyncGroup,
    };
    let asks_for = |key: &ApiKey| ALL.contains(key);
    match (why, key) {
        (Why::NoGroup, _) => {
            ![JoinGroup, SyncGroup, LeaveGroup, Heartbeat, ConsumerGroupHeartbeat].iter().any(asks_for)
        }
        (Why::Java, _) => ![GetTelemetrySubscriptions, PushTelemetry].iter().any(asks_for),
        (Why::Safest, "acks") => producer::promises().0 == -1,
        // With one more, repeated batches could be written twice.
        (Why::Safest, "max.in.flight.requests.per.connection") => producer::promises().1 == 5,
        (Why::Safest, "enable.idempotence" | "transactional.id") => ALL.contains(&ApiKey::InitProducerId),
        (Why::Safest, "retries") => KNOWN.iter().any(|(known, _)| *known == "delivery.timeout.ms"),
        (Why::Safest, "check.crcs") => {
            let mut batch = crate::records::BatchBuilder::in_memory(Vec::new());
            batch.push(&crate::records::NewRecord::default());
            let mut batch = batch.finish(crate::records::ProducerStamp::NONE, Compression::None).to_vec();
            *batch.last_mut().unwrap() ^= 1;
            crate::records::Batches::new(&batch).next().unwrap().is_err()
        }
        (Why::Safest, _) => false,
        (Why::OwnPace | Why::Found, _) => true,
    }
}

#[test]
fn ignored_options_are_those_that_the_client_has_no_use_for() {
    assert!(IGNORED.is_sorted_by_key(|(key, _)| *key));
    let done = [
        include_str!("../consumer/options.rs"),
        include_str!("../producer/options.rs"),
        include_str!("../connection/open.rs"),
    ];
    for (key, why) in IGNORED {
        assert!(holds(key, *why), "{key}");
        assert!(!KNOWN.iter().any(|(known, _)| known == key), "{key}");
        // The fields of all options begin with Kafka's names for them.
        assert!(!done.iter().any(|text| text.contains(&format!("/// `{key}`:"))), "{key}");
    }
}
