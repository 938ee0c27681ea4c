//! Creates and deletes topics: the temporary copy of a sink under `perennial chaos`, and the generations of a materialized table.

use std::time::Duration;

use perennial::UserError;
use perennial_kafka::kafka_protocol::ResponseError;
use perennial_kafka::kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use perennial_kafka::kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use perennial_kafka::kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest, MetadataRequest, TopicName,
};
use perennial_kafka::kafka_protocol::protocol::StrBytes;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Connection, Error, Failure};
use perennial_sql_planner::table::{TOPIC_GENERATION, Table};

use super::Topics;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Time for the controller to answer a request.
const REQUEST_TIMEOUT_MS: i32 = 10_000;

/// Asks for the broker's default number of partitions or replicas.
const DEFAULT: i16 = -1;

/// Kafka's codes for a topic as a resource, and for a setting that the topic overrides.
const TOPIC_RESOURCE: i8 = 2;
const TOPIC_SETTING: i8 = 1;

pub(in crate::connect) fn create_topic(table: &Table) -> Result<(), UserError> {
    ask_controller(table, ResponseError::TopicAlreadyExists, &|controller, name| {
        create(controller, with_defaults().with_name(name))
    })
}

/// Creates the topic of a new generation like that of the previous one. With the broker's default retention, it could lose rows.
pub(super) fn create_generation(table: &Table) -> Result<(), UserError> {
    let Some((declared, _)) = table.value("topic").and_then(|topic| topic.rsplit_once(TOPIC_GENERATION)) else {
        return Ok(());
    };
    ask_controller(table, ResponseError::TopicAlreadyExists, &|controller, name| {
        let topic = like_latest_generation(controller, declared)?;
        // Another subtask has created it.
        if topic.name == name { Ok(()) } else { create(controller, topic.with_name(name)) }
    })
}

fn with_defaults() -> CreatableTopic {
    CreatableTopic::default().with_num_partitions(DEFAULT.into()).with_replication_factor(DEFAULT)
}

fn like_latest_generation(controller: &mut Connection, declared: &str) -> Result<CreatableTopic, Error> {
    let generation = |name: &str| match name.strip_prefix(declared)? {
        "" => Some(0),
        suffix => suffix.strip_prefix(TOPIC_GENERATION)?.parse::<u64>().ok(),
    };
    let topics = controller.call(&MetadataRequest::default().with_topics(None))?.topics;
    let named = topics.into_iter().filter_map(|topic| Some((topic.name?, topic.partitions)));
    let latest = named.filter(|(name, _)| generation(name).is_some()).max_by_key(|(name, _)| generation(name));
    let Some((name, partitions)) = latest else { return Ok(with_defaults()) };
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(name.0.clone())
        .with_configuration_keys(None);
    let mut settings = Vec::new();
    for result in controller.call(&DescribeConfigsRequest::default().with_resources(vec![resource]))?.results {
        controller.refused::<DescribeConfigsRequest>(result.error_code, name.to_string())?;
        let own = result.configs.into_iter().filter(|setting| setting.config_source == TOPIC_SETTING);
        settings.extend(
            own.map(|setting| CreatableTopicConfig::default().with_name(setting.name).with_value(setting.value)),
        );
    }
    let replicas = partitions.first().and_then(|partition| partition.replica_nodes.len().try_into().ok());
    Ok(CreatableTopic::default()
        .with_name(name)
        .with_num_partitions(partitions.len().try_into().unwrap_or(DEFAULT.into()))
        .with_replication_factor(replicas.unwrap_or(DEFAULT))
        .with_configs(settings))
}

fn create(controller: &mut Connection, topic: CreatableTopic) -> Result<(), Error> {
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(REQUEST_TIMEOUT_MS);
    controller.call(&request)?.topics.iter().try_for_each(|topic| {
        let message = topic.error_message.as_deref().map(str::to_owned);
        controller.refused::<CreateTopicsRequest>(topic.error_code, message)
    })
}

pub(in crate::connect) fn delete_topic(table: &Table) -> Result<(), UserError> {
    ask_controller(table, ResponseError::UnknownTopicOrPartition, &|controller, name| {
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name]).with_timeout_ms(REQUEST_TIMEOUT_MS);
        controller.call(&request)?.responses.iter().try_for_each(|topic| {
            let message = topic.error_message.as_deref().map(str::to_owned);
            controller.refused::<DeleteTopicsRequest>(topic.error_code, message)
        })
    })
}

/// `already_done` is the answer to a request that is repeated after its first answer was lost.
fn ask_controller(
    table: &Table,
    already_done: ResponseError,
    request: &dyn Fn(&mut Connection, TopicName) -> Result<(), Error>,
) -> Result<(), UserError> {
    let topics = Topics::of(table)?;
    let name = TopicName(StrBytes::from_string(topics.options.require("topic")?.to_owned()));
    let settings = Settings::new(topics.properties()?)?;
    let asked = Cluster::new(settings.bootstrap, settings.dial).persist(TIMEOUT, |cluster| {
        let any = cluster.brokers()?.first().copied().ok_or(Error::Moved(Failure::Gone { broker: -1 }))?;
        let metadata = cluster.connection(any)?.call(&MetadataRequest::default().with_topics(Some(Vec::new())))?;
        match request(cluster.connection(metadata.controller_id)?, name.clone()) {
            Err(error) if error.code() == Some(already_done) => Ok(()),
            answered => answered,
        }
    });
    Ok(asked?)
}
