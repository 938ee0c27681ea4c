//! The jobs: the queries of `queries.sql`, and programs for the operators that only the DataStream API has.

use std::thread;
use std::time::Duration;

use perennial::prelude::*;

pub(super) const ORDERS: &str = "orders";
pub(super) const PAYMENTS: &str = "payments";
/// The only table whose rows change.
pub(super) const ACCOUNTS: &str = "accounts";

/// The columns `id`, `k`, `v` and `ms`.
pub(super) type In = (i64, i64, i64, i64);
/// The columns `a`, `b` and `c`.
pub(super) type Out = (i64, i64, i64);

/// Takes orders and payments.
type Program = fn(&DataStream<In>, &DataStream<In>) -> DataStream<Out>;

const PROGRAMS: [(&str, Program); 6] = [
    ("ordered lookups", |orders, payments| {
        in_order(&numbered(orders, payments).key_by(|row| row.0).ordered_wait(lookup_settings(), slow_lookup()))
    }),
    ("ordered lookups without a key", |orders, payments| {
        in_order(&numbered(orders, payments).ordered_wait(lookup_settings(), slow_lookup()))
    }),
    ("unordered lookups", |orders, payments| {
        orders.union([payments]).map(|(id, k, v, _)| (id, k, v)).unordered_wait(lookup_settings(), slow_lookup())
    }),
    ("sliding windows", |orders, payments| {
        let windows = SlidingEventTimeWindows::of(Duration::from_secs(8), Duration::from_secs(4));
        orders.union([payments]).key_by(|row| row.1).window(windows).count_with(emit_count)
    }),
    ("session windows", |orders, payments| {
        let windows = EventTimeSessionWindows::with_gap(Duration::from_secs(4));
        orders.union([payments]).key_by(|row| row.1).window(windows).count_with(emit_count)
    }),
    ("a join by intervals", |orders, payments| {
        let pairs = orders.key_by(|row| row.1).interval_join(&payments.key_by(|row| row.1)).between(-3000, 6000);
        pairs.process(|order, payment, _, out| {
            out.collect((order.0, payment.0, order.1));
            Ok::<_, UserError>(())
        })
    }),
];

#[derive(Clone, Copy)]
pub(super) enum Code {
    Sql(&'static str),
    Rust(Program),
}

#[derive(Clone, Copy)]
pub(super) struct Job {
    pub(super) name: &'static str,
    pub(super) code: Code,
}

impl Job {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let queries = include_str!("queries.sql").split("\n\n-- ").skip(1).map(|text| {
            let (name, query) = text.split_once('\n').unwrap();
            Self { name, code: Code::Sql(query.trim_end().trim_end_matches(';')) }
        });
        queries.chain(PROGRAMS.map(|(name, program)| Self { name, code: Code::Rust(program) }))
    }

    /// Whether it is a query with this name in it.
    pub(super) fn mentions(&self, name: &str) -> bool {
        let has_name = |query: &str| query.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == name);
        matches!(self.code, Code::Sql(query) if has_name(query))
    }

    pub(super) fn is_program(&self) -> bool {
        matches!(self.code, Code::Rust(_))
    }

    pub(super) fn needs_batch_mode(&self) -> bool {
        self.name.ends_with("in batch mode")
    }

    /// Whether `b` is the end of a window in event time.
    pub(super) fn has_windows(&self) -> bool {
        self.mentions("window_end") && self.mentions("ts") || self.is_program() && self.name.ends_with("windows")
    }

    /// The tables that a history writes.
    pub(super) fn inputs(&self) -> Vec<&'static str> {
        let reads_both = self.is_program() || self.mentions("events");
        let is_read = |table: &&str| match *table {
            ACCOUNTS => self.mentions(ACCOUNTS),
            PAYMENTS if self.mentions("last_payments") => true,
            table => reads_both || self.mentions(table),
        };
        [ORDERS, PAYMENTS, ACCOUNTS].into_iter().filter(is_read).collect()
    }
}

/// Numbers the rows of each key.
fn numbered(orders: &DataStream<In>, payments: &DataStream<In>) -> DataStream<Out> {
    orders.union([payments]).key_by(|row| row.1).count().map(|(k, number)| (k, number.cast_signed(), 0))
}

/// Shows in which order the numbered rows of each key leave a lookup.
fn in_order(found: &DataStream<Out>) -> DataStream<Out> {
    found.key_by(|row| row.0).process(|_, (k, number, _), previous: &mut i64, out| {
        out.collect((k, number, std::mem::replace(previous, number)));
        Ok::<_, UserError>(())
    })
}

fn lookup_settings() -> AsyncSettings {
    AsyncSettings::new(Duration::from_secs(3600))
}

/// Takes long enough to be in flight at the next disturbance.
fn slow_lookup() -> impl AsyncFunction<Out, Out> + Clone + Sync + 'static {
    let look_up = |row: Out| {
        thread::sleep(Duration::from_millis(4));
        Ok::<_, UserError>(vec![row])
    };
    Blocking::new(2, move |_| Ok::<_, UserError>(look_up))
}

fn emit_count(k: &i64, context: &WindowContext, count: u64, out: &mut Collector<'_, Out>) -> Result<(), UserError> {
    out.collect((*k, context.window.end, count.cast_signed()));
    Ok(())
}
