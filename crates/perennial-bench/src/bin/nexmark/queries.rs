//! The queries as a user would write them. `Queries.java` has the same steps, records and state.
//!
//! A comment with three dashes names the queries whose code follows: `length.rs` counts it.

pub(crate) mod by_hand;

use std::time::Duration;

use perennial::prelude::*;
use serde::{Deserialize, Serialize};

use crate::event::{Auction, Bid, Event, Person};

const TEN_SECONDS: Duration = Duration::from_secs(10);
const TWO_SECONDS: Duration = Duration::from_secs(2);
const DAY_MS: i64 = 86_400_000;

/// The category that q3 and q20 ask for.
const CATEGORY: u64 = 10;

fn with_event_time(events: &DataStream<Event>) -> DataStream<Event> {
    let strategy = WatermarkStrategy::for_bounded_out_of_orderness(Duration::from_secs(4));
    events.assign_timestamps_and_watermarks(strategy.with_timestamp_assigner(Event::date_time))
}

// Some queries read two kinds of events. The filters see to it that no others are copied for that.

fn persons(events: &DataStream<Event>) -> DataStream<Person> {
    let persons = events.filter(|event| matches!(event, Event::Person(_)));
    persons.filter_map(|event| if let Event::Person(person) = event { Some(person) } else { None })
}

fn auctions(events: &DataStream<Event>) -> DataStream<Auction> {
    let auctions = events.filter(|event| matches!(event, Event::Auction(_)));
    auctions.filter_map(|event| if let Event::Auction(auction) = event { Some(auction) } else { None })
}

fn bids(events: &DataStream<Event>) -> DataStream<Bid> {
    events.filter_map(|event| if let Event::Bid(bid) = event { Some(bid) } else { None })
}

// --- q0 q1 q7

#[derive(Clone, Hash, Record, Serialize, Deserialize)]
pub(crate) struct BidRow {
    auction: u64,
    bidder: u64,
    price: u64,
    #[record(timestamp)]
    date_time: i64,
    extra: String,
}

fn row(Bid { auction, bidder, price, date_time, extra, .. }: Bid) -> BidRow {
    BidRow { auction, bidder, price, date_time, extra }
}

// --- q0

pub(crate) fn q0(events: &DataStream<Event>) -> DataStream<BidRow> {
    bids(events).map(row)
}

// --- q1

/// Prices in euros: tenths of a cent, so that they are exact.
pub(crate) fn q1(events: &DataStream<Event>) -> DataStream<BidRow> {
    bids(events).map(|bid| BidRow { price: bid.price * 908, ..row(bid) })
}

// --- q2

pub(crate) fn q2(events: &DataStream<Event>) -> DataStream<(u64, u64)> {
    bids(events).filter(|bid| bid.auction % 123 == 0).map(|bid| (bid.auction, bid.price))
}

// --- q3

/// Name, city and state.
pub(crate) type Seller = (String, String, String);

/// Sellers and their auctions.
pub(crate) fn q3(events: &DataStream<Event>) -> DataStream<(Seller, u64)> {
    let persons = persons(events).filter(|person| ["OR", "ID", "CA"].contains(&person.state.as_str()));
    let auctions = auctions(events).filter(|auction| auction.category == CATEGORY);
    let auctions = auctions.map(|auction| (auction.seller, auction.id));
    persons.key_by(|person| person.id).connect(&auctions.key_by(|auction| auction.0)).process(
        |_, person, (known, waiting): &mut (ValueState<Seller>, ListState<u64>), out| {
            let seller = (person.name, person.city, person.state);
            out.extend(waiting.take().into_iter().map(|auction| (seller.clone(), auction)));
            known.update(seller);
            Ok::<_, UserError>(())
        },
        |_, (_, auction), (known, waiting), out| {
            match known.value() {
                Some(seller) => out.collect((seller.clone(), auction)),
                None => waiting.add(auction),
            }
            Ok(())
        },
    )
}

// --- q4

/// The highest bid of an auction has risen.
#[derive(Clone, Record)]
struct Rise {
    category: u64,
    by: u64,
    is_first: bool,
}

/// An auction, and its highest bid so far or those that have come before it.
#[derive(Clone, Default, Record)]
struct Offers {
    /// Category, begin, end.
    auction: Option<(u64, i64, i64)>,
    highest: u64,
    early: Vec<(u64, i64)>,
}

impl Offers {
    fn offer(&mut self, price: u64, at: i64, out: &mut Collector<'_, Rise>) {
        let Some((category, begin, end)) = self.auction else { return self.early.push((price, at)) };
        if (begin..=end).contains(&at) && price > self.highest {
            out.collect(Rise { category, by: price - self.highest, is_first: self.highest == 0 });
            self.highest = price;
        }
    }
}

/// Category and average after each change.
pub(crate) fn q4(events: &DataStream<Event>) -> DataStream<(u64, u64)> {
    let auctions = auctions(events).map(|auction| (auction.id, (auction.category, auction.date_time, auction.expires)));
    let bids = bids(events).map(|bid| (bid.auction, bid.price, bid.date_time));
    let rises = auctions.key_by(|auction| auction.0).connect(&bids.key_by(|bid| bid.0)).process(
        |_, (_, auction), offers: &mut Offers, out| {
            offers.auction = Some(auction);
            for (price, at) in std::mem::take(&mut offers.early) {
                offers.offer(price, at, out);
            }
            Ok::<_, UserError>(())
        },
        |_, (_, price, at), offers, out| {
            offers.offer(price, at, out);
            Ok(())
        },
    );
    rises.key_by(|rise| rise.category).fold(
        (0, 0),
        |(sum, auctions), rise| {
            *sum += rise.by;
            *auctions += u64::from(rise.is_first);
        },
        |category, (sum, auctions)| (*category, sum / auctions),
    )
}

// --- q5 q7

/// Keeps the records that no other one is above.
#[derive(Clone)]
struct Highest<F>(F);

impl<T: Record, F: Fn(&T) -> u64 + Clone + Send + Sync + 'static> AggregateFunction<T> for Highest<F> {
    type Accumulator = Vec<T>;
    type Output = Vec<T>;

    fn create_accumulator(&self) -> Vec<T> {
        Vec::new()
    }

    fn add(&self, highest: &mut Vec<T>, record: T) {
        let (most, value) = (highest.first().map_or(0, &self.0), (self.0)(&record));
        if value > most {
            highest.clear();
        }
        if value >= most {
            highest.push(record);
        }
    }

    fn get_result(&self, highest: &Vec<T>) -> Vec<T> {
        highest.clone()
    }

    fn merge(&self, highest: &mut Vec<T>, other: &Vec<T>) {
        other.iter().for_each(|record| self.add(highest, record.clone()));
    }
}

// --- q5

/// Auction and bids.
pub(crate) fn q5(events: &DataStream<Event>) -> DataStream<(u64, u64)> {
    let bids = bids(&with_event_time(events)).map(|bid| (bid.auction, bid.date_time)).with_timestamps(|bid| bid.1);
    let windows = bids.key_by(|bid| bid.0).window(SlidingEventTimeWindows::of(TEN_SECONDS, TWO_SECONDS));
    let counts = windows.count_with(|auction, context, bids, out| {
        out.collect((*auction, bids, context.window.end));
        Ok::<_, UserError>(())
    });
    let counts = counts.with_timestamps(|count| count.2 - 1).window_all(TumblingEventTimeWindows::of(TWO_SECONDS));
    counts
        .aggregate(Highest(|count: &(u64, u64, i64)| count.1))
        .flat_map(|hottest, out| out.extend(hottest.into_iter().map(|(auction, bids, _)| (auction, bids))))
}

// --- q7

pub(crate) fn q7(events: &DataStream<Event>) -> DataStream<BidRow> {
    let bids = bids(&with_event_time(events)).map(row).window_all(TumblingEventTimeWindows::of(TEN_SECONDS));
    bids.aggregate(Highest(|bid: &BidRow| bid.price)).flat_map(|highest, out| out.extend(highest))
}

// --- q8

/// Id, name and begin of the window.
pub(crate) fn q8(events: &DataStream<Event>) -> DataStream<(u64, String, i64)> {
    let events = with_event_time(events);
    let persons = persons(&events).map(|person| (person.id, person.name, person.date_time)).with_timestamps(|p| p.2);
    let sellers = auctions(&events).map(|auction| (auction.seller, auction.date_time)).with_timestamps(|a| a.1);
    persons
        .co_group(&sellers)
        .where_(|person| person.0)
        .equal_to(|seller| seller.0)
        .window(TumblingEventTimeWindows::of(TEN_SECONDS))
        .apply(|persons, auctions, out| {
            if !auctions.is_empty() {
                let begin = |at: i64| at - at.rem_euclid(TEN_SECONDS.as_millis() as i64);
                out.extend(persons.iter().map(|(id, name, at)| (*id, name.clone(), begin(*at))));
            }
            Ok::<_, UserError>(())
        })
}

// --- q11

/// Bidder, bids, begin and end.
pub(crate) fn q11(events: &DataStream<Event>) -> DataStream<(u64, u64, i64, i64)> {
    let bids = bids(&with_event_time(events)).map(|bid| (bid.bidder, bid.date_time)).with_timestamps(|bid| bid.1);
    let sessions = bids.key_by(|bid| bid.0).window(EventTimeSessionWindows::with_gap(TEN_SECONDS));
    sessions.count_with(|bidder, context, bids, out| {
        out.collect((*bidder, bids, context.window.start, context.window.end));
        Ok::<_, UserError>(())
    })
}

// --- q17

/// The bids for an auction on a day.
#[derive(Clone, Default, Hash, Record, Serialize, Deserialize)]
pub(crate) struct BidsOfDay {
    auction: u64,
    day: String,
    total: u64,
    below_10_000: u64,
    below_1_000_000: u64,
    above: u64,
    min_price: u64,
    max_price: u64,
    avg_price: u64,
    sum_price: u64,
}

impl BidsOfDay {
    /// None so far. The day is that since 1970.
    fn new(auction: u64, day: i64) -> Self {
        let day = (time::OffsetDateTime::UNIX_EPOCH + time::Duration::days(day)).date().to_string();
        Self { auction, day, min_price: u64::MAX, ..Self::default() }
    }

    fn add(&mut self, price: u64) {
        self.total += 1;
        match price {
            0..10_000 => self.below_10_000 += 1,
            10_000..1_000_000 => self.below_1_000_000 += 1,
            _ => self.above += 1,
        }
        self.min_price = self.min_price.min(price);
        self.max_price = self.max_price.max(price);
        self.sum_price += price;
        self.avg_price = self.sum_price / self.total;
    }
}

pub(crate) fn q17(events: &DataStream<Event>) -> DataStream<BidsOfDay> {
    let bids = bids(events).map(|bid| (bid.auction, bid.price, bid.date_time));
    let by_day = bids.key_by(|bid| (bid.0, bid.2.div_euclid(DAY_MS)));
    by_day.process(|(auction, day), (_, price, _), so_far: &mut Option<BidsOfDay>, out| {
        let so_far = so_far.get_or_insert_with(|| BidsOfDay::new(*auction, *day));
        so_far.add(price);
        out.collect(so_far.clone());
        Ok::<_, UserError>(())
    })
}

// --- q18

pub(crate) fn q18(events: &DataStream<Event>) -> DataStream<Bid> {
    bids(events).key_by(|bid| (bid.bidder, bid.auction)).process(|_, bid, newest: &mut ValueState<i64>, out| {
        if newest.value().is_none_or(|newest| *newest <= bid.date_time) {
            newest.update(bid.date_time);
            out.collect(bid);
        }
        Ok::<_, UserError>(())
    })
}

// --- q19

/// Rank and bid, whenever another bid has the rank.
pub(crate) fn q19(events: &DataStream<Event>) -> DataStream<(u64, Bid)> {
    bids(events).key_by(|bid| bid.auction).process(|_, bid, highest: &mut ListState<Bid>, out| {
        let highest = highest.get_mut();
        let rank = highest.partition_point(|other| other.price >= bid.price);
        if rank < 10 {
            highest.truncate(9);
            highest.insert(rank, bid);
            out.extend((1..).zip(&*highest).skip(rank).map(|(rank, bid)| (rank, bid.clone())));
        }
        Ok::<_, UserError>(())
    })
}

// --- q20

pub(crate) fn q20(events: &DataStream<Event>) -> DataStream<(Bid, Auction)> {
    let (auctions, bids) = (auctions(events), bids(events));
    auctions.key_by(|auction| auction.id).connect(&bids.key_by(|bid| bid.auction)).process(
        // An auction of another category is known as none.
        |_, auction, (known, early): &mut (ValueState<Option<Auction>>, ListState<Bid>), out| {
            let (auction, early) = (Some(auction).filter(|auction| auction.category == CATEGORY), early.take());
            if let Some(auction) = &auction {
                out.extend(early.into_iter().map(|bid| (bid, auction.clone())));
            }
            known.update(auction);
            Ok::<_, UserError>(())
        },
        |_, bid, (known, early), out| {
            match known.value() {
                Some(Some(auction)) => out.collect((bid, auction.clone())),
                Some(None) => {}
                None => early.add(bid),
            }
            Ok(())
        },
    )
}
