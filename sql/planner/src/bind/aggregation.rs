//! Binds aggregates and `ROW_NUMBER`. Until their operators exist, they are columns beyond those of any input.

use sqlparser::ast;

use super::binder::{place, refuse_any, unsupported};
use super::expression::ExprBinder;
use super::function::Call;
use crate::aggregate::{AggregateCall, AggregateFunction};
use crate::data::{Cells, Field, SortColumn, Type, Value};
use crate::expr::{Expr, Op};
use crate::plan::{Aggregate, Operator, Top};
use crate::relation::Rel;
use crate::{Error, Place, Result, refuse};

/// The first numbers of the columns that stand for groups, aggregates and ranks.
const GROUPED: usize = 1 << 28;
const AGGREGATES: usize = 2 << 28;
const RANKS: usize = 3 << 28;

#[derive(Debug, Clone, PartialEq)]
struct PendingAggregate {
    function: AggregateFunction,
    argument: Option<Expr>,
    filter: Option<Expr>,
    is_distinct: bool,
    ty: Type,
}

struct PendingRank {
    partition: Vec<Expr>,
    /// Each expression with its direction.
    order: Vec<(Expr, SortColumn)>,
    place: Place,
}

/// The call in `GROUP BY` that makes windows.
pub(super) struct GroupWindow {
    pub(super) name: String,
    pub(super) args: Vec<Expr>,
    /// The window's start, end and time.
    pub(super) columns: [Expr; 3],
}

/// What the expressions of one `SELECT` need from operators.
#[derive(Default)]
pub(super) struct Gathered {
    aggregates: Vec<PendingAggregate>,
    ranks: Vec<PendingRank>,
    pub(super) window: Option<GroupWindow>,
}

fn stand_in(index: usize, ty: Type) -> Expr {
    Expr::new(Op::Column(index), Vec::new(), ty)
}

/// Returns the direction of an item of `ORDER BY`. NULL is least by default.
pub(super) fn direction(item: &ast::OrderByExpr) -> Result<SortColumn> {
    let ast::OrderByExpr { expr: _, options: ast::OrderByOptions { sort, nulls_first }, with_fill } = item;
    refuse_any(&[(with_fill.is_some() || matches!(sort, Some(ast::OrderBySort::Using(_))), "this form of ORDER BY")])?;
    let descends = matches!(sort, Some(ast::OrderBySort::Desc));
    Ok(SortColumn { column: 0, descends, nulls_first: nulls_first.unwrap_or(!descends) })
}

/// Returns the position of an expression among `outputs`, where it is added if it is new.
pub(super) fn position(outputs: &mut Vec<(String, Expr)>, expr: Expr, input: &[Field]) -> usize {
    outputs.iter().position(|(_, known)| *known == expr).unwrap_or_else(|| {
        outputs.push((expr.show(input), expr));
        outputs.len() - 1
    })
}

impl ExprBinder<'_, '_> {
    pub(super) fn aggregate(&mut self, mut function: AggregateFunction, call: &Call<'_>) -> Result<Expr> {
        let name = &call.name;
        let Some(gathered) = &mut self.gathered else {
            refuse!("cannot use the aggregate {name} here; aggregates belong into SELECT or HAVING, and do not nest");
        };
        let mut inner = self.binder.exprs(self.scope, None);
        let (mut args, filter) =
            (inner.all(call.args.iter().copied())?, call.filter.map(|it| inner.condition(it)).transpose()?);
        if let AggregateFunction::ListAgg(separator) = &mut function {
            *separator = match args.get(1).map(|arg| (arg.as_literal(), &arg.ty)) {
                None => ",".to_owned(),
                Some((Some(text @ Value::Bytes(_)), Type::String)) => text.text().to_owned(),
                Some(_) => refuse!("invalid separator of LISTAGG; give a constant string"),
            };
            args.drain(1.min(args.len())..2.min(args.len()));
        }
        if args.len() != usize::from(!(call.is_star && function == AggregateFunction::Count && !call.is_distinct)) {
            refuse!("invalid arguments of {name}; give one value");
        }
        let input = args.first().map_or(Type::Boolean, |arg| arg.ty.clone());
        let is_distinct = call.is_distinct && !matches!(function, AggregateFunction::Min | AggregateFunction::Max);
        let depends_on_order = matches!(function, AggregateFunction::FirstValue | AggregateFunction::LastValue);
        refuse_any(&[(is_distinct && (depends_on_order || input.has_map()), "DISTINCT with this function or type")])?;
        let ty = function.result_type(&input)?;
        let pending = PendingAggregate { function, argument: args.pop(), filter, is_distinct, ty: ty.clone() };
        let index = gathered.aggregates.iter().position(|known| *known == pending).unwrap_or_else(|| {
            gathered.aggregates.push(pending);
            gathered.aggregates.len() - 1
        });
        Ok(stand_in(AGGREGATES + index, ty))
    }

    pub(super) fn row_number(&mut self, call: &Call<'_>, over: &ast::WindowType) -> Result<Expr> {
        if call.name != "ROW_NUMBER" || !call.args.is_empty() || call.is_star || call.filter.is_some() {
            let remedy = "only ROW_NUMBER() takes OVER; aggregate in windows, or join with an aggregate";
            return Err(Error::unsupported(format!("{} with OVER", call.name), remedy));
        }
        let ast::WindowType::WindowSpec(ast::WindowSpec {
            window_name: None,
            partition_by,
            order_by,
            window_frame: None,
        }) = over
        else {
            return Err(Error::unsupported("a named window or a frame", "write PARTITION BY and ORDER BY in OVER"));
        };
        let Some(first) = order_by.first() else {
            refuse!("cannot number rows without an order; add ORDER BY to OVER")
        };
        let partition = self.all(partition_by)?;
        let order =
            order_by.iter().map(|item| Ok((self.bind(&item.expr)?, direction(item)?))).collect::<Result<Vec<_>>>()?;
        let used = || partition.iter().chain(order.iter().map(|(expr, _)| expr));
        if used().flat_map(Expr::columns).any(|column| column >= RANKS) || used().any(|expr| expr.ty.has_map()) {
            return Err(unsupported(&first.expr));
        }
        let Some(Gathered { ranks, .. }) = &mut self.gathered else {
            refuse!("cannot use ROW_NUMBER here; select the number in a subquery, and filter outside");
        };
        let index =
            ranks.iter().position(|known| known.partition == partition && known.order == order).unwrap_or_else(|| {
                ranks.push(PendingRank { partition, order, place: place(&first.expr) });
                ranks.len() - 1
            });
        Ok(stand_in(RANKS + index, Type::BigInt))
    }
}

/// Expresses `expr` by the columns of an aggregate with these keys.
fn regrouped(expr: &Expr, keys: &[Expr], input: &[Field]) -> Result<Expr> {
    let key = |part: &Expr| keys.iter().position(|key| key == part && part.as_literal().is_none());
    let expr = expr.replace(&|part| key(part).map(|index| stand_in(GROUPED + index, part.ty.clone())));
    if let Some(column) = expr.columns().find(|column| *column < GROUPED) {
        refuse!("cannot use {} outside an aggregate; add the column to GROUP BY", input[column].name);
    }
    Ok(expr.renumbered(|column| match column {
        RANKS.. => column,
        AGGREGATES.. => column - AGGREGATES + keys.len(),
        _ => column - GROUPED,
    }))
}

impl Gathered {
    pub(super) fn has_aggregates(&self) -> bool {
        !self.aggregates.is_empty()
    }

    pub(super) fn is_rank(expr: &Expr) -> bool {
        expr.columns().any(|column| column >= RANKS)
    }

    /// Adds the aggregate, and lets the expressions refer to its columns.
    pub(super) fn aggregate(
        &mut self,
        input: Rel,
        keys: &[Expr],
        exprs: &mut [(Expr, Place)],
        is_batch: bool,
    ) -> Result<Rel> {
        for (expr, place) in exprs {
            *expr = regrouped(expr, keys, &input.columns).map_err(|error| error.at(*place))?;
        }
        for PendingRank { partition, order, place } in &mut self.ranks {
            for expr in partition.iter_mut().chain(order.iter_mut().map(|(expr, _)| expr)) {
                *expr = regrouped(expr, keys, &input.columns).map_err(|error| error.at(*place))?;
            }
        }
        let mut outputs: Vec<_> = keys.iter().map(|key| (key.show(&input.columns), key.clone())).collect();
        // In batch mode, an aggregate without keys has a result for no rows. A row that no call counts provides it.
        let needs_row = is_batch && keys.is_empty();
        let mut calls = Vec::new();
        for PendingAggregate { function, argument, filter, is_distinct, ty } in std::mem::take(&mut self.aggregates) {
            let filter = filter.or_else(|| needs_row.then(|| Expr::literal(true.into(), Type::Boolean)));
            let input_type = argument.as_ref().map_or(Type::Boolean, |argument| argument.ty.clone());
            let [argument, filter] =
                [argument, filter].map(|it| it.map(|it| position(&mut outputs, it, &input.columns)));
            calls.push(AggregateCall { function, argument, filter, is_distinct, input: input_type, ty });
        }
        let mut input = input.project(outputs);
        if needs_row {
            let nulls = Operator::Values(vec![Cells::nulls(input.columns.len())]);
            let (row, columns) = (Rel::leaf(nulls, input.columns.clone(), input.place), input.columns.clone());
            input = input.then(Operator::Union, columns);
            input.inputs.push(row);
        }
        Ok(input.aggregate(Aggregate { keys: (0..keys.len()).collect(), calls, until: None }, None))
    }

    /// Adds an operator for each `ROW_NUMBER`, and lets the expressions refer to its column.
    pub(super) fn number_rows(self, mut input: Rel, exprs: &mut [(Expr, Place)]) -> Rel {
        let mut columns = Vec::new();
        for PendingRank { partition, order, place } in self.ranks {
            let mut outputs = input.all();
            let partition = partition.into_iter().map(|expr| position(&mut outputs, expr, &input.columns)).collect();
            let sorted =
                |(expr, direction)| SortColumn { column: position(&mut outputs, expr, &input.columns), ..direction };
            let order = order.into_iter().map(sorted).collect();
            let top = Top { partition, order, limit: None, has_rank: true, newest_wins: false, until: None };
            input = input.project(outputs).top(top).at(place);
            columns.push(input.width() - 1);
        }
        for (expr, _) in exprs {
            *expr = expr.renumbered(|column| column.checked_sub(RANKS).map_or(column, |rank| columns[rank]));
        }
        input
    }
}
