//! Joins whose rows only arrive, and whose results are needed only at the end of input.
//!
//! Each side sorts its rows into buckets by the hash of their key, and sends them in packs. The exchange and the state
//! thus handle a few large values, which move to disk as any state does. At the end, a bucket's smaller side is sorted by
//! hash, and the larger one looks its partners up there, one pack for each timer. So only that smaller side must fit into
//! memory. No checkpoint holds this state.

use std::collections::BTreeMap;

use tidemill::{
    BoxedStream, Collector, KeyedCoProcessFunction, MapState, ProcessContext, ProcessFunction, StateRegistry, Timer,
    UserError, ValueState, permanent,
};
use tidemill_sql_planner::Result;
use tidemill_sql_planner::data::{Cells, Field, Row, Type, Value, pack_row, packed_rows};
use tidemill_sql_planner::plan::Join;

use super::keys::keyed;
use super::pairing::Pairing;
use super::runtime::{Context, Input, Label, Runtime};
use super::whole_input::{TIME, at_one_time};

const BUCKETS: u16 = 1024;

/// The size at which a pack leaves.
const PACK_BYTES: usize = 1800;

/// The range of times that a bucket has for its timers. Buckets thus finish one after another.
const TIMES_PER_BUCKET: i64 = 1 << 36;

/// Emits rows of two cells: a bucket's number, and a pack.
#[derive(Clone)]
struct OpenPacks {
    key: Vec<usize>,
    /// The key's columns in which NULL has no partner.
    required: Vec<usize>,
    is_outer: bool,
    /// Counts the rows with such a NULL. The count is their hash, which spreads them over the buckets.
    unjoinable: u64,
    packs: Vec<Vec<u8>>,
}

impl OpenPacks {
    fn of_side(join: &Join, side: usize) -> Self {
        let key = join.keys[side].clone();
        let required = key.iter().zip(&join.joins_null).filter(|(_, joins)| !**joins).map(|(at, _)| *at).collect();
        Self { key, required, is_outer: join.is_outer[side], unjoinable: 0, packs: vec![Vec::new(); BUCKETS.into()] }
    }

    fn send(&mut self, bucket: u16, out: &mut Collector<Row>) {
        let pack = &mut self.packs[usize::from(bucket)];
        if !pack.is_empty() {
            out.emit(Row::insert(Cells::from_values(&[Value::Int(bucket.into()), Value::Bytes(pack)])));
            pack.clear();
            pack.shrink_to(2 * PACK_BYTES);
        }
    }
}

impl ProcessFunction<Row> for OpenPacks {
    type Out = Row;

    fn process(&mut self, row: Row, _: &mut ProcessContext<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let hash = if self.required.iter().all(|column| !row.cells.view().is_null(*column)) {
            row.cells.hash_of(&self.key)
        } else if self.is_outer {
            self.unjoinable += 1;
            self.unjoinable
        } else {
            return Ok(());
        };
        let bucket = u16::try_from(hash % u64::from(BUCKETS))?;
        let pack = &mut self.packs[usize::from(bucket)];
        pack_row(pack, hash, &row.cells);
        if pack.len() >= PACK_BYTES {
            self.send(bucket, out);
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut ProcessContext<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        for bucket in 0..BUCKETS {
            self.send(bucket, out);
        }
        Ok(())
    }
}

/// A row of a bucket's smaller side.
#[derive(Clone)]
struct HashedRow {
    hash: u64,
    cells: Cells,
    has_partner: bool,
}

#[derive(Clone)]
struct FinalJoin {
    pairing: Pairing,
    join: Join,
    /// Each side's packs, numbered from 0.
    packs: [MapState<i64, Cells>; 2],
    pack_counts: ValueState<[i64; 2]>,
    /// The smaller side of each bucket whose timers have begun to fire.
    sorted: BTreeMap<Cells, Vec<HashedRow>>,
}

pub(crate) fn final_join(
    inputs: [Input<'_>; 2],
    join: &Join,
    runtime: &Runtime,
    label: &Label,
) -> Result<BoxedStream<Row>> {
    let function = FinalJoin {
        pairing: Pairing::of(join, &inputs, &runtime.zone)?,
        join: join.clone(),
        packs: Default::default(),
        pack_counts: ValueState::default(),
        sorted: BTreeMap::new(),
    };
    let packs = |input: Input<'_>, side: usize, name: &str| {
        let step = label.part(name);
        let packs = at_one_time(step.finish(input.rows.process(OpenPacks::of_side(join, side))), &step);
        keyed(packs, &[0], &[Field::new("hash of the join key", Type::BigInt)])
    };
    let [left, right] = inputs;
    let both = packs(left, 0, "Pack left rows").connect(packs(right, 1, "Pack right rows"));
    Ok(label.finish(both.process(function)))
}

/// Returns the time of the timer for a bucket's first pack.
fn first_time(bucket: &Cells) -> i64 {
    TIME + (bucket.get(0).int() + 1) * TIMES_PER_BUCKET
}

impl FinalJoin {
    fn add(&self, side: usize, pack: Cells, context: &mut Context<'_>) -> Result<(), UserError> {
        if context.watermark() > TIME {
            return Err(permanent("cannot join a row after the end of input; report this fault of Tidemill"));
        }
        let counts = self.pack_counts.get_or_insert_with(context, || [0; 2]);
        let number = counts[side];
        counts[side] += 1;
        self.packs[side].put(context, number, pack);
        context.set_event_timer(first_time(context.key()) + number);
        Ok(())
    }

    fn take_pack(&self, side: usize, number: i64, context: &mut Context<'_>) -> Result<Cells, UserError> {
        self.packs[side].remove(context, &number).ok_or_else(|| "cannot read a join's rows from its state".into())
    }

    fn take_sorted(&self, side: usize, count: i64, context: &mut Context<'_>) -> Result<Vec<HashedRow>, UserError> {
        let mut rows = Vec::new();
        for number in 0..count {
            for (hash, cells) in packed_rows(self.take_pack(side, number, context)?.get(1).bytes()) {
                rows.push(HashedRow { hash, cells: cells.into(), has_partner: false });
            }
        }
        rows.sort_by_key(|row| row.hash);
        Ok(rows)
    }

    fn has_same_key(&self, side: usize, own: &Cells, other: &Cells) -> bool {
        self.join.joins_null.iter().enumerate().all(|(index, joins_null)| {
            let value = own.get(self.join.keys[side][index]);
            (*joins_null || !value.is_null()) && value.compare(other.get(self.join.keys[1 - side][index])).is_eq()
        })
    }

    /// Emits the results of a pack of the larger side.
    fn pair(
        &self,
        side: usize,
        pack: &Cells,
        sorted: &mut [HashedRow],
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        for (hash, cells) in packed_rows(pack.get(1).bytes()) {
            let start = sorted.partition_point(|other| other.hash < hash);
            let mut own: Option<Cells> = None;
            let mut has_partner = false;
            for other in sorted[start..].iter_mut().take_while(|other| other.hash == hash) {
                let own = own.get_or_insert_with(|| cells.into());
                if self.has_same_key(side, own, &other.cells)
                    && let Some(joined) = self.pairing.joined(side, own, &other.cells)?
                {
                    has_partner = true;
                    other.has_partner = true;
                    out.emit_at(Row::insert(joined), i64::MAX);
                }
            }
            if self.pairing.is_outer[side] && !has_partner {
                out.emit_at(Row::insert(self.pairing.padded(side, &cells.into())), i64::MAX);
            }
        }
        Ok(())
    }
}

impl KeyedCoProcessFunction<Cells, Row, Row> for FinalJoin {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.packs = [states.never_timed_map("left packs")?, states.never_timed_map("right packs")?];
        self.pack_counts = states.never_timed_value("pack counts")?;
        Ok(())
    }

    fn process_left(&mut self, row: Row, context: &mut Context<'_>, _: &mut Collector<Row>) -> Result<(), UserError> {
        self.add(0, row.cells, context)
    }

    fn process_right(&mut self, row: Row, context: &mut Context<'_>, _: &mut Collector<Row>) -> Result<(), UserError> {
        self.add(1, row.cells, context)
    }

    fn on_timer(&mut self, timer: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let counts = self.pack_counts.get(context).copied().unwrap_or_default();
        let larger = usize::from(counts[1] > counts[0]);
        let smaller = 1 - larger;
        let mut sorted = match self.sorted.remove(context.key()) {
            Some(rows) => rows,
            None => self.take_sorted(smaller, counts[smaller], context)?,
        };
        let number = timer.time - first_time(context.key());
        self.pair(larger, &self.take_pack(larger, number, context)?, &mut sorted, out)?;
        if number + 1 < counts[larger] {
            self.sorted.insert(context.key().clone(), sorted);
        } else if self.pairing.is_outer[smaller] {
            for single in sorted.iter().filter(|row| !row.has_partner) {
                out.emit_at(Row::insert(self.pairing.padded(smaller, &single.cells)), i64::MAX);
            }
        }
        Ok(())
    }
}
