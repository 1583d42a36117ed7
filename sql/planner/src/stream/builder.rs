//! Collects nodes, and shares equal ones.

use std::collections::{BTreeMap, BTreeSet};

use super::{keys, reads};
use crate::catalog::{Accepted, ChangeSource};
use crate::data::{Field, Zone};
use crate::explain;
use crate::expr::Expr;
use crate::logical::Rel;
use crate::plan::{Calc, Node, Operator, StateBound};
use crate::{Error, Place, Result, refuse};

/// A sink or the results, with the query that they read.
pub(crate) struct Destination {
    pub(crate) query: Rel,
    pub(crate) operator: Operator,
    pub(crate) columns: Vec<Field>,
    pub(crate) accepted: Accepted,
    /// The columns of the primary key.
    pub(crate) key: Vec<usize>,
    pub(crate) place: Place,
}

/// A node with the properties that only planning needs.
#[derive(Debug, Clone)]
pub(super) struct Planned {
    pub(super) node: Node,

    /// Whether a retraction may differ from its row, because a function's result varies.
    pub(super) is_unrepeatable: bool,
}

impl Planned {
    /// Begins with a node that has no state and only inserts.
    pub(super) fn new(operator: Operator, inputs: &[usize], columns: &[Field]) -> Self {
        let (inputs, state) = (inputs.to_vec(), StateBound::Stateless);
        let node = Node {
            uid: String::new(),
            operator,
            inputs,
            columns: columns.to_vec(),
            updates: false,
            keys: Vec::new(),
            state,
            times_to_live: Vec::new(),
            retired: Vec::new(),
            stores: false,
            since: 0,
        };
        Self { node, is_unrepeatable: false }
    }
}

pub(crate) struct PlanBuilder {
    pub(super) planned: Vec<Planned>,
    pub(super) zone: Zone,
    /// The sources of whole changes, by their names in the plan.
    pub(super) change_sources: BTreeMap<String, ChangeSource>,
    /// The nodes that read upserts or changes.
    pub(super) changing_scans: Vec<usize>,
}

impl PlanBuilder {
    pub(crate) fn new(zone: Zone, change_sources: BTreeMap<String, ChangeSource>) -> Self {
        Self { planned: Vec::new(), zone, change_sources, changing_scans: Vec::new() }
    }

    pub(crate) fn finish(self) -> Vec<Node> {
        let mut nodes: Vec<Node> = self.planned.into_iter().map(|planned| planned.node).collect();
        reads::drop_unused_times(&mut nodes, &self.changing_scans);
        reads::mark(&mut nodes);
        nodes
    }

    /// Returns the index of the node, or of an equal one.
    pub(super) fn push(&mut self, new: Planned) -> usize {
        let Node { operator, inputs, columns, times_to_live, .. } = &new.node;
        let has_same_types = |node: &Node| node.columns.iter().map(|it| &it.ty).eq(columns.iter().map(|it| &it.ty));
        let is_equal = |Planned { node, .. }: &Planned| {
            node.operator == *operator
                && node.inputs == *inputs
                && node.times_to_live == *times_to_live
                && has_same_types(node)
        };
        if let Some(known) = self.planned.iter().position(is_equal).filter(|_| !matches!(operator, Operator::Sink(_))) {
            return known;
        }
        self.push_apart(new)
    }

    pub(super) fn push_apart(&mut self, mut new: Planned) -> usize {
        let name = explain::kind(&new.node.operator);
        let earlier = self.planned.iter().filter(|known| explain::kind(&known.node.operator) == name).count();
        new.node.uid = format!("{name} #{}", earlier + 1);
        self.planned.push(new);
        self.planned.len() - 1
    }

    /// Adds a sink or the results, with their query.
    pub(crate) fn add_sink(&mut self, sink: &Destination) -> Result<()> {
        let key = &sink.key;
        let earlier_count = self.planned.len();
        let mut input = self.add(&sink.query)?;
        let Node { updates, keys, .. } = &self.planned[input].node;
        let is_keyed = keys.iter().any(|own| own.iter().all(|column| key.contains(column)));
        match sink.accepted {
            Accepted::Inserts if *updates => {
                let remedy = "use windows, or write to a table with a PRIMARY KEY that takes upserts; if the \
                              input ends, SET 'execution.runtime-mode' = 'batch'";
                return Err(self.updating(input, "write to a table that only appends", remedy).at(sink.place));
            }
            Accepted::Upserts if !*updates => input = self.by_key(input, key, &sink.columns),
            Accepted::Upserts if !is_keyed => match self.postponable(input, key) {
                Some((below, calc)) => {
                    // The step is the last node, unless an earlier sink reads it too.
                    self.planned.truncate(input.max(earlier_count));
                    input = self.materialize_within(below, &calc, key, &sink.columns);
                }
                None => {
                    self.check_repeatable(input).map_err(|error| error.at(sink.place))?;
                    input = self.by_key(input, key, &sink.columns);
                }
            },
            _ => {}
        }
        let mut planned = Planned::new(sink.operator.clone(), &[input], &sink.columns);
        (planned.node.updates, planned.node.keys) =
            (self.planned[input].node.updates, self.planned[input].node.keys.clone());
        self.push(planned);
        Ok(())
    }

    /// Brings the rows of each key to one subtask, which emits the newest.
    fn by_key(&mut self, input: usize, key: &[usize], columns: &[Field]) -> usize {
        let mut new = Planned::new(Operator::Partition(key.to_vec()), &[input], columns);

        if self.planned[input].node.updates {
            new.node.operator = Operator::Materialize(key.to_vec());
            new.node.updates = true;
            new.node.state = StateBound::Unbounded;
        }
        self.push(new)
    }

    /// Returns a node's input and step if the rows vary only through this step's outputs outside the key.
    fn postponable(&self, index: usize, key: &[usize]) -> Option<(usize, Calc)> {
        let Node { operator: Operator::Calc(calc), inputs, .. } = &self.planned[index].node else { return None };
        let is_cause = self.planned[index].is_unrepeatable && !self.planned[inputs[0]].is_unrepeatable;
        let mut deciding = key.iter().map(|column| &calc.outputs[*column]).chain(&calc.filter);
        (is_cause && !deciding.any(Expr::is_volatile)).then(|| (inputs[0], calc.clone()))
    }

    /// Splits a step around `Materialize`, which finds a retracted row by comparing all columns.
    ///
    /// The first part filters, computes the repeatable outputs, and passes on the columns that the others need.
    /// The second part computes the outputs that vary, such as `NOW()`.
    fn materialize_within(&mut self, input: usize, calc: &Calc, key: &[usize], columns: &[Field]) -> usize {
        let below = &self.planned[input].node.columns;
        let repeatable: Vec<usize> = (0..columns.len()).filter(|column| !calc.outputs[*column].is_volatile()).collect();
        let needed: BTreeSet<usize> =
            calc.outputs.iter().filter(|it| it.is_volatile()).flat_map(Expr::columns).collect();
        let mut first = Calc { filter: calc.filter.clone(), outputs: Vec::new() };
        let mut retained = Vec::new();
        for column in &repeatable {
            first.outputs.push(calc.outputs[*column].clone());
            retained.push(columns[*column].clone());
        }
        for column in &needed {
            first.outputs.push(Expr::column(*column, below));
            retained.push(below[*column].clone());
        }

        let output = |(column, expr): (usize, &Expr)| match repeatable.binary_search(&column) {
            Ok(position) => Expr::column(position, &retained),
            Err(_) => expr.renumbered(|source| repeatable.len() + needed.range(..source).count()),
        };
        let second = Calc { filter: None, outputs: calc.outputs.iter().enumerate().map(output).collect() };
        let key: Vec<usize> = key.iter().filter_map(|column| repeatable.binary_search(column).ok()).collect();

        let prepared = self.calc(input, &first, &retained);
        let newest = self.by_key(prepared, &key, &retained);
        self.calc(newest, &second, columns)
    }

    /// Explains that an action needs rows that never change, and names the node that changes them.
    pub(super) fn updating(&self, mut index: usize, action: &str, remedy: &str) -> Error {
        let nodes: Vec<Node> = self.planned.iter().map(|planned| planned.node.clone()).collect();
        while let Some(input) = nodes[index].inputs.iter().find(|input| nodes[**input].updates) {
            index = *input;
        }
        Error::new(format!("cannot {action}: {} updates its rows; {remedy}", explain::describe(&nodes, index)))
    }

    pub(super) fn check_repeatable(&self, input: usize) -> Result<()> {
        if self.planned[input].is_unrepeatable {
            refuse!(
                "cannot retract rows that a function such as NOW() or RAND() has changed; call the function on rows that \
                 only arrive, or in the last SELECT list, outside the sink's key"
            );
        }
        Ok(())
    }

    pub(super) fn calc(&mut self, index: usize, calc: &Calc, columns: &[Field]) -> usize {
        let input = &self.planned[index];
        if calc.filter.is_none() && calc.outputs.iter().map(Expr::as_column).eq((0..input.node.columns.len()).map(Some))
        {
            return index;
        }
        let mut new = Planned::new(Operator::Calc(calc.clone()), &[index], columns);
        (new.node.updates, new.node.keys) = (input.node.updates, keys::projected(&input.node.keys, &calc.outputs));
        new.is_unrepeatable = input.is_unrepeatable || input.node.updates && calc.exprs().any(Expr::is_volatile);
        // Such a filter may withhold a retraction, whatever reads the rows.
        if input.node.updates && calc.filter.as_ref().is_some_and(Expr::is_volatile) {
            new.node.keys.clear();
        }
        self.push(new)
    }
}
