//! The temporary topic that stands in for a sink under `perennial chaos`.

use std::time::Duration;

use perennial::UserError;
use perennial_kafka::kafka_protocol::ResponseError;
use perennial_kafka::kafka_protocol::messages::create_topics_request::CreatableTopic;
use perennial_kafka::kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest, TopicName};
use perennial_kafka::kafka_protocol::protocol::StrBytes;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Connection, Error, Failure};
use perennial_sql_planner::table::Table;

use super::Topics;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Time for the controller to answer a request.
const REQUEST_TIMEOUT_MS: i32 = 10_000;

/// Asks for the broker's default number of partitions or replicas.
const DEFAULT: i16 = -1;

pub(in crate::connect) fn create_topic(table: &Table) -> Result<(), UserError> {
    ask_controller(table, ResponseError::TopicAlreadyExists, &|controller, name| {
        let topic = CreatableTopic::default()
            .with_name(name)
            .with_num_partitions(DEFAULT.into())
            .with_replication_factor(DEFAULT);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(REQUEST_TIMEOUT_MS);
        controller.call(&request)?.topics.iter().try_for_each(|topic| {
            let message = topic.error_message.as_deref().map(str::to_owned);
            controller.refused::<CreateTopicsRequest>(topic.error_code, message)
        })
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
