//! The transactions that Kafka knows.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest};
use kafka_protocol::protocol::StrBytes;

use super::identity::transactional;
use crate::error::Failure;
use crate::{Cluster, Coordinated, Error};

/// Whether all brokers list transactions, as they do since Kafka 3.0.
pub fn lists_transactions(cluster: &mut Cluster, timeout: Duration) -> Result<bool, Error> {
    cluster.persist(timeout, |cluster| {
        for broker in cluster.brokers()? {
            if cluster.connection(broker)?.version::<ListTransactionsRequest>().is_err() {
                return Ok(false);
            }
        }
        Ok(true)
    })
}

/// Names of the open transactions that `is_wanted`. Who may write with a transactional id also sees it here.
///
/// The result is empty unless the cluster [lists transactions](lists_transactions).
pub fn open_transactions(
    cluster: &mut Cluster,
    patience: Duration,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<String>, Error> {
    cluster.persist(patience, |cluster| list(cluster, "Ongoing", &is_wanted))
}

/// Waits until Kafka has carried out the commits that it has accepted, of transactions that `is_wanted`.
///
/// Kafka answers a commit before it has told the partitions and groups. In between, the transaction is not listed as committed, and its
/// [notes](super::notes()) are not there. Brokers before Kafka 3.0 do not list transactions, so nothing is waited for with them.
pub fn await_commits(cluster: &mut Cluster, patience: Duration, is_wanted: impl Fn(&str) -> bool) -> Result<(), Error> {
    let mut awaited: Option<Vec<String>> = None;
    cluster.persist(patience, |cluster| {
        // A job that still runs has a later commit under way most of the time.
        let is_awaited = |name: &str| match &awaited {
            Some(awaited) => awaited.iter().any(|awaited| awaited == name),
            None => is_wanted(name),
        };
        let left = list(cluster, "PrepareCommit", is_awaited)?;
        let Some(name) = awaited.insert(left).first() else { return Ok(()) };
        let coordinator = cluster.coordinator(&Coordinated::Transaction(name.clone()))?;
        let detail = format!("the commit of the transaction {name} is not complete");
        coordinator.refused::<ListTransactionsRequest>(ResponseError::ConcurrentTransactions.code(), detail)
    })
}

/// Names of the transactions that `is_wanted` and that were committed last, each with the time when it was begun: milliseconds since 1970 by the
/// clock of its coordinator.
pub fn committed_transactions(
    cluster: &mut Cluster,
    patience: Duration,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<(String, i64)>, Error> {
    await_commits(cluster, patience, &is_wanted)?;
    let names = cluster.persist(patience, |cluster| list(cluster, "CompleteCommit", &is_wanted))?;
    let mut committed = Vec::new();
    for name in names {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional(&name)]);
        let answer = cluster.persist(patience, |cluster| {
            cluster.coordinator(&Coordinated::Transaction(name.clone()))?.call(&request)
        })?;
        let begun = answer.transaction_states.first().map(|described| described.transaction_start_time_ms);
        committed.extend(begun.map(|begun| (name, begun)));
    }
    Ok(committed)
}

/// Whether the last transaction under an id is committed. `None` if Kafka does not know the id, or is older than 3.0.
pub fn is_committed(cluster: &mut Cluster, timeout: Duration, transactional_id: &str) -> Result<Option<bool>, Error> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional(transactional_id)]);
    let described = cluster.persist(timeout, |cluster| {
        let connection = cluster.coordinator(&Coordinated::Transaction(transactional_id.to_owned()))?;
        let Some(described) = connection.call(&request)?.transaction_states.pop() else { return Ok(None) };
        connection.refused::<DescribeTransactionsRequest>(described.error_code, transactional_id.to_owned())?;
        Ok(Some(described.transaction_state.ends_with("Commit")))
    });
    match described {
        Err(error) if error.code() == Some(ResponseError::TransactionalIdNotFound) => Ok(None),
        Err(error) if matches!(error.failure(), Failure::Unsupported { .. }) => Ok(None),
        described => described,
    }
}

/// Names of transactions in a state.
fn list(cluster: &mut Cluster, state: &'static str, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<String>, Error> {
    let request = ListTransactionsRequest::default().with_state_filters(vec![StrBytes::from_static_str(state)]);
    let mut listed = Vec::new();
    for broker in cluster.brokers()? {
        let connection = cluster.connection(broker)?;
        let answer = match connection.call(&request) {
            Err(error) if matches!(error.failure(), Failure::Unsupported { .. }) => return Ok(Vec::new()),
            answer => answer?,
        };
        connection.refused::<ListTransactionsRequest>(answer.error_code, None)?;
        let names = answer.transaction_states.iter().map(|state| state.transactional_id.0.as_str());
        listed.extend(names.filter(|name| is_wanted(name)).map(str::to_owned));
    }
    Ok(listed)
}
