//! Keyed state whose fields are declared when the job is built.

use perennial::Collected;
use perennial::operator::{DynamicRecord, Operator, OperatorSetup, RecordLayout};
use perennial::prelude::*;
use perennial::testing::{Harness, Savepoint};

fn row<const ID: u8>(fields: impl Record) -> DynamicRecord<ID> {
    let mut bytes = Vec::new();
    fields.encode(&mut bytes);
    DynamicRecord::new(bytes)
}

#[derive(Clone, Default, Record)]
struct Group {
    accumulators: Option<DynamicRecord>,
    distinct: MapState<u64, u64>,
}

const DISTINCT: u64 = 20_000;

type Shown = (DynamicRecord, u64);

/// Stores its input, and shows the state when a timer fires.
#[derive(Clone)]
struct Store;

impl Operator<Shown> for Store {}

impl KeyedProcessFunction<DynamicRecord<1>, DynamicRecord, Group, Shown> for Store {
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, DynamicRecord<1>>,
        accumulators: DynamicRecord,
        group: &mut KeyState<'_, Group>,
        _: &mut Collector<'_, Shown>,
    ) -> Result<(), UserError> {
        group.accumulators = Some(accumulators);
        for value in 0..DISTINCT {
            group.distinct.put(value, value);
        }
        ctx.register_event_time_timer(1);
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        _: &mut KeyContext<'_, DynamicRecord<1>>,
        group: &mut KeyState<'_, Group>,
        out: &mut Collector<'_, Shown>,
    ) -> Result<(), UserError> {
        out.collect((group.accumulators.clone().ok_or("no accumulators")?, group.distinct.len() as u64));
        Ok(())
    }
}

fn store(input: &DataStream<DynamicRecord>, setup: OperatorSetup) -> Collected<Shown> {
    input.key_by(|_| row::<1>(7_u64)).transform(setup, Store).uid("store").collect()
}

fn setup(key: &str, accumulators: RecordLayout) -> OperatorSetup {
    OperatorSetup::new("Store")
        .with_layout::<0>(accumulators)
        .with_layout::<1>(RecordLayout::new().with_field::<u64>(key))
}

fn original() -> RecordLayout {
    RecordLayout::new().with_field::<i32>("SUM(price)").with_field::<u8>("MIN(age)").with_field::<String>("MAX(name)")
}

fn savepoint() -> Savepoint {
    let (mut harness, _) = Harness::new(|input| store(input, setup("user", original()))).unwrap();
    harness.process_element(row((-5_i32, 9_u8, "zoe".to_owned())), 0).unwrap();
    harness.snapshot().unwrap()
}

fn restore(savepoint: &Savepoint, setup: OperatorSetup) -> Result<Vec<Shown>, JobError> {
    let (mut harness, shown) = Harness::restore(savepoint, |input| store(input, setup))?;
    harness.process_watermark(1)?;
    Ok(shown.take())
}

#[test]
fn fields_are_restored_by_name() {
    let savepoint = savepoint();
    let same = restore(&savepoint, setup("user", original())).unwrap();
    assert_eq!(same, [(row((-5_i32, 9_u8, "zoe".to_owned())), DISTINCT)]);
    let changed = RecordLayout::new()
        .with_field::<String>("MAX(name)")
        .with_field::<u64>("COUNT(*)")
        .with_field::<i64>("SUM(price)");
    let converted = restore(&savepoint, setup("user", changed)).unwrap();
    assert_eq!(converted, [(row(("zoe".to_owned(), 0_u64, -5_i64)), DISTINCT)]);
}

#[test]
fn incompatible_and_invalid_declarations_are_refused() {
    let savepoint = savepoint();
    for (setup, reason) in [
        (
            setup("user", RecordLayout::new().with_field::<String>("SUM(price)")),
            "`i32` cannot be converted to `String`",
        ),
        (setup("country", original()), "its key was `DynamicRecord { user: u64 }`"),
        (setup("user", original().with_field::<u8>("MIN(age)")), "`MIN(age)` is used twice"),
        (OperatorSetup::new("Store").with_layout::<0>(original()), "has no layout"),
        (setup("user", original().with_field::<Option<DynamicRecord<1>>>("row")), "has no layout"),
        (setup("1 + user", original()), "starts with a digit"),
        (setup("user", original()).stateless(), "a keyed operator always has state"),
    ] {
        let error = perennial_types::error_chain(&restore(&savepoint, setup).unwrap_err());
        assert!(error.contains(reason), "{error}");
    }
}
