//! Finds the aggregates that may wait for the end of input, because no reader would see their earlier results.
//!
//! That concerns batch mode, and a query whose table is printed only at its end. Neither takes checkpoints. An aggregate
//! that waits emits only inserts, so the next one may wait too.

use tidemill_sql_planner::aggregate::AggregateCall;
use tidemill_sql_planner::expr::{Expr, Op};
use tidemill_sql_planner::plan::{Calc, Deadline, Join, Operator};

use crate::Job;

fn ignores_time(calc: &Calc) -> bool {
    !calc.exprs().any(Expr::is_volatile) && calc.exprs().flat_map(Expr::parts).all(|part| part.op != Op::EventTime)
}

fn is_inner(join: &Join) -> bool {
    join.until.is_none() && join.is_outer == [false; 2]
}

impl Job {
    /// Returns for each node whether it waits.
    pub(super) fn waiting_nodes(&self) -> Vec<bool> {
        let nodes = &self.plan.nodes;
        let mut waits = vec![false; nodes.len()];
        let shows_only_end = self.is_bounded && self.output.is_some_and(|output| output.is_final);
        if self.has_one_phase || self.expires() || !(self.plan.is_batch || shows_only_end) {
            return waits;
        }
        let may_wait = self.feed_only_final_rows();
        let mut only_inserts = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            let takes_inserts = node.inputs.iter().all(|input| only_inserts[*input]);
            if let Operator::Aggregate(aggregate) = &node.operator {
                let is_final = aggregate.until.map_or(node.updates && may_wait[index], |it| it == Deadline::EndOfInput);
                let reorders = nodes[node.inputs[0]].updates || aggregate.calls.iter().any(|call| call.is_distinct);
                waits[index] = is_final
                    && takes_inserts
                    && (!reorders || aggregate.calls.iter().all(AggregateCall::is_order_free));
            }
            let passes_inserts = match &node.operator {
                Operator::Calc(_) | Operator::Union => true,
                Operator::Join(join) => is_inner(join),
                _ => waits[index],
            };
            only_inserts.push(!node.updates || takes_inserts && passes_inserts);
        }
        waits
    }

    /// Returns for each node whether the query's last rows depend only on that node's last rows.
    fn feed_only_final_rows(&self) -> Vec<bool> {
        let mut feeds = vec![false; self.plan.nodes.len()];
        for index in (0..feeds.len()).rev() {
            feeds[index] = self.behind(index).all(|(at, reader)| {
                feeds[at]
                    && match &reader.operator {
                        Operator::Calc(calc) => ignores_time(calc),
                        Operator::Aggregate(aggregate) => {
                            aggregate.until.is_none() && !super::needs_order(&reader.operator)
                        }
                        Operator::Join(join) | Operator::ExistenceJoin(join, _) => join.until.is_none(),
                        Operator::Top(top) => top.until.is_none(),
                        Operator::Union | Operator::Results(_) => true,
                        _ => false,
                    }
            });
        }
        feeds
    }
}
