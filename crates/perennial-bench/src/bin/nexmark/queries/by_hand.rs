//! The same results by plain loops over the events in their order: to check against, and to see what the work itself costs.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::{BidRow, BidsOfDay, CATEGORY, Seller, row};
use crate::event::{Auction, Bid, Event};

type Map<K, V> = HashMap<K, V, RandomState>;

/// Where events come from.
pub(crate) type Events<'a> = &'a mut dyn Iterator<Item = Event>;

/// Where results go.
pub(crate) type Emit<'a, T> = &'a mut dyn FnMut(T);

const TEN_SECONDS_MS: i64 = 10_000;
const TWO_SECONDS_MS: i64 = 2_000;

fn bids(events: Events<'_>) -> impl Iterator<Item = Bid> {
    events.filter_map(|event| if let Event::Bid(bid) = event { Some(bid) } else { None })
}

pub(crate) fn q0(events: Events<'_>, emit: Emit<'_, BidRow>) {
    bids(events).map(row).for_each(emit);
}

pub(crate) fn q1(events: Events<'_>, emit: Emit<'_, BidRow>) {
    bids(events).map(|bid| BidRow { price: bid.price * 908, ..row(bid) }).for_each(emit);
}

pub(crate) fn q2(events: Events<'_>, emit: Emit<'_, (u64, u64)>) {
    bids(events).filter(|bid| bid.auction % 123 == 0).for_each(|bid| emit((bid.auction, bid.price)));
}

pub(crate) fn q3(events: Events<'_>, emit: Emit<'_, (Seller, u64)>) {
    let (mut persons, mut early) = (Map::default(), Map::<u64, Vec<u64>>::default());
    for event in events {
        match event {
            Event::Person(person) if ["OR", "ID", "CA"].contains(&person.state.as_str()) => {
                let seller = (person.name, person.city, person.state);
                early.remove(&person.id).into_iter().flatten().for_each(|auction| emit((seller.clone(), auction)));
                persons.insert(person.id, seller);
            }
            Event::Auction(auction) if auction.category == CATEGORY => match persons.get(&auction.seller) {
                Some(seller) => emit((seller.clone(), auction.id)),
                None => early.entry(auction.seller).or_default().push(auction.id),
            },
            _ => {}
        }
    }
}

pub(crate) fn q4(events: Events<'_>, emit: Emit<'_, (u64, u64)>) {
    // Category, begin, end, highest bid.
    let mut auctions = Map::<u64, (u64, i64, i64, u64)>::default();
    let (mut early, mut categories) = (Map::<u64, Vec<(u64, i64)>>::default(), Map::<u64, (u64, u64)>::default());
    let mut offer = |auction: &mut (u64, i64, i64, u64), price: u64, at: i64| {
        if at < auction.1 || at > auction.2 || price <= auction.3 {
            return;
        }
        let (sum, count) = categories.entry(auction.0).or_default();
        *sum += price - auction.3;
        *count += u64::from(auction.3 == 0);
        auction.3 = price;
        emit((auction.0, *sum / *count));
    };
    for event in events {
        match event {
            Event::Auction(Auction { id, category, date_time, expires, .. }) => {
                let mut auction = (category, date_time, expires, 0);
                early.remove(&id).into_iter().flatten().for_each(|(price, at)| offer(&mut auction, price, at));
                auctions.insert(id, auction);
            }
            Event::Bid(bid) => match auctions.get_mut(&bid.auction) {
                Some(auction) => offer(auction, bid.price, bid.date_time),
                None => early.entry(bid.auction).or_default().push((bid.price, bid.date_time)),
            },
            Event::Person(_) => {}
        }
    }
}

pub(crate) fn q5(events: Events<'_>, emit: Emit<'_, (u64, u64)>) {
    // Bids in two seconds each, the newest last. `sums` has those of all together.
    let (mut panes, mut sums) = (Vec::<Map<u64, u64>>::new(), Map::<u64, u64>::default());
    let mut close = |panes: &mut Vec<Map<u64, u64>>, newest: Map<u64, u64>| {
        newest.iter().for_each(|(auction, bids)| *sums.entry(*auction).or_default() += bids);
        panes.push(newest);
        let most = sums.values().copied().max().unwrap_or(0);
        sums.iter().filter(|(_, bids)| **bids == most).for_each(|(auction, bids)| emit((*auction, *bids)));
        if panes.len() == 5 {
            for (auction, bids) in panes.remove(0) {
                let sum = sums.entry(auction).or_default();
                *sum -= bids;
                if *sum == 0 {
                    sums.remove(&auction);
                }
            }
        }
    };
    let (mut newest, mut at) = (Map::default(), None);
    for bid in bids(events) {
        let of_bid = bid.date_time.div_euclid(TWO_SECONDS_MS);
        while at.is_some_and(|at| at < of_bid) {
            close(&mut panes, std::mem::take(&mut newest));
            at = at.map(|at| at + 1);
        }
        at = Some(of_bid);
        *newest.entry(bid.auction).or_default() += 1;
    }
    // The last five windows are still open.
    close(&mut panes, newest);
    (0..4).for_each(|_| close(&mut panes, Map::default()));
}

pub(crate) fn q7(events: Events<'_>, emit: Emit<'_, BidRow>) {
    let (mut highest, mut window) = (Vec::<BidRow>::new(), i64::MIN);
    for bid in bids(events) {
        let of_bid = bid.date_time.div_euclid(TEN_SECONDS_MS);
        if of_bid != window {
            highest.drain(..).for_each(&mut *emit);
            window = of_bid;
        }
        let most = highest.first().map_or(0, |first| first.price);
        if bid.price > most {
            highest.clear();
        }
        if bid.price >= most {
            highest.push(row(bid));
        }
    }
    highest.into_iter().for_each(emit);
}

pub(crate) fn q8(events: Events<'_>, emit: Emit<'_, (u64, String, i64)>) {
    let (mut persons, mut sellers) = (Map::<u64, String>::default(), Map::<u64, ()>::default());
    let mut close = |window: i64, persons: &mut Map<u64, String>, sellers: &mut Map<u64, ()>| {
        for (id, name) in persons.drain().filter(|(id, _)| sellers.contains_key(id)) {
            emit((id, name, window * TEN_SECONDS_MS));
        }
        sellers.clear();
    };
    let mut window = i64::MIN;
    for event in events.filter(|event| !matches!(event, Event::Bid(_))) {
        let of_event = event.date_time().div_euclid(TEN_SECONDS_MS);
        if of_event != window {
            close(window, &mut persons, &mut sellers);
            window = of_event;
        }
        match event {
            Event::Person(person) => drop(persons.insert(person.id, person.name)),
            Event::Auction(auction) => drop(sellers.insert(auction.seller, ())),
            Event::Bid(_) => {}
        }
    }
    close(window, &mut persons, &mut sellers);
}

pub(crate) fn q11(events: Events<'_>, emit: Emit<'_, (u64, u64, i64, i64)>) {
    // Number, begin, last.
    let mut open = Map::<u64, (u64, i64, i64)>::default();
    let mut emit = |bidder, (bids, begin, last)| emit((bidder, bids, begin, last + TEN_SECONDS_MS));
    let mut swept = i64::MIN;
    for bid in bids(events) {
        let session = open.entry(bid.bidder).or_insert((0, bid.date_time, bid.date_time));
        if bid.date_time - session.2 >= TEN_SECONDS_MS {
            emit(bid.bidder, *session);
            *session = (0, bid.date_time, bid.date_time);
        }
        session.0 += 1;
        session.2 = bid.date_time;
        if bid.date_time >= swept.saturating_add(TWO_SECONDS_MS) {
            swept = bid.date_time;
            let over = open.extract_if(|_, session| swept - session.2 >= TEN_SECONDS_MS);
            over.for_each(|(bidder, session)| emit(bidder, session));
        }
    }
    open.into_iter().for_each(|(bidder, session)| emit(bidder, session));
}

pub(crate) fn q17(events: Events<'_>, emit: Emit<'_, BidsOfDay>) {
    let mut days = Map::<(u64, i64), BidsOfDay>::default();
    for bid in bids(events) {
        let day = bid.date_time.div_euclid(86_400_000);
        let so_far = days.entry((bid.auction, day)).or_insert_with(|| BidsOfDay::new(bid.auction, day));
        so_far.add(bid.price);
        emit(so_far.clone());
    }
}

pub(crate) fn q18(events: Events<'_>, emit: Emit<'_, Bid>) {
    let mut newest = Map::<(u64, u64), i64>::default();
    for bid in bids(events) {
        let newest = newest.entry((bid.bidder, bid.auction)).or_insert(i64::MIN);
        if *newest <= bid.date_time {
            *newest = bid.date_time;
            emit(bid);
        }
    }
}

pub(crate) fn q19(events: Events<'_>, emit: Emit<'_, (u64, Bid)>) {
    let mut auctions = Map::<u64, Vec<Bid>>::default();
    for bid in bids(events) {
        let highest = auctions.entry(bid.auction).or_default();
        let rank = highest.iter().position(|other| other.price < bid.price).unwrap_or(highest.len());
        if rank < 10 {
            highest.insert(rank, bid);
            highest.truncate(10);
            (1..).zip(&*highest).skip(rank).for_each(|(rank, bid)| emit((rank, bid.clone())));
        }
    }
}

pub(crate) fn q20(events: Events<'_>, emit: Emit<'_, (Bid, Auction)>) {
    let (mut auctions, mut early) = (Map::<u64, Option<Auction>>::default(), Map::<u64, Vec<Bid>>::default());
    for event in events {
        match event {
            Event::Auction(auction) => {
                let (id, early) = (auction.id, early.remove(&auction.id).unwrap_or_default());
                let auction = Some(auction).filter(|auction| auction.category == CATEGORY);
                if let Some(auction) = &auction {
                    early.into_iter().for_each(|bid| emit((bid, auction.clone())));
                }
                auctions.insert(id, auction);
            }
            Event::Bid(bid) => match auctions.get(&bid.auction) {
                Some(Some(auction)) => emit((bid, auction.clone())),
                Some(None) => {}
                None => early.entry(bid.auction).or_default().push(bid),
            },
            Event::Person(_) => {}
        }
    }
}
