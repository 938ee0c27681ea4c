//! What the brokers of a table say before its first job starts.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial::UserError;
use perennial_kafka::consumer::find_positions;
use perennial_kafka::kafka_protocol::messages::{InitProducerIdRequest, ProducerId, TransactionalId};
use perennial_kafka::kafka_protocol::protocol::StrBytes;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Coordinated, Start, TopicPartition};
use perennial_sql_planner::table::{KAFKA_TRANSACTION_TIMEOUT, Table};

use super::split_list;

/// The sink's ids begin with a job's id, so a right on a prefix of letters does not cover them.
const PROBE_ID: &str = "00000000-probe";

fn connect(table: &Table) -> Result<(Cluster, Settings), UserError> {
    let properties =
        table.options.iter().filter_map(|it| Some((it.key.strip_prefix("properties.")?, it.value.as_str())));
    let is_known = |property: &(&str, &str)| {
        !matches!(Settings::new([*property]), Err(perennial_kafka::settings::SettingsError::Unknown { .. }))
    };
    let settings = Settings::new(properties.filter(is_known))?;
    Ok((Cluster::new(settings.bootstrap.clone(), settings.dial.clone()), settings))
}

/// Whether any topic of a table has a record. A missing topic is an error.
pub(in crate::connect) fn has_records(table: &Table, timeout: Duration) -> Result<bool, UserError> {
    let (mut cluster, settings) = connect(table)?;
    let mut partitions = Vec::new();
    for topic in split_list(table.value("topic").unwrap_or_default()) {
        let numbers = cluster.partitions(topic)?;
        partitions.extend(numbers.into_iter().map(|partition| TopicPartition { topic: topic.into(), partition }));
    }
    let mut offsets = |start: Start| {
        let (starts, mut found) = (Vec::from_iter(partitions.iter().map(|it| (it.clone(), start))), BTreeMap::new());
        cluster.persist(timeout, |cluster| find_positions(cluster, &settings.consumer, &starts, &mut found))?;
        Ok::<_, UserError>(Vec::from_iter(found.into_values().map(|position| position.offset)))
    };
    Ok(offsets(Start::Earliest)? != offsets(Start::Latest)?)
}

/// Checks that the brokers allow the transactions of an exactly-once sink, and the consumer group that has its notes. Writes no record.
pub(in crate::connect) fn check_transactions(table: &Table, timeout: Duration) -> Result<(), UserError> {
    let (mut cluster, _) = connect(table)?;
    let prefix = table.value("sink.transactional-id-prefix").map(|prefix| format!("{prefix}-")).unwrap_or_default();
    let id = prefix + PROBE_ID;
    let default_timeout = KAFKA_TRANSACTION_TIMEOUT.as_millis().to_string();
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(StrBytes::from_string(id.clone()))))
        .with_transaction_timeout_ms(
            table.value("properties.transaction.timeout.ms").unwrap_or(&default_timeout).trim().parse()?,
        )
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    Ok(cluster.persist(timeout, |cluster| {
        // Both are asked before either fails, because the first request for each makes the brokers create its log.
        let group = cluster.coordinator(&Coordinated::Group(id.clone())).map(drop);
        let coordinator = cluster.coordinator(&Coordinated::Transaction(id.clone()))?;
        let answer = coordinator.call(&request)?;
        coordinator.refused::<InitProducerIdRequest>(answer.error_code, id.clone()).and(group)
    })?)
}
