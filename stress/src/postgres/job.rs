//! The job: it counts records by key, and replaces the row of a key by each count. This program is its artifact.

use std::time::Duration;

use perennial::prelude::*;
use perennial_connectors::prelude::*;

/// What the registry calls it.
pub(crate) const NAME: &str = "totals";

/// Rows of the table. Each gets as many records.
pub(super) const KEYS: u64 = 1000;

/// The newest count of a batch replaces that of its row, and every count adds to the number of writes.
const REPLACE: &str = "
INSERT INTO totals AS old (key, newest, writes)
SELECT (count ->> 0)::bigint, max((count ->> 1)::bigint), count(*) FROM json_array_elements($1::json) AS count GROUP BY 1
ON CONFLICT (key) DO UPDATE SET newest = excluded.newest, writes = old.writes + excluded.writes";

pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    env.enable_checkpointing(Duration::from_millis(args.parse_or("interval-ms", 1000)?))
        .set_option("restart-strategy.type", "fixed-delay")
        .set_option("restart-strategy.fixed-delay.attempts", "1000000")
        .set_option("restart-strategy.fixed-delay.delay", "50ms");
    let (records, rate) = (args.parse_or("records", 1_000_000)?, args.parse_or("rate", 20_000.0)?);
    let counts =
        env.generate(|number| number % KEYS).count(records).rate(rate).uid("numbers").key_by(|key| *key).count();
    let sink = PostgresSink::statement(args.require("address")?, REPLACE);
    counts.uid("counts").sink_to_postgres(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce)).uid("totals");
    Ok(())
}
