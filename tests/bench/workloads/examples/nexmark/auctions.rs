//! The keyed functions of q3, q4 and q6.

use std::collections::VecDeque;

use nexmark::event::Auction;
use serde::{Deserialize, Serialize};
use tidemill::{
    Collector, Either, KeyedContext, KeyedProcessFunction, ListState, MapState, StateRegistry, Timer, UserError,
    ValueState,
};

type Context<'a> = KeyedContext<'a, u64>;

/// The fields of an auction that the queries read.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct AuctionTerms {
    pub(crate) seller: u64,
    pub(crate) category: u64,
    pub(crate) opens: u64,
    pub(crate) closes: u64,
}

impl AuctionTerms {
    pub(crate) fn of(auction: &Auction) -> Self {
        let Auction { seller, category, date_time, expires, .. } = *auction;
        Self { seller: seller as u64, category: category as u64, opens: date_time, closes: expires }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Sale {
    pub(crate) offer: AuctionTerms,
    pub(crate) price: u64,
}

/// Pairs a seller's name with each of the seller's auctions, whichever arrives first.
#[derive(Clone, Default)]
pub(crate) struct SellerAuctionJoin {
    name: ValueState<String>,
    waiting: ListState<u64>,
}

impl KeyedProcessFunction<u64, (u64, Either<String, u64>)> for SellerAuctionJoin {
    type Out = (String, u64);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        *self = Self { name: states.value("name")?, waiting: states.list("waiting")? };
        Ok(())
    }

    fn process(
        &mut self,
        (_, event): (u64, Either<String, u64>),
        context: &mut Context<'_>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        match event {
            Either::Left(name) => {
                self.waiting.clear(context).into_iter().for_each(|auction| out.emit((name.clone(), auction)));
                self.name.set(context, name);
            }
            Either::Right(auction) => match self.name.get(context) {
                Some(name) => out.emit((name.clone(), auction)),
                None => self.waiting.add(context, auction),
            },
        }
        Ok(())
    }
}

/// Finds the highest bid that was made while an auction was open.
#[derive(Clone, Default)]
pub(crate) struct WinningBids {
    offer: ValueState<AuctionTerms>,
    /// Times and prices.
    bids: ListState<(u64, u64)>,
}

impl KeyedProcessFunction<u64, (u64, Either<AuctionTerms, (u64, u64)>)> for WinningBids {
    type Out = Sale;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        *self = Self { offer: states.value("offer")?, bids: states.list("bids")? };
        Ok(())
    }

    fn process(
        &mut self,
        (_, event): (u64, Either<AuctionTerms, (u64, u64)>),
        context: &mut Context<'_>,
        _out: &mut Collector<Sale>,
    ) -> Result<(), UserError> {
        match event {
            Either::Left(offer) => {
                self.offer.set(context, offer);
                context.set_event_timer(offer.closes.cast_signed());
            }
            Either::Right(bid) => {
                self.bids.add(context, bid);
                if self.offer.get(context).is_none() {
                    // The bid is discarded unless its auction has arrived by then.
                    context.set_event_timer(bid.0.cast_signed());
                }
            }
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut Context<'_>,
        out: &mut Collector<Sale>,
    ) -> Result<(), UserError> {
        let now = timer.time.cast_unsigned();
        match self.offer.get(context).copied() {
            Some(offer) if now < offer.closes => {}
            Some(offer) => {
                self.offer.clear(context);
                let bids = self.bids.clear(context).into_iter();
                let valid = bids.filter(|(time, _)| (offer.opens..=offer.closes).contains(time));
                if let Some(price) = valid.map(|(_, price)| price).max() {
                    out.emit(Sale { offer, price });
                }
            }
            None => {
                let bids = self.bids.clear(context);
                self.bids.extend(context, bids.into_iter().filter(|(time, _)| *time > now));
            }
        }
        Ok(())
    }
}

/// Emits a key's mean price with each sale, in the order of closing times and prices.
#[derive(Clone, Default)]
pub(crate) struct MeanPrice {
    /// The number of sales that count; `None`: all.
    limit: Option<usize>,
    /// Prices by closing time, until the watermark has passed.
    waiting: MapState<i64, Vec<u64>>,
    mean: ValueState<Mean>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Mean {
    count: u64,
    sum: u64,
    /// The prices that count, if there is a limit.
    last: VecDeque<u64>,
}

impl MeanPrice {
    pub(crate) fn of_last(limit: Option<usize>) -> Self {
        Self { limit, ..Self::default() }
    }
}

impl KeyedProcessFunction<u64, Sale> for MeanPrice {
    type Out = [u64; 2];

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.waiting = states.map("waiting")?;
        self.mean = states.value("mean")?;
        Ok(())
    }

    fn process(
        &mut self,
        sale: Sale,
        context: &mut Context<'_>,
        _out: &mut Collector<[u64; 2]>,
    ) -> Result<(), UserError> {
        let closes = sale.offer.closes.cast_signed();
        match self.waiting.get_mut(context, &closes) {
            Some(prices) => prices.push(sale.price),
            None => self.waiting.put(context, closes, vec![sale.price]),
        }
        context.set_event_timer(closes);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut Context<'_>,
        out: &mut Collector<[u64; 2]>,
    ) -> Result<(), UserError> {
        let key = *context.key();
        let mut prices = self.waiting.remove(context, &timer.time).unwrap_or_default();
        prices.sort_unstable();
        let mean = self.mean.get_or_insert_with(context, Mean::default);
        for price in prices {
            mean.count += 1;
            mean.sum += price;
            if let Some(limit) = self.limit {
                mean.last.push_back(price);
                if mean.last.len() > limit {
                    mean.count -= 1;
                    mean.sum -= mean.last.pop_front().unwrap_or(0);
                }
            }
            out.emit([key, mean.sum / mean.count]);
        }
        Ok(())
    }
}
