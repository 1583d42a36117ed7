//! Binds expressions, and folds their constants.

use bumpalo::Bump;
use sqlparser::ast::{self, AccessExpr, BinaryOperator, CeilFloorKind, Expr as Syntax, Subscript, UnaryOperator};

use super::binder::{Binder, place, unsupported};
use super::function::Call;
use super::gathered::Gathered;
use super::literal;
use super::scope::{self, Scope};
use super::subquery::Comparison;
use crate::data::{Cells, Field, Type, Value, cast};
use crate::evaluate::{Evaluator, Input};
use crate::expr::{DEPTH_MAX, Expr, Op, SIZE_MAX};
use crate::functions::{self, convert, unify};
use crate::syntax::{CAST, DeclaredType, MAP, TRY_CAST, marked_form};
use crate::{Error, Result, refuse};

pub(super) struct ExprBinder<'a, 'b> {
    pub(super) binder: &'a mut Binder<'b>,
    pub(super) scope: &'a Scope,
    /// `None` where aggregates and subqueries are not allowed.
    pub(super) gathered: Option<&'a mut Gathered>,
    depth: usize,
    /// Whether the next expression only filters, so that unknown is as good as false.
    filters: bool,
}

impl<'b> Binder<'b> {
    pub(super) fn exprs<'a>(&'a mut self, scope: &'a Scope, gathered: Option<&'a mut Gathered>) -> ExprBinder<'a, 'b> {
        ExprBinder { binder: self, scope, gathered, depth: 0, filters: false }
    }
}

impl ExprBinder<'_, '_> {
    pub(super) fn bind(&mut self, syntax: &Syntax) -> Result<Expr> {
        self.depth += 1;
        let bound = if self.depth <= DEPTH_MAX { self.form(syntax).map(Some) } else { Ok(None) };
        self.depth -= 1;
        let bound = bound.and_then(|expr| match expr {
            Some(expr) if expr.parts().count() <= SIZE_MAX => Ok(expr),
            Some(_) => refuse!(
                "cannot plan an expression of more than {SIZE_MAX} values and operators; compute parts in a view, or put \
                 long lists into a table"
            ),
            None => refuse!(
                "cannot plan an expression of more than {DEPTH_MAX} levels, of which each operator in a chain takes one; \
                 compute parts in a view"
            ),
        });
        bound.map_err(|error| if error.place().is_some() { error } else { error.at(place(syntax)) })
    }

    pub(super) fn condition(&mut self, syntax: &Syntax) -> Result<Expr> {
        let mut condition = self.bind(syntax)?;
        if !Type::Boolean.takes(&condition.ty) {
            let reason = format!("cannot use {} as a condition; compare the value", condition.ty);
            return Err(Error::new(reason).at(place(syntax)));
        }
        convert(&mut condition, &Type::Boolean);
        Ok(condition)
    }

    /// Binds the condition of `WHERE` or a like clause.
    pub(super) fn filter(&mut self, syntax: &Syntax) -> Result<Expr> {
        self.filters = true;
        self.condition(syntax)
    }

    /// Resolves a name in the innermost query that has it.
    fn resolve(&self, path: &[&str]) -> Result<Expr> {
        let mut scopes = self.binder.outer_scopes.iter().chain([self.scope]);
        scopes.rfind(|scope| scope.knows(path)).unwrap_or(self.scope).resolve(path)
    }

    pub(super) fn all<'s>(&mut self, syntax: impl IntoIterator<Item = &'s Syntax>) -> Result<Vec<Expr>> {
        syntax.into_iter().map(|syntax| self.bind(syntax)).collect()
    }

    /// Evaluates an operation on constants. An error waits for a row that reaches the operation.
    pub(super) fn fold(&self, op: Op, args: Vec<Expr>, ty: Type) -> Expr {
        let expr = Expr::new(op, args, ty);
        let is_constant = |part: &Expr| !matches!(part.op, Op::Column(_) | Op::EventTime | Op::User(_));
        let is_fixed = !expr.is_volatile() || self.binder.is_batch && expr.as_call() == Some("NOW");
        let evaluator = (is_fixed && expr.parts().all(is_constant)).then(|| Evaluator::new(&expr, self.binder.zone));
        let (arena, nothing) = (Bump::new(), Cells::default());
        match evaluator.as_ref().and_then(|it| it.as_ref().ok()?.value(&Input::of(&nothing), &arena).ok()) {
            Some(value) => Expr::literal(value, expr.ty),
            None => expr,
        }
    }

    pub(super) fn call(&self, name: &str, mut args: Vec<Expr>) -> Result<Expr> {
        let ty = functions::resolve(name, &mut args, self.binder.zone)?.ty;
        let fold = |arg: Expr| if arg.op == Op::Cast { self.fold(arg.op, arg.args, arg.ty) } else { arg };
        Ok(self.fold(Op::Call(name.to_owned()), args.into_iter().map(fold).collect(), ty))
    }

    fn apply<'s>(&mut self, name: &str, syntax: impl IntoIterator<Item = &'s Syntax>) -> Result<Expr> {
        let syntax: Vec<&Syntax> = syntax.into_iter().collect();
        let is_comparison = ["=", "<", "<=", ">", ">=", "in"].contains(&name);
        let rows = syntax.iter().map(|it| written_fields(it).filter(|_| is_comparison)).collect::<Option<Vec<_>>>();
        // As in Flink, rows that are written out compare field by field, where NULL is unknown. Other rows are values.
        match (name, rows.as_deref()) {
            ("=", Some([left, right])) if left.len() == right.len() => {
                let pairs = left
                    .iter()
                    .zip(right)
                    .map(|(one, other)| self.apply(name, [*one, *other]))
                    .collect::<Result<_>>()?;
                Ok(self.fold(Op::And, pairs, Type::Boolean))
            }
            ("=", _) | (_, None) => self.all(syntax).and_then(|args| self.call(name, args)),
            (_, Some(_)) => self.all(syntax).and_then(|args| self.call(&format!("fields_{name}"), args)),
        }
    }

    pub(super) fn negated(&self, test: Expr, is_negated: bool) -> Result<Expr> {
        if is_negated { self.call("not", vec![test]) } else { Ok(test) }
    }

    fn test<'s>(&mut self, name: &str, syntax: impl IntoIterator<Item = &'s Syntax>, is_negated: bool) -> Result<Expr> {
        let test = self.apply(name, syntax)?;
        self.negated(test, is_negated)
    }

    fn with_unit(&mut self, name: &str, time: &Syntax, unit: &ast::DateTimeField) -> Result<Expr> {
        let time = self.bind(time)?;
        self.call(name, vec![time, Expr::text(&unit.to_string().to_uppercase())])
    }

    fn form(&mut self, syntax: &Syntax) -> Result<Expr> {
        let filters = std::mem::take(&mut self.filters);
        if let Some((mark, parts)) = marked_form(syntax) {
            return self.marked(mark, parts);
        } else if let Some(comparison) = Comparison::of(syntax) {
            return self.compare_with_rows(&comparison, filters);
        }
        match syntax {
            Syntax::Identifier(name) => self.resolve(&[&name.value]).or_else(|error| {
                let is_pi = name.quote_style.is_none() && name.value.eq_ignore_ascii_case("PI");
                if is_pi { self.call("PI", Vec::new()) } else { Err(error) }
            }),
            Syntax::CompoundIdentifier(path) => {
                self.resolve(&path.iter().map(|it| it.value.as_str()).collect::<Vec<_>>())
            }
            Syntax::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Syntax::Nested(inner) if filters => self.filter(inner),
            Syntax::Nested(inner) => self.bind(inner),
            Syntax::Value(value) => literal::value(value),
            Syntax::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: false }) => {
                literal::typed(data_type, &value.clone().into_string().ok_or_else(|| unsupported(syntax))?)
            }
            Syntax::Interval(interval) => literal::interval(interval),
            Syntax::UnaryOp { op, expr } => self.unary(op, expr),
            Syntax::BinaryOp { left, op, right } => self.binary(left, op, right, filters),
            Syntax::IsNull(value) | Syntax::IsUnknown(value) => self.test("is_null", [&**value], false),
            Syntax::IsNotNull(value) | Syntax::IsNotUnknown(value) => self.test("is_null", [&**value], true),
            Syntax::IsTrue(value) => self.test("is_true", [&**value], false),
            Syntax::IsNotTrue(value) => self.test("is_true", [&**value], true),
            Syntax::IsFalse(value) => self.test("is_false", [&**value], false),
            Syntax::IsNotFalse(value) => self.test("is_false", [&**value], true),
            Syntax::IsDistinctFrom(left, right) => self.test("is_not_distinct", [&**left, right], true),
            Syntax::IsNotDistinctFrom(left, right) => self.test("is_not_distinct", [&**left, right], false),
            Syntax::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                self.test("in", [&**expr].into_iter().chain(list), *negated)
            }
            Syntax::Between { expr, negated, low, high } => {
                let bounds = vec![self.apply(">=", [&**expr, low])?, self.apply("<=", [&**expr, high])?];
                self.negated(self.fold(Op::And, bounds, Type::Boolean), *negated)
            }
            Syntax::Like { negated, any: false, expr, pattern, escape_char } => {
                self.test("like", [&**expr, pattern].into_iter().chain(escape_char.as_deref()), *negated)
            }
            Syntax::SimilarTo { negated, expr, pattern, escape_char } => {
                self.test("similar", [&**expr, pattern].into_iter().chain(escape_char.as_deref()), *negated)
            }
            Syntax::IsJson { expr, kind, unique_keys: None, negated } => {
                let args =
                    vec![self.bind(expr)?, Expr::text(&kind.unwrap_or(ast::JsonPredicateType::Value).to_string())];
                self.negated(self.call("is_json", args)?, *negated)
            }
            Syntax::Case { operand, conditions, else_result, case_token: _, end_token: _ } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Syntax::Extract { field, expr, syntax: _ } => self.with_unit("EXTRACT", expr, field),
            Syntax::Floor { expr, field: CeilFloorKind::DateTimeField(unit) }
            | Syntax::Ceil { expr, field: CeilFloorKind::DateTimeField(unit) } => {
                let [plain, timed] =
                    if let Syntax::Floor { .. } = syntax { ["FLOOR", "floor_to"] } else { ["CEIL", "ceil_to"] };
                if *unit == ast::DateTimeField::NoDateTime {
                    self.apply(plain, [&**expr])
                } else {
                    self.with_unit(timed, expr, unit)
                }
            }
            Syntax::Position { expr, r#in } => self.apply("POSITION", [&**expr, r#in]),
            Syntax::Substring { expr, substring_from: Some(start), substring_for, special: _, shorthand: _ } => {
                self.apply("SUBSTRING", [&**expr, start].into_iter().chain(substring_for.as_deref()))
            }
            Syntax::Trim { trim_where, trim_what, expr, trim_characters: None } => {
                let name = match trim_where {
                    Some(ast::TrimWhereField::Leading) => "LTRIM",
                    Some(ast::TrimWhereField::Trailing) => "RTRIM",
                    Some(ast::TrimWhereField::Both) | None => "TRIM",
                };
                self.apply(name, [&**expr].into_iter().chain(trim_what.as_deref()))
            }
            Syntax::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                self.apply("OVERLAY", [&**expr, overlay_what, overlay_from].into_iter().chain(overlay_for.as_deref()))
            }
            Syntax::Array(ast::Array { elem, named: true }) if !elem.is_empty() => {
                let mut elements = self.all(elem)?;
                let ty = Type::Array(unify(&mut elements, "an array")?.into());
                Ok(self.fold(Op::Nest, elements, ty))
            }
            Syntax::Tuple(fields) => self.all(fields).map(|fields| self.row(fields)),
            Syntax::Function(function) => self.function(function),
            Syntax::Subquery(query) => self.scalar_subquery(query),
            Syntax::Exists { subquery, negated } => self.exists(subquery, *negated),
            _ => Err(unsupported(syntax)),
        }
    }

    pub(super) fn row(&self, fields: Vec<Expr>) -> Expr {
        let ty =
            fields.iter().enumerate().map(|(index, it)| Field::new(format!("EXPR${index}"), it.ty.clone())).collect();
        self.fold(Op::Nest, fields, Type::Row(ty))
    }

    fn marked(&mut self, mark: &str, parts: &[Syntax]) -> Result<Expr> {
        match (mark, parts) {
            (CAST | TRY_CAST, [value, Syntax::Value(declared)]) => {
                let declared = declared.clone().into_string().and_then(|json| serde_json::from_str(&json).ok());
                let DeclaredType { ty, length, is_required: _ } = declared.expect("the dialect has written the type");
                let value = self.bind(value)?;
                let mut converted = self.cast(value, ty, mark == TRY_CAST)?;
                if let Some((length, is_padded)) = length {
                    let settings =
                        [Expr::literal(length.into(), Type::BigInt), Expr::literal(is_padded.into(), Type::Boolean)];
                    converted = self.call("fit", [converted].into_iter().chain(settings).collect())?;
                }
                Ok(converted)
            }
            (MAP, _) if parts.len().is_multiple_of(2) => {
                let mut entries = self.all(parts)?;
                let key = unify(entries.iter_mut().step_by(2), "a map's keys")?;
                let value = unify(entries.iter_mut().skip(1).step_by(2), "a map's values")?;
                Ok(self.fold(Op::Nest, entries, Type::Map(key.into(), value.into())))
            }
            (MAP, _) => refuse!("invalid MAP: a key lacks its value"),
            _ => refuse!("cannot use TABLE as a value; only window functions take a table"),
        }
    }

    pub(super) fn cast(&self, value: Expr, ty: Type, is_lenient: bool) -> Result<Expr> {
        if !cast::is_possible(&value.ty, &ty) {
            let remedy = match (value.ty.is_timestamp(), ty.is_timestamp()) {
                (true, _) => "use UNIX_TIMESTAMP or EXTRACT",
                (_, true) => "use TO_TIMESTAMP_LTZ",
                _ => "convert through STRING",
            };
            refuse!("cannot cast {} to {ty}; {remedy}", value.ty);
        }

        Ok(if value.ty == ty {
            value
        } else {
            self.fold(if is_lenient { Op::TryCast } else { Op::Cast }, vec![value], ty)
        })
    }

    pub(super) fn is_event_time(&self, value: &Expr) -> bool {
        self.scope.0.iter().any(|entry| entry.is_event_time && entry.expr == *value)
    }

    fn access(&mut self, root: &Syntax, chain: &[AccessExpr]) -> Result<Expr> {
        fn member(step: &AccessExpr) -> Option<&str> {
            if let AccessExpr::Dot(Syntax::Identifier(name)) = step { Some(&name.value) } else { None }
        }
        let (mut value, rest) = match root {
            Syntax::Identifier(first) => {
                let path: Vec<&str> =
                    [first.value.as_str()].into_iter().chain(chain.iter().map_while(member)).collect();
                (self.resolve(&path)?, &chain[path.len() - 1..])
            }
            _ => (self.bind(root)?, chain),
        };
        for step in rest {
            value = match (step, member(step)) {
                (_, Some(name)) => scope::field(value, name)?,
                (AccessExpr::Subscript(Subscript::Index { index }), _) => {
                    let index = self.bind(index)?;
                    self.call("element", vec![value, index])?
                }
                _ => return Err(unsupported(step)),
            };
        }
        Ok(value)
    }

    fn unary(&mut self, op: &UnaryOperator, value: &Syntax) -> Result<Expr> {
        match (op, value) {
            (
                UnaryOperator::Minus,
                Syntax::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), .. }),
            ) => literal::number(&format!("-{digits}")),
            (UnaryOperator::Minus, _) => self.apply("negative", [value]),
            (UnaryOperator::Plus, _) => {
                let value = self.bind(value)?;
                self.call("negative", vec![value.clone()]).map(|_| value)
            }
            (UnaryOperator::Not, _) => self.apply("not", [value]),
            _ => Err(Error::unsupported(format!("the operator {op}"), "docs/sql-language.md lists the operators")),
        }
    }

    fn binary(&mut self, left: &Syntax, op: &BinaryOperator, right: &Syntax, filters: bool) -> Result<Expr> {
        let name = op.to_string();
        if "+ - * / % || = <> < <= > >=".split(' ').any(|known| known == name) {
            return self.apply(&name, [left, right]);
        } else if !matches!(op, BinaryOperator::And | BinaryOperator::Or) {
            return Err(Error::unsupported(format!("the operator {op}"), "docs/sql-language.md lists the operators"));
        }
        // A long chain counts as one level.
        let mut waiting = vec![right, left];
        let mut conditions = Vec::new();
        while let Some(operand) = waiting.pop() {
            match operand {
                Syntax::BinaryOp { left, op: inner, right } if inner == op => waiting.extend([&**right, left]),
                _ if filters => conditions.push(self.filter(operand)?),
                _ => conditions.push(self.condition(operand)?),
            }
        }
        Ok(self.fold(if *op == BinaryOperator::And { Op::And } else { Op::Or }, conditions, Type::Boolean))
    }

    fn case(&mut self, operand: Option<&Syntax>, branches: &[ast::CaseWhen], default: Option<&Syntax>) -> Result<Expr> {
        let mut parts = Vec::new();
        for ast::CaseWhen { condition, result } in branches {
            parts.push(match operand {
                Some(operand) => self.apply("=", [operand, condition])?,
                None => self.condition(condition)?,
            });
            parts.push(self.bind(result)?);
        }
        parts.push(default.map_or(Ok(Expr::literal(Value::Null, Type::Null)), |default| self.bind(default))?);
        self.choice(parts, "CASE")
    }

    /// Builds a `CASE` of conditions and results in turn, and the default.
    pub(super) fn choice(&self, mut parts: Vec<Expr>, place: &str) -> Result<Expr> {
        let last = parts.len() - 1;
        let results = parts.iter_mut().enumerate().filter(|(index, _)| index % 2 == 1 || *index == last);
        let ty = unify(results.map(|(_, result)| result), place)?;
        Ok(self.fold(Op::Case, parts, ty))
    }
}

/// Returns the fields of `(a, b)` or `ROW(a, b)`. `None`: the expression has another form.
pub(super) fn written_fields(syntax: &Syntax) -> Option<Vec<&Syntax>> {
    match syntax {
        Syntax::Nested(inner) => written_fields(inner),
        Syntax::Tuple(fields) if marked_form(syntax).is_none() => Some(fields.iter().collect()),
        Syntax::Function(function) => match Call::of(function).ok()? {
            Call { name, args, is_distinct: false, filter: None, over: None, .. }
                if name == "ROW" && !args.is_empty() =>
            {
                Some(args)
            }
            _ => None,
        },
        _ => None,
    }
}
