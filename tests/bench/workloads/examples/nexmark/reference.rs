//! The queries as plain programs over all events. They define the right results and discard no state.

use hashbrown::{HashMap, HashSet};
use nexmark::event::{Bid, Event};
use tidemill::Error;
use tidemill_workloads::digest::{Digest, text_field};
use tidemill_workloads::events::{SLIDE_MS, WINDOW_MS};

use crate::auctions::AuctionTerms;
use crate::{CATEGORY, LAST_AUCTIONS, STATES, generator, unknown};

type Results = Vec<[u64; 2]>;

pub(crate) fn run(query: &str, n: u64) -> Result<Digest, Error> {
    let events = || (0..n).zip(generator()).map(|(_, event)| event);
    let bids = events().filter_map(|event| if let Event::Bid(bid) = event { Some(bid) } else { None });
    let priced = |bid: Bid| [bid.auction as u64, bid.price as u64];
    let results: Results = match query {
        "q0" => bids.map(priced).collect(),
        "q1" => bids.map(priced).map(|[auction, price]| [auction, price * 908 / 1000]).collect(),
        "q2" => bids.map(priced).filter(|[auction, _]| auction % 123 == 0).collect(),
        "q3" => local_items(events()),
        "q4" => mean_prices(events(), |offer| offer.category, usize::MAX),
        "q5" => hot_items(bids),
        "q6" => mean_prices(events(), |offer| offer.seller, LAST_AUCTIONS),
        "q7" => highest(bids.map(|bid| (bid.date_time / WINDOW_MS, priced(bid))).collect()),
        "q8" => new_sellers(events()),
        "q11" => sessions(bids),
        "q12" => bids.map(|bid| [bid.bidder as u64, 1]).collect(),
        other => return Err(unknown(other)),
    };
    let mut digest = Digest::default();
    results.into_iter().for_each(|result| digest.add(result));
    Ok(digest)
}

fn local_items(events: impl Iterator<Item = Event>) -> Results {
    let mut names = HashMap::new();
    let mut auctions = Vec::new();
    for event in events {
        match event {
            Event::Person(person) if STATES.contains(&person.state.as_str()) => {
                names.insert(person.id, text_field(&person.name));
            }
            Event::Auction(auction) if auction.category == CATEGORY => auctions.push((auction.seller, auction.id)),
            Event::Person(_) | Event::Auction(_) | Event::Bid(_) => {}
        }
    }
    auctions.into_iter().filter_map(|(seller, id)| Some([*names.get(&seller)?, id as u64])).collect()
}

fn mean_prices(events: impl Iterator<Item = Event>, key: fn(&AuctionTerms) -> u64, limit: usize) -> Results {
    let mut offers = Vec::new();
    let mut bids: HashMap<usize, Vec<(u64, u64)>> = HashMap::new();
    for event in events {
        match event {
            Event::Person(_) => {}
            Event::Auction(auction) => offers.push((auction.id, AuctionTerms::of(&auction))),
            Event::Bid(bid) => bids.entry(bid.auction).or_default().push((bid.date_time, bid.price as u64)),
        }
    }
    let sale = |(id, offer): (usize, AuctionTerms)| {
        let valid = bids.get(&id)?.iter().filter(|(time, _)| (offer.opens..=offer.closes).contains(time));
        Some((key(&offer), offer.closes, valid.map(|(_, price)| *price).max()?))
    };
    let mut sales: Vec<(u64, u64, u64)> = offers.into_iter().filter_map(sale).collect();
    sales.sort_unstable();
    let mut results = Results::new();
    for of_key in sales.chunk_by(|one, other| one.0 == other.0) {
        let mut sum = 0;
        for (index, (key, _, price)) in of_key.iter().enumerate() {
            sum += price;
            sum -= index.checked_sub(limit).map_or(0, |old| of_key[old].2);
            results.push([*key, sum / limit.min(index + 1) as u64]);
        }
    }
    results
}

fn hot_items(bids: impl Iterator<Item = Bid>) -> Results {
    let mut counts: HashMap<(u64, u64), u64> = HashMap::new();
    for bid in bids {
        for earlier in 0..WINDOW_MS / SLIDE_MS {
            *counts.entry((bid.date_time / SLIDE_MS - earlier, bid.auction as u64)).or_default() += 1;
        }
    }
    highest(counts.into_iter().map(|((window, auction), count)| (window, [auction, count])).collect())
}

/// Retains the auctions with the highest figure of their window.
fn highest(figures: Vec<(u64, [u64; 2])>) -> Results {
    let mut best: HashMap<u64, u64> = HashMap::new();
    for (window, [_, figure]) in &figures {
        let best = best.entry(*window).or_default();
        *best = (*best).max(*figure);
    }
    figures.into_iter().filter(|(window, [_, figure])| best[window] == *figure).map(|(_, result)| result).collect()
}

fn new_sellers(events: impl Iterator<Item = Event>) -> Results {
    let mut people = Vec::new();
    let mut sellers = HashSet::new();
    for event in events {
        match event {
            Event::Person(person) => people.push(person),
            Event::Auction(auction) => {
                sellers.insert((auction.seller, auction.date_time / WINDOW_MS));
            }
            Event::Bid(_) => {}
        }
    }
    people.retain(|person| sellers.contains(&(person.id, person.date_time / WINDOW_MS)));
    people.iter().map(|person| [person.id as u64, text_field(&person.name)]).collect()
}

fn sessions(bids: impl Iterator<Item = Bid>) -> Results {
    let mut bids: Vec<(usize, u64)> = bids.map(|bid| (bid.bidder, bid.date_time)).collect();
    bids.sort_unstable();
    let sessions = bids.chunk_by(|one, next| one.0 == next.0 && next.1 - one.1 < WINDOW_MS);
    sessions.map(|session| [session[0].0 as u64, session.len() as u64]).collect()
}
