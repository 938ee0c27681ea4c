//! A job with seven windows and three joins, whose rebuild the script `run` measures.

use std::process::ExitCode;
use std::time::Duration;

use perennial::prelude::*;
use perennial_connectors::prelude::*;

#[derive(Clone, Record)]
struct Order {
    id: u64,
    customer: u64,
    product: String,
    cents: u64,
    time: i64,
}

#[derive(Clone, Record)]
struct Payment {
    order: u64,
    method: String,
    cents: u64,
    time: i64,
}

#[derive(Clone)]
struct Mean;

impl AggregateFunction<Order> for Mean {
    type Accumulator = (u64, u64);
    type Output = u64;

    fn create_accumulator(&self) -> (u64, u64) {
        (0, 0)
    }

    fn add(&self, (sum, count): &mut (u64, u64), order: Order) {
        (*sum, *count) = (*sum + order.cents, *count + 1);
    }

    fn get_result(&self, (sum, count): &(u64, u64)) -> u64 {
        sum / count.max(&1)
    }

    fn merge(&self, into: &mut (u64, u64), other: &(u64, u64)) {
        *into = (into.0 + other.0, into.1 + other.1);
    }
}

type Line = (String, u64);

fn main() -> ExitCode {
    JobRegistry::new().job("shop", shop).run()
}

fn line(name: impl ToString, value: u64, out: &mut Collector<'_, Line>) -> Result<(), UserError> {
    out.collect((name.to_string(), value));
    Ok(())
}

fn shop(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let seconds = Duration::from_secs;
    let tumbling = |length| TumblingEventTimeWindows::of(seconds(length));
    let orders = env
        .generate(|id| Order {
            id,
            customer: id % 1_000,
            product: format!("p{}", id % 50),
            cents: id % 977,
            time: id as i64,
        })
        .count(200_000)
        .assign_timestamps_and_watermarks(
            WatermarkStrategy::for_bounded_out_of_orderness(seconds(1))
                .with_timestamp_assigner(|order: &Order| order.time),
        );
    let payments = orders.map(|order| Payment {
        order: order.id,
        method: format!("m{}", order.id % 3),
        cents: order.cents,
        time: order.time,
    });
    let by_customer = orders.key_by(|order| order.customer);
    let by_product = orders.key_by_ref(|order: &Order| &order.product);
    let by_method = payments.key_by_ref(|payment: &Payment| &payment.method);

    let lines = [
        by_customer.window(tumbling(10)).aggregate_with(Mean, |key, _, mean, out| line(key, mean, out)),
        by_product
            .window(SlidingEventTimeWindows::of(seconds(60), seconds(10)))
            .aggregate_with(Mean, |key, _, mean, out| line(key, mean, out)),
        by_customer
            .window(EventTimeSessionWindows::with_gap(seconds(5)))
            .process(|key, _, orders, out| line(key, orders.len() as u64, out)),
        by_product
            .window(tumbling(5))
            .process(|key, _, orders, out| line(key, orders.iter().map(|order| order.cents).sum(), out)),
        by_method
            .window(tumbling(1))
            .reduce(|sum, next| Payment { cents: sum.cents + next.cents, ..next })
            .map(|sum| (sum.method, sum.cents)),
        by_method
            .window(EventTimeSessionWindows::with_gap(seconds(2)))
            .reduce(|first, _| first)
            .map(|first| (first.method, first.order)),
        by_customer
            .window(tumbling(30))
            .reduce(|most, next| if next.cents > most.cents { next } else { most })
            .map(|most| (most.product, most.cents)),
        orders
            .join(&payments)
            .where_(|order| order.id)
            .equal_to(|payment| payment.order)
            .window(tumbling(1))
            .apply(|order, payment| (order.product.clone(), payment.cents)),
        orders
            .join(&orders)
            .where_(|order| order.customer)
            .equal_to(|order| order.customer)
            .window(tumbling(2))
            .apply(|left, right| (left.product.clone(), right.id)),
        orders
            .key_by(|order| order.id)
            .interval_join(&payments.key_by(|payment| payment.order))
            .between(0, 1_000)
            .process(|order, payment, _, out| line(&payment.method, order.cents, out)),
    ];
    lines[0].union(&lines[1..]).write_as_csv(args.require("out")?);
    Ok(())
}
