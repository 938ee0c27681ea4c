//! What the brokers of a table say before its first job starts.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial::UserError;
use perennial_kafka::consumer::find_positions;
use perennial_kafka::kafka_protocol::ResponseError;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Start, TopicPartition};
use perennial_sql_planner::table::Table;

use super::split_list;

fn connect(table: &Table) -> Result<(Cluster, Settings), UserError> {
    let properties =
        table.options.iter().filter_map(|it| Some((it.key.strip_prefix("properties.")?, it.value.as_str())));
    let is_known = |property: &(&str, &str)| {
        !matches!(Settings::new([*property]), Err(perennial_kafka::settings::SettingsError::Unknown { .. }))
    };
    let settings = Settings::new(properties.filter(is_known))?;
    Ok((Cluster::new(settings.bootstrap.clone(), settings.dial.clone()), settings))
}

/// Whether any topic of a table has a record. A missing topic has none.
pub(in crate::connect) fn has_records(table: &Table, timeout: Duration) -> Result<bool, UserError> {
    let (mut cluster, settings) = connect(table)?;
    let mut partitions = Vec::new();
    for topic in split_list(table.value("topic").unwrap_or_default()) {
        let numbers = cluster.persist(timeout, |cluster| match cluster.partitions(topic) {
            Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => Ok(Vec::new()),
            numbers => numbers,
        })?;
        partitions.extend(numbers.into_iter().map(|partition| TopicPartition { topic: topic.into(), partition }));
    }
    let mut offsets = |start: Start| {
        let (starts, mut found) = (Vec::from_iter(partitions.iter().map(|it| (it.clone(), start))), BTreeMap::new());
        cluster.persist(timeout, |cluster| find_positions(cluster, &settings.consumer, &starts, &mut found))?;
        Ok::<_, UserError>(Vec::from_iter(found.into_values().map(|position| position.offset)))
    };
    Ok(offsets(Start::Earliest)? != offsets(Start::Latest)?)
}
