//! Builds a job's streams from its plan.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, sync_channel};

use tidemill::{BoxedStream, Environment, RuntimeMode};
use tidemill_sql_planner::Result;
use tidemill_sql_planner::aggregate::AggregateFunction;
use tidemill_sql_planner::data::{Row, Zone};
use tidemill_sql_planner::explain::describe;
use tidemill_sql_planner::plan::{Node, Operator};

use crate::Job;
use crate::operators::{self, Label, Runtime};

/// The rows of a `SELECT` that may wait for their reader.
const WAITING_ROWS: usize = 4096;

fn needs_order(operator: &Operator) -> bool {
    use AggregateFunction::{FirstValue, LastValue, ListAgg};
    match operator {
        Operator::Aggregate(aggregate) | Operator::WindowAggregate(aggregate, _) => {
            aggregate.calls.iter().any(|call| matches!(call.function, FirstValue | LastValue | ListAgg(_)))
        }
        // The order of arrival decides ties.
        Operator::Top(_) | Operator::FirstRow(_) | Operator::Partition(_) | Operator::Materialize(_) => true,
        _ => false,
    }
}

impl Job {
    /// Adds the job to an environment. Returns the changes of a `SELECT`, which only an embedded job delivers.
    pub fn build(&self, env: &Environment) -> Result<Option<Receiver<Row>>> {
        env.set_runtime_mode(if self.plan.is_batch { RuntimeMode::Batch } else { RuntimeMode::Streaming });
        let runtime = Runtime {
            env: env.clone(),
            zone: Zone::named(&self.plan.zone)?,
            is_batch: self.plan.is_batch,
            needs_order: self.plan.nodes.iter().any(|node| needs_order(&node.operator)),
            time_to_live: self.time_to_live,
            mini_batch: self.mini_batch,
            idle_timeout: self.idle_timeout,
        };
        let (nodes, mut results) = (&self.plan.nodes, None);
        // Each node's streams, in the order of its readers, until those have taken them.
        let mut outputs = Vec::<VecDeque<BoxedStream<Row>>>::new();
        for (index, node) in nodes.iter().enumerate() {
            let label = Label::new(&node.uid, &describe(nodes, index));
            let take = |input: &usize| outputs[*input].pop_front().expect("each reader has a stream");
            let mut inputs: Vec<_> = node.inputs.iter().map(take).collect();
            let stream = match &node.operator {
                Operator::Sink(name) => {
                    let table = &self.tables[name];
                    let rows = operators::before_sink(inputs.remove(0), &self.plan, &table.stored, &label);
                    table.sink()?.write(rows, &runtime, &label);
                    None
                }
                Operator::Results(_) => {
                    let (sender, receiver) = sync_channel(WAITING_ROWS);
                    // A reader that has gone cancels the job.
                    inputs.remove(0).for_each(move |row| drop(sender.send(row))).name(&label.name);
                    results = Some(receiver);
                    None
                }
                _ => Some(self.stream(node, inputs, &runtime, &label)?),
            };
            let readers = self.readers(index);
            outputs.push(match stream {
                Some(rows) if readers.len() > 1 => {
                    operators::branch(operators::Input { rows, node }, &readers, &runtime, &label)?.into()
                }
                stream => stream.into_iter().collect(),
            });
        }
        Ok(results)
    }

    /// Returns a reader for each use of a node.
    fn readers(&self, index: usize) -> Vec<&Node> {
        let uses = |node: &Node| node.inputs.iter().filter(|input| **input == index).count();
        self.plan.nodes.iter().flat_map(|node| std::iter::repeat_n(node, uses(node))).collect()
    }

    fn stream(
        &self,
        node: &Node,
        mut streams: Vec<BoxedStream<Row>>,
        runtime: &Runtime,
        label: &Label,
    ) -> Result<BoxedStream<Row>> {
        match &node.operator {
            Operator::Scan(scan) => return self.tables[&scan.table].source(&scan.reads)?.read(scan, runtime, label),
            Operator::Values(rows) => {
                let rows = runtime.env.from_collection(rows.iter().cloned().map(Row::insert).collect());
                return Ok(label.finish(rows.set_parallelism(1)));
            }
            Operator::Union => return Ok(runtime.env.union_all(streams).boxed()),
            _ => {}
        }
        let mut input =
            |index: usize| operators::Input { rows: streams.remove(0), node: &self.plan.nodes[node.inputs[index]] };
        let first = input(0);
        match &node.operator {
            // The branch has computed the rows. This step gives them their name and figures.
            Operator::Calc(_) if self.readers(node.inputs[0]).len() > 1 => Ok(label.finish(first.rows.map(|row| row))),
            Operator::Calc(calc) => operators::calc(first, calc, runtime, label),
            Operator::Normalize(key) => Ok(operators::normalize(first, key, runtime, label)),
            Operator::AssignWindows(windowing) => Ok(operators::assign_windows(first, windowing, runtime, label)),
            Operator::Aggregate(aggregate) => Ok(operators::aggregate(first, aggregate, runtime, label)),
            Operator::WindowAggregate(aggregate, windowing) => {
                Ok(operators::window_aggregate(first, aggregate, windowing, runtime, label))
            }
            Operator::Join(join) => operators::join([first, input(1)], join, runtime, label),
            Operator::Lookup(join, table) => {
                let load = self.tables[&table.scan.table].source(&table.scan.reads)?.loader(runtime)?;
                operators::lookup(first, (join, table, node.columns.len()), load, runtime, label)
            }
            Operator::Top(top) => Ok(operators::top(first, top, runtime, label)),
            Operator::FirstRow(key) => Ok(operators::first_row(first, key, runtime, label)),
            Operator::Partition(key) => Ok(operators::partition(first, key, label)),
            Operator::Materialize(key) => Ok(operators::materialize(first, key, runtime, label)),
            other => unreachable!("{other:?} has no input or no output"),
        }
    }
}
