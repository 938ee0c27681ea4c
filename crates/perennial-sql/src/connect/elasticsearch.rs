//! The connectors for Elasticsearch and OpenSearch, whose bulk APIs are the same.

mod digits;
mod id;
mod index;

use std::time::Duration;

use perennial::{DataStream, SuppressRestarts, UserError};
use perennial_connectors::{BulkAction, BulkOperation, DeliveryGuarantee, ElasticsearchSink, ElasticsearchSinks};
use perennial_formats::FormatError;
use perennial_sql_expr::{DataType, Row, Zone};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table, TableOption};
use perennial_types::{ByteSize, Warning, WarningKind};

use super::columns::physical;
use super::registry::delivery_guarantee;
use super::sink_check::Checks;
use super::warnings::no_effect;
use super::{ConnectorSpec, SINK_PARALLELISM, TableSink, Target};
use crate::formats::{Documents, Format, Transport};
use crate::options::{OptionSpec, Options};
use crate::rejects::Hint;
use id::DocumentId;
use index::IndexPattern;

pub(super) const ELASTICSEARCH_7: ConnectorSpec = ConnectorSpec {
    name: "elasticsearch-7",
    description: "A sink that appends [documents](elasticsearch.md), or upserts and deletes them by the primary key.",
    metadata: "",
    options: &[OPTIONS, IGNORED],
    unsupported: &[
        ("index.suffix.field.", "name the column in 'index', as in 'orders-{region}' or 'orders-{ts|yyyy-MM}'"),
        ("ssl.", "add the certificate to those that the TaskManagers trust, for example with SSL_CERT_FILE"),
    ],
    table_keys: |table| with_format(table, |format| Ok(format.option_keys())),
    source: None,
    sink: Some(sink),
};

pub(super) const ELASTICSEARCH_8: ConnectorSpec = ConnectorSpec { name: "elasticsearch-8", ..ELASTICSEARCH_7 };

pub(super) const OPENSEARCH: ConnectorSpec = ConnectorSpec { name: "opensearch", ..ELASTICSEARCH_7 };

pub(super) const OPENSEARCH_2: ConnectorSpec = ConnectorSpec { name: "opensearch-2", ..ELASTICSEARCH_7 };

pub(super) const OPENSEARCH_3: ConnectorSpec = ConnectorSpec { name: "opensearch-3", ..ELASTICSEARCH_7 };

/// For scripts that were written for Elasticsearch 6. The server has to be newer, because the sink sends no mapping type.
pub(super) const ELASTICSEARCH_6: ConnectorSpec = ConnectorSpec { name: "elasticsearch-6", ..ELASTICSEARCH_7 };

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("hosts", "", "Required: the servers, such as `http://host:9200;http://other:9200`"),
    OptionSpec::new(
        "index",
        "",
        "Required: the index name, or a [pattern](elasticsearch.md#index-names) that builds it from column values and \
         dates",
    ),
    OptionSpec::new("document-id.key-delimiter", "_", "Separates the columns of the primary key in the document id"),
    OptionSpec::new("username", "", "The user name for basic authentication"),
    OptionSpec::new("password", "", "The user's password"),
    OptionSpec::new("allow-insecure", "false", "Accepts any TLS certificate"),
    OptionSpec::new("format", "json", "The format of documents. Only `json` is supported, and its options apply"),
    OptionSpec::new(
        "failure-handler",
        "fail",
        "`ignore` logs and skips invalid documents. `retry-rejected` is the same as `fail`",
    ),
    OptionSpec::new(
        "sink.delivery-guarantee",
        "",
        "Must be `at-least-once` if a restart can [repeat documents or leave stale ones](elasticsearch.md#guarantees). \
         `exactly-once` is not supported",
    ),
    OptionSpec::new(
        "sink.bulk-flush.max-actions",
        "1000",
        "The maximum number of actions in a bulk request, up to 10,000; 0 or -1 means 10,000",
    ),
    OptionSpec::new(
        "sink.bulk-flush.max-size",
        "2 mb",
        "Sends a bulk request when the buffered actions reach this size; 0 for no limit",
    ),
    OptionSpec::new(
        "sink.bulk-flush.interval",
        "1 s",
        "Sends a bulk request when actions have been buffered this long; 0 for the default",
    ),
    OptionSpec::new(
        "sink.bulk-flush.backoff.strategy",
        "EXPONENTIAL",
        "The backoff between retries of a bulk request: `EXPONENTIAL`, `CONSTANT` or `DISABLED` (no retries, Flink's \
         default)",
    ),
    OptionSpec::new(
        "sink.bulk-flush.backoff.max-retries",
        "8",
        "The number of consecutive retries before the task fails, up to 65,535",
    ),
    OptionSpec::new(
        "sink.bulk-flush.backoff.delay",
        "100 ms",
        "The delay before the first retry. `EXPONENTIAL` backoff doubles it with each retry, up to a minute",
    ),
    SINK_PARALLELISM,
    OptionSpec::new("connection.path-prefix", "", "A prefix for the URL path of each request"),
    OptionSpec::new("socket.timeout", "90 s", "The timeout for sending a request and receiving its response"),
    OptionSpec::new("connection.timeout", "", "No effect"),
    OptionSpec::new("connection.request-timeout", "", "No effect"),
    OptionSpec::new("connection.max-retry-timeout", "", "No effect"),
    OptionSpec::new(
        "sink.bulk-flush.max-buffered-actions",
        "",
        "No effect: a subtask buffers one bulk request at a time",
    ),
    OptionSpec::new("sink.bulk-flush.max-in-flight-actions", "", "No effect: a subtask sends one request at a time"),
    OptionSpec::new("sink.flush-on-checkpoint", "", "No effect: the sink always flushes at each checkpoint"),
];

/// The options that get a warning.
const IGNORED: &[OptionSpec] = &[
    OptionSpec::new("document-type", "", "No effect: Elasticsearch 7 and OpenSearch have no mapping types"),
    OptionSpec::new("sink.retry-on-conflicts", "", "No effect: a version conflict is retried with the backoff"),
    OptionSpec::new("lookup.*", "", "No effect: the connector is only a sink"),
];

pub(crate) fn is_index(table: &Table) -> bool {
    let connectors = [ELASTICSEARCH_6, ELASTICSEARCH_7, ELASTICSEARCH_8, OPENSEARCH, OPENSEARCH_2, OPENSEARCH_3];
    connectors.iter().any(|connector| table.value("connector") == Some(connector.name))
}

pub(super) fn warnings(table: &Table) -> Vec<Warning> {
    let is_ignored = |option: &&TableOption| is_index(table) && IGNORED.iter().any(|spec| spec.matches(&option.key));
    let mut warnings = Vec::from_iter(table.options.iter().filter(is_ignored).map(|it| no_effect(table, &it.key)));
    if table.value("connector") == Some(ELASTICSEARCH_6.name) {
        warnings.push(WarningKind::PossibleFailure.warning(format!(
            "`{}` needs Elasticsearch 7 or later, or OpenSearch; to silence this warning, set its 'connector' to \
             'elasticsearch-7'",
            table.name
        )));
    }
    warnings
}

/// Unlike other connectors, these have a default format.
fn with_format<T>(table: &Table, build: fn(&Format<'_>) -> Result<T, SqlError>) -> Result<T, SqlError> {
    let mut table = table.clone();
    if Options::new(&table, "").choice("format", &[("json", ())])?.is_none() {
        table.options.push(TableOption::implied("format", "json"));
    }
    build(&Format::new(
        &table,
        "format",
        &Vec::from_iter(physical(&table).map(|(index, _)| index)),
        Transport::Messages,
    )?)
}

/// Merging a map into a document would keep the keys that were removed.
fn has_map(ty: &DataType) -> bool {
    match ty {
        DataType::Row(fields) => fields.iter().any(|field| has_map(&field.ty)),
        _ => matches!(ty, DataType::Map(..) | DataType::Multiset(_)),
    }
}

fn sink(&Target { table, zone, needs_transactions, ref explainer, .. }: &Target<'_>) -> Result<TableSink, SqlError> {
    let options = Options::new(table, "");
    let guarantee = delivery_guarantee(&options)?;
    if guarantee == Some(DeliveryGuarantee::ExactlyOnce) {
        let error =
            options.error("sink.delivery-guarantee", "cannot be `exactly-once` for Elasticsearch or OpenSearch");
        return Err(
            error.hint("remove the option, and declare a PRIMARY KEY so that replayed rows cause no duplicates")
        );
    }
    let (index, id, documents) =
        (IndexPattern::of(table, zone)?, DocumentId::of(table)?, with_format(table, Documents::new)?);
    let changes = if id.is_none() || index.reads_clock() {
        Changes::InsertOnly
    } else if index.columns().all(|column| table.primary_key.contains(&column)) {
        Changes::Upsert
    } else {
        // Only the old row tells from which index an update has to delete the document.
        Changes::Retract
    };
    let risk = if id.is_none() {
        Some(("repeat its documents, because it has no primary key", "declare a PRIMARY KEY (…) NOT ENFORCED"))
    } else if index.reads_clock() {
        Some(("repeat its documents in a later index", "take the date of the index from a column"))
    } else {
        needs_transactions
            .then_some(("leave stale documents of this query in it", "write to a sink that has transactions"))
    };
    let merges = documents.omits_nulls() || !physical(table).any(|(_, column)| has_map(&column.ty));
    let upsert = if documents.omits_nulls() {
        BulkOperation::Patch
    } else if merges {
        BulkOperation::Upsert
    } else {
        BulkOperation::Index
    };
    let can_round = merges && physical(table).any(|(_, column)| digits::has_long_decimal(&column.ty));
    let action = move |row: &Row| -> Result<BulkAction, UserError> {
        let index = index.name(row)?;
        Ok(match &id {
            None => BulkAction::append(index, documents.encode(row)?),
            Some(id) if row.kind.is_retraction() => BulkAction::new(index, id.format(row), BulkOperation::Delete),
            Some(id) => {
                let document = documents.encode(row)?;
                if can_round {
                    digits::check(&document)?;
                }
                BulkAction::new(index, id.format(row), upsert(document))
            }
        })
    };
    let advice = if explainer.has_rejects_table() {
        "only the server can check this, so the row cannot go to the rejects table".to_owned()
    } else {
        format!("if an id, a number or a boolean is at fault, then {}", Hint::SetOption)
    };
    let explainer = explainer.clone();
    let sink = ElasticsearchSink::new(hosts(&options)?, move |row| {
        action(row)
            .map_err(|error| SuppressRestarts(explainer.explain(row, FormatError::BadRecord(error)).into()).into())
    });
    let sink = sink.with_advice(&advice);
    let sink = configure(sink, &options)?.with_delivery_guarantee(DeliveryGuarantee::AtLeastOnce);
    if let (Some((harm, remedy)), None) = (risk, guarantee) {
        let message = format!("`{}` cannot be written exactly once: a restart can {harm}", table.name);
        let hint = format!("{remedy}, or accept this with 'sink.delivery-guarantee' = 'at-least-once'");
        return Err(SqlError::new(table.span, message).hint(hint));
    }
    let checks = Checks { always: None, with_rejects: Some(sink.record_check()) };
    let add = move |rows: &DataStream<Row>| rows.sink_to_elasticsearch(sink);
    Ok(TableSink { checks, ..TableSink::new(changes, Box::new(add)) })
}

/// Asks the server whether an index that the table may write has a document.
pub(super) fn has_rows(table: &Table, timeout: Duration) -> Result<bool, UserError> {
    let options = Options::new(table, "");
    let sink = ElasticsearchSink::new(hosts(&options)?, |_| Err("a probe writes no rows".into()));
    let indices = IndexPattern::of(table, &Zone::default())?.wildcard();
    configure(sink, &options)?.with_timeout(timeout).has_documents(&indices)
}

fn hosts(options: &Options<'_>) -> Result<Vec<String>, SqlError> {
    let prefix = options.text("connection.path-prefix").unwrap_or_default().trim_matches('/');
    let url = |host: &str| {
        let is_valid = host
            .split_once("://")
            .is_some_and(|(scheme, rest)| ["http", "https"].contains(&scheme) && !rest.contains("://"));
        is_valid.then(|| format!("{}/{prefix}", host.trim_end_matches('/')))
    };
    let all = |text: &str| text.trim().trim_end_matches(';').split(';').map(str::trim).map(url).collect();
    options
        .parse("hosts", "a list such as http://host:9200;http://other:9200", all)?
        .ok_or_else(|| options.missing("hosts"))
}

fn configure(mut sink: ElasticsearchSink<Row>, options: &Options<'_>) -> Result<ElasticsearchSink<Row>, SqlError> {
    let limit = |count: u64| if count == 0 { usize::MAX } else { count as usize };
    let duration = |key| Ok::<_, SqlError>(options.get::<Duration>(key)?.filter(|duration| !duration.is_zero()));
    // Templates leave both empty for a server without authentication.
    if ["username", "password"].iter().any(|key| options.text(key).is_some_and(|text| !text.is_empty())) {
        sink = sink.with_credentials(options.require("username")?, options.require("password")?);
    }
    if options.flag("allow-insecure")? {
        sink = sink.without_certificate_verification();
    }
    let handlers = [("fail", false), ("retry-rejected", false), ("retry_rejected", false), ("ignore", true)];
    if options.choice("failure-handler", &handlers)? == Some(true) {
        sink = sink.skipping_rejected_documents();
    }
    if let Some(actions) =
        options.parse("sink.bulk-flush.max-actions", "a whole number", |text| text.parse::<i32>().ok())?
    {
        sink = sink.with_batch_size(limit(actions.try_into().unwrap_or(0)));
    }
    if let Some(ByteSize(bytes)) = options.get("sink.bulk-flush.max-size")? {
        sink = sink.with_batch_bytes(limit(bytes));
    }
    if let Some(interval) = duration("sink.bulk-flush.interval")? {
        sink = sink.with_batch_interval(interval);
    }
    if let Some(timeout) = duration("socket.timeout")? {
        sink = sink.with_timeout(timeout);
    }
    Ok(sink.with_backoff(backoff(options)?))
}

fn backoff(options: &Options<'_>) -> Result<Vec<Duration>, SqlError> {
    let factors = [("DISABLED", None), ("CONSTANT", Some(1)), ("EXPONENTIAL", Some(2))];
    let Some(factor) = options.choice("sink.bulk-flush.backoff.strategy", &factors)?.unwrap_or(Some(2)) else {
        return Ok(Vec::new());
    };
    let first = options.get("sink.bulk-flush.backoff.delay")?.unwrap_or(Duration::from_millis(100));
    let count = options.get::<u32>("sink.bulk-flush.backoff.max-retries")?.unwrap_or(8).min(u16::MAX.into());
    let longest = first.max(Duration::from_secs(60));
    Ok(std::iter::successors(Some(first), |pause| Some(pause.saturating_mul(factor).min(longest)))
        .take(count as usize)
        .collect())
}
