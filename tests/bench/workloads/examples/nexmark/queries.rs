//! The queries, written with the public API.

use std::cmp::Ordering;
use std::time::Duration;

use nexmark::event::{Bid, Event};
use tidemill::{DataStream, Either, Environment, Error, Pipe, RuntimeMode, WatermarkStrategy, Windows};
use tidemill_workloads::digest::{DigestSink, text_field};
use tidemill_workloads::events::{SLIDE_MS, WINDOW_MS};

use crate::auctions::{AuctionTerms, MeanPrice, Sale, SellerAuctionJoin, WinningBids};
use crate::{CATEGORY, LAST_AUCTIONS, STATES, generator, unknown};

const WINDOW: Duration = Duration::from_millis(WINDOW_MS);
const SLIDE: Duration = Duration::from_millis(SLIDE_MS);

pub(crate) fn build(env: &Environment, query: &str, n: u64) -> Result<(), Error> {
    env.set_runtime_mode(RuntimeMode::Streaming);
    let events = events(env, n);
    match query {
        "q0" => digest(env, bids(events).map(|bid| [bid.auction as u64, bid.price as u64])),
        "q1" => digest(env, bids(events).map(|bid| [bid.auction as u64, bid.price as u64 * 908 / 1000])),
        "q2" => {
            let selected = bids(events).filter(|bid| bid.auction % 123 == 0);
            digest(env, selected.map(|bid| [bid.auction as u64, bid.price as u64]));
        }
        "q3" => local_items(env, events),
        "q4" => digest(env, sales(events).key_by(|sale| sale.offer.category).process(MeanPrice::of_last(None))),
        "q5" => {
            let auctions = bids(events).map(|bid| bid.auction as u64);
            let counts = auctions.key_by(|auction| *auction).window(Windows::sliding(WINDOW, SLIDE)).count();
            highest(env, counts, SLIDE);
        }
        "q6" => {
            let by_seller = sales(events).key_by(|sale| sale.offer.seller);
            digest(env, by_seller.process(MeanPrice::of_last(Some(LAST_AUCTIONS))));
        }
        "q7" => highest(env, bids(events).map(|bid| (bid.auction as u64, bid.price as u64)), WINDOW),
        "q8" => new_sellers(env, events),
        "q11" => {
            let bidders = bids(events).map(|bid| bid.bidder as u64).key_by(|bidder| *bidder);
            digest(env, bidders.window(Windows::session(WINDOW)).count().map(<[u64; 2]>::from));
        }
        "q12" => {
            let bidders = bids(events).map(|bid| bid.bidder as u64).key_by(|bidder| *bidder);
            let counts = bidders.window(Windows::tumbling(WINDOW).in_processing_time()).count();
            // The clock decides where windows end. Only each bidder's total can be checked.
            digest(env, counts.flat_map(|(bidder, count)| (0..count).map(move |_| [bidder, 1])));
        }
        other => return Err(unknown(other)),
    }
    Ok(())
}

fn events(env: &Environment, n: u64) -> DataStream<impl Pipe<Out = Event> + use<>> {
    let mut generator = Some(generator());
    let event = move |number: u64| {
        generator = generator.take().map(|generator| generator.with_offset(number));
        generator.as_mut().and_then(Iterator::next)
    };
    let strategy = WatermarkStrategy::monotonous(|event: &Event| event.timestamp().cast_signed());
    env.generate_sequence(0..n, None).flat_map(event).assign_timestamps_and_watermarks(strategy)
}

fn bids(events: DataStream<impl Pipe<Out = Event>>) -> DataStream<impl Pipe<Out = Bid>> {
    events.flat_map(|event| if let Event::Bid(bid) = event { Some(bid) } else { None })
}

/// q3: the auctions of one category whose sellers live in three states.
fn local_items(env: &Environment, events: DataStream<impl Pipe<Out = Event>>) {
    let selected = events.flat_map(|event| match event {
        Event::Person(person) if STATES.contains(&person.state.as_str()) => {
            Some((person.id as u64, Either::Left(person.name)))
        }
        Event::Auction(auction) if auction.category == CATEGORY => {
            Some((auction.seller as u64, Either::Right(auction.id as u64)))
        }
        Event::Person(_) | Event::Auction(_) | Event::Bid(_) => None,
    });
    let items = selected.key_by(|selected| selected.0).process(SellerAuctionJoin::default());
    digest(env, items.map(|(name, auction)| [text_field(&name), auction]));
}

/// Returns each auction with its winning bid, at the time at which it closes.
fn sales(events: DataStream<impl Pipe<Out = Event>>) -> DataStream<impl Pipe<Out = Sale>> {
    let by_auction = events.flat_map(|event| match event {
        Event::Person(_) => None,
        Event::Auction(auction) => Some((auction.id as u64, Either::Left(AuctionTerms::of(&auction)))),
        Event::Bid(bid) => Some((bid.auction as u64, Either::Right((bid.date_time, bid.price as u64)))),
    });
    by_auction.key_by(|event| event.0).process(WinningBids::default())
}

/// q5 and q7: the auctions with the highest figure of each period.
fn highest(env: &Environment, figures: DataStream<impl Pipe<Out = (u64, u64)>>, period: Duration) {
    let keep_highest = |best: &mut Vec<[u64; 2]>, (auction, figure): (u64, u64)| match best
        .first()
        .map_or(Ordering::Equal, |first| figure.cmp(&first[1]))
    {
        Ordering::Less => {}
        Ordering::Equal => best.push([auction, figure]),
        Ordering::Greater => *best = vec![[auction, figure]],
    };
    let best = figures.window_all(Windows::tumbling(period)).fold(Vec::new(), keep_highest);
    digest(env, best.flat_map(|(_, best)| best));
}

/// q8: the people who register and open an auction in the same window.
fn new_sellers(env: &Environment, events: DataStream<impl Pipe<Out = Event>>) {
    let by_person = events.flat_map(|event| match event {
        Event::Person(person) => Some((person.id as u64, Some(person.name))),
        Event::Auction(auction) => Some((auction.seller as u64, None)),
        Event::Bid(_) => None,
    });
    let note = |(name, sells): &mut (Option<String>, bool), (_, registered): (u64, Option<String>)| match registered {
        Some(_) => *name = registered,
        None => *sells = true,
    };
    let people = by_person.key_by(|event| event.0).window(Windows::tumbling(WINDOW)).fold((None, false), note);
    digest(env, people.flat_map(|(id, (name, sells))| name.filter(|_| sells).map(|name| [id, text_field(&name)])));
}

fn digest(env: &Environment, results: DataStream<impl Pipe<Out = [u64; 2]>>) {
    results.sink_to(DigestSink::new(env, |result: [u64; 2]| result));
}
