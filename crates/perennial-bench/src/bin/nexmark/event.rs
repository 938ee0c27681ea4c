//! Events of an online auction house, computed from their number alone: the same at any parallelism, and in `Events.java`.
//!
//! Proportions, ids, skew and sizes are those of the public Nexmark generator with its default settings.

#![expect(clippy::indexing_slicing, reason = "random numbers are below the length of what they choose from")]

use std::sync::Arc;

use perennial::Generated;
use perennial::prelude::*;
use serde::{Deserialize, Serialize};

/// Events in a second of event time, where they are measured.
pub(crate) const EVENTS_PER_SECOND: u64 = 100_000;
/// Events whose results are compared, and how many are in a second: windows close while events still come.
pub(crate) const CHECKED: (u64, u64) = (300_000, 20_000);

/// Event time of event 0: 2015-07-15.
pub(crate) const BASE_TIME_MS: i64 = 1_436_918_400_000;
/// First id of persons and auctions.
const FIRST_ID: u64 = 1000;
const FIRST_CATEGORY: u64 = 10;
const CATEGORIES: u64 = 5;
/// One in so many ids is hot for a while.
const HOT_EVERY: u64 = 100;
/// Ids that are named before they exist.
const LEAD: u64 = 10;
const ACTIVE_PERSONS: u64 = 1000;
const AUCTIONS_IN_FLIGHT: u64 = 100;
const CHANNELS: u64 = 10_000;
const POOL_BYTES: u64 = 1 << 20;

#[derive(Clone, Hash, Record, Serialize, Deserialize)]
pub(crate) struct Person {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) email_address: String,
    pub(crate) credit_card: String,
    pub(crate) city: String,
    pub(crate) state: String,
    pub(crate) date_time: i64,
    pub(crate) extra: String,
}

#[derive(Clone, Hash, Record, Serialize, Deserialize)]
pub(crate) struct Auction {
    pub(crate) id: u64,
    pub(crate) item_name: String,
    pub(crate) description: String,
    pub(crate) initial_bid: u64,
    pub(crate) reserve: u64,
    pub(crate) date_time: i64,
    pub(crate) expires: i64,
    pub(crate) seller: u64,
    pub(crate) category: u64,
    pub(crate) extra: String,
}

#[derive(Clone, Hash, Record, Serialize, Deserialize)]
pub(crate) struct Bid {
    pub(crate) auction: u64,
    pub(crate) bidder: u64,
    /// In cents.
    pub(crate) price: u64,
    pub(crate) channel: String,
    pub(crate) url: String,
    #[record(timestamp)]
    pub(crate) date_time: i64,
    pub(crate) extra: String,
}

#[derive(Clone, Hash, Record, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Person(Person),
    Auction(Auction),
    Bid(Bid),
}

impl Event {
    /// When it happened, in ms since 1970.
    pub(crate) fn date_time(&self) -> i64 {
        match self {
            Self::Person(person) => person.date_time,
            Self::Auction(auction) => auction.date_time,
            Self::Bid(bid) => bid.date_time,
        }
    }
}

/// SplitMix64, begun anew for each event.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Of `0..bound`, which is below 2^32.
    fn below(&mut self, bound: u64) -> u64 {
        ((self.next() >> 32) * bound) >> 32
    }

    /// From a dollar to a million, evenly over the magnitudes.
    fn price(&mut self) -> u64 {
        let unit = (self.next() >> 11) as f64 / (1u64 << 53) as f64;
        (10f64.powf(unit * 6.0) * 100.0).round() as u64
    }
}

/// What strings are made of.
struct Texts {
    pool: String,
    channels: Vec<(String, String)>,
    hot_channels: Vec<(String, String)>,
}

const CITIES: [&str; 10] =
    ["Phoenix", "Los Angeles", "San Francisco", "Boise", "Portland", "Bend", "Redmond", "Seattle", "Kent", "Cheyenne"];
const STATES: [&str; 6] = ["AZ", "CA", "ID", "OR", "WA", "WY"];

impl Texts {
    fn new() -> Self {
        let mut random = Random(7);
        let pool: String = (0..POOL_BYTES).map(|_| char::from(b'a' + random.below(26) as u8)).collect();
        let mut url = |rest: &str| {
            let mut word = || {
                let from = random.below(POOL_BYTES - 5) as usize;
                &pool[from..from + 5]
            };
            format!("https://www.nexmark.com/{}/{}/{}/item.htm?query=1{rest}", word(), word(), word())
        };
        let hot_channels = ["Google", "Facebook", "Baidu", "Apple"].map(|name| (name.to_owned(), url(""))).to_vec();
        let channels = (0..CHANNELS)
            .map(|channel| (format!("channel-{channel}"), url(&format!("&channel_id={channel}"))))
            .collect();
        Self { pool, channels, hot_channels }
    }

    fn piece(&self, random: &mut Random, bytes: u64) -> String {
        let from = random.below(POOL_BYTES - bytes) as usize;
        self.pool[from..from + bytes as usize].to_owned()
    }

    /// Up to `most` bytes.
    fn word(&self, random: &mut Random, most: u64) -> String {
        let bytes = 3 + random.below(most - 3);
        self.piece(random, bytes)
    }

    /// Fills an event up to its size, give or take a fifth.
    fn extra(&self, random: &mut Random, so_far: usize, size: usize) -> String {
        let missing = size.saturating_sub(so_far) as u64;
        let fifth = missing / 5;
        let bytes = missing - fifth + random.below(2 * fifth + 1);
        self.piece(random, bytes)
    }
}

/// Makes events of their numbers.
#[derive(Clone)]
pub(crate) struct Generator {
    texts: Arc<Texts>,
    events_per_second: u64,
}

impl Generator {
    /// Events of so many per second of event time.
    pub(crate) fn new(events_per_second: u64) -> Self {
        Self { texts: Arc::new(Texts::new()), events_per_second }
    }

    /// The first events, one after another.
    pub(crate) fn events(&self, count: u64) -> impl Iterator<Item = Event> {
        (0..count).map(|number| self.event(number))
    }

    /// The same as the source of a job.
    pub(crate) fn stream(&self, env: &StreamExecutionEnvironment, count: u64) -> Generated<Event> {
        let generator = self.clone();
        env.generate(move |number| generator.event(number)).count(count)
    }

    /// The event of this number.
    pub(crate) fn event(&self, number: u64) -> Event {
        let (mut random, date_time) = (Random(number), self.time_of(number));
        match number % 50 {
            0 => Event::Person(self.person(number, &mut random, date_time)),
            1..4 => Event::Auction(self.auction(number, &mut random, date_time)),
            _ => Event::Bid(self.bid(number, &mut random, date_time)),
        }
    }

    fn time_of(&self, number: u64) -> i64 {
        BASE_TIME_MS + (number * 1000 / self.events_per_second) as i64
    }

    fn person(&self, number: u64, random: &mut Random, date_time: i64) -> Person {
        let texts = &self.texts;
        let name = format!("{} {}", texts.word(random, 8), texts.word(random, 9));
        let email_address = format!("{}@{}.com", texts.word(random, 7), texts.word(random, 5));
        let credit_card = format!("{:016}", random.next() % 10_000_000_000_000_000);
        let city = CITIES[random.below(CITIES.len() as u64) as usize].to_owned();
        let state = STATES[random.below(STATES.len() as u64) as usize].to_owned();
        let so_far = 8 + name.len() + email_address.len() + credit_card.len() + city.len() + state.len();
        let extra = texts.extra(random, so_far, 200);
        Person { id: FIRST_ID + last_person(number), name, email_address, credit_card, city, state, date_time, extra }
    }

    fn auction(&self, number: u64, random: &mut Random, date_time: i64) -> Auction {
        let seller = match random.below(4) {
            0 => some_person(number, random),
            _ => last_person(number) / HOT_EVERY * HOT_EVERY,
        };
        let category = FIRST_CATEGORY + random.below(CATEGORIES);
        let initial_bid = random.price();
        let reserve = initial_bid + random.price();
        // Until as many auctions have begun as are in flight, on average.
        let length = self.time_of(number + AUCTIONS_IN_FLIGHT * 50 / 3) - date_time;
        let expires = date_time + 1 + random.below((2 * length).max(1) as u64) as i64;
        let (item_name, description) = (self.texts.word(random, 20), self.texts.word(random, 100));
        let extra = self.texts.extra(random, 48 + item_name.len() + description.len(), 500);
        let (id, seller) = (FIRST_ID + last_auction(number), FIRST_ID + seller);
        Auction { id, item_name, description, initial_bid, reserve, date_time, expires, seller, category, extra }
    }

    fn bid(&self, number: u64, random: &mut Random, date_time: i64) -> Bid {
        let last = last_auction(number);
        let auction = match random.below(2) {
            0 => {
                let first = last.saturating_sub(AUCTIONS_IN_FLIGHT);
                first + random.below(last - first + 1 + LEAD)
            }
            _ => last / HOT_EVERY * HOT_EVERY,
        };
        let bidder = match random.below(4) {
            0 => some_person(number, random),
            _ => last_person(number) / HOT_EVERY * HOT_EVERY + 1,
        };
        let price = random.price();
        let (channel, url) = match random.below(2) {
            0 => &self.texts.channels[random.below(CHANNELS) as usize],
            _ => &self.texts.hot_channels[random.below(4) as usize],
        };
        let extra = self.texts.extra(random, 32, 100);
        let (auction, bidder) = (FIRST_ID + auction, FIRST_ID + bidder);
        Bid { auction, bidder, price, channel: channel.clone(), url: url.clone(), date_time, extra }
    }
}

/// The newest person when this event happens, from 0.
fn last_person(number: u64) -> u64 {
    number / 50
}

/// The newest auction when this event, an auction or bid, happens, from 0.
fn last_auction(number: u64) -> u64 {
    number / 50 * 3 + (number % 50).min(3) - 1
}

/// One of the newest persons, or one who comes soon.
fn some_person(number: u64, random: &mut Random) -> u64 {
    let persons = last_person(number) + 1;
    let active = persons.min(ACTIVE_PERSONS);
    persons - active + random.below(active + LEAD)
}
