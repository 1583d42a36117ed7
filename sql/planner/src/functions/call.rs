//! The means of a function's definition: checks of its arguments, and the forms of its result.

use std::borrow::Cow;

use bumpalo::Bump;

use crate::data::{Type, Value, Zone, cast};
use crate::expr::{Expr, Op};
use crate::{Error, Result, refuse};

pub(crate) type Body = Box<dyn for<'a> Fn(&[Value<'a>], &'a Bump) -> Result<Value<'a>> + Send + Sync>;

pub(super) type Definition = fn(&mut Call<'_>) -> Result<Function>;

pub(crate) struct Function {
    pub(crate) ty: Type,
    pub(crate) body: Body,
    /// Whether the body sees NULL arguments. Otherwise they make the result NULL.
    pub(crate) takes_null: bool,
    /// A cheaper form of the body, if that takes two integers and returns one.
    pub(crate) of_integers: Option<IntegerBody>,
}

/// `None` leaves the result or the error to the [`Body`].
pub(crate) type IntegerBody = fn(i64, i64) -> Option<i64>;

pub(super) fn strict(
    ty: Type,
    body: impl for<'a> Fn(&[Value<'a>], &'a Bump) -> Result<Value<'a>> + Send + Sync + 'static,
) -> Result<Function> {
    Ok(Function { ty, body: Box::new(body), takes_null: false, of_integers: None })
}

pub(super) fn with_nulls(
    ty: Type,
    body: impl for<'a> Fn(&[Value<'a>], &'a Bump) -> Result<Value<'a>> + Send + Sync + 'static,
) -> Result<Function> {
    Ok(Function { ty, body: Box::new(body), takes_null: true, of_integers: None })
}

/// Moves a new string into the arena.
pub(super) fn new_text<'a>(text: &str, arena: &'a Bump) -> Result<Value<'a>> {
    Ok(Value::of_text(arena.alloc_str(text)))
}

pub(super) fn count(number: usize) -> Value<'static> {
    Value::Int(number.try_into().unwrap_or(i64::MAX))
}

/// The types that an argument may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Param {
    Text,
    Integer,
    Number,
    /// Any number, which is converted to `DOUBLE`.
    Double,
    Boolean,
    Temporal,
    Any,
}

pub(super) struct Call<'a> {
    pub(super) name: &'static str,
    pub(super) args: &'a mut Vec<Expr>,
    pub(super) zone: &'a Zone,
}

impl Call<'_> {
    /// Checks that the call has these arguments, of which it may leave out the last `optional`.
    pub(super) fn takes(&mut self, params: &[Param], optional: usize) -> Result<()> {
        let fits = |(param, arg): (&Param, &Expr)| match param {
            _ if arg.ty == Type::Null => true,
            Param::Text => arg.ty == Type::String,
            Param::Integer => arg.ty.is_integer(),
            Param::Number | Param::Double => arg.ty.is_number(),
            Param::Boolean => arg.ty == Type::Boolean,
            Param::Temporal => arg.ty.is_temporal(),
            Param::Any => true,
        };
        let counts = params.len() - optional..=params.len();
        if !counts.contains(&self.args.len()) || !params.iter().zip(self.args.iter()).all(fits) {
            let name = |(index, param): (usize, &Param)| {
                let name = match param {
                    Param::Text => "string",
                    Param::Integer => "integer",
                    Param::Number | Param::Double => "number",
                    Param::Boolean => "boolean",
                    Param::Temporal => "date or time",
                    Param::Any => "value",
                };
                if index < *counts.start() { name.to_owned() } else { format!("[{name}]") }
            };
            let wanted: Vec<_> = params.iter().enumerate().map(name).collect();
            return Err(self.mismatch(&format!("({})", wanted.join(", "))));
        }
        for (param, arg) in params.iter().zip(self.args.iter_mut()) {
            match param {
                Param::Double => convert(arg, &Type::Double),
                Param::Number | Param::Integer if arg.ty == Type::Null => convert(arg, &Type::Int),
                Param::Temporal if arg.ty == Type::Null => convert(arg, &Type::Timestamp(3)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that the call has at least `least` arguments of one kind.
    pub(super) fn takes_many(&mut self, param: Param, least: usize) -> Result<()> {
        self.takes(&vec![param; self.args.len().max(least)], 0)
    }

    pub(super) fn ty(&self, index: usize) -> Type {
        self.args.get(index).map_or(Type::Null, |arg| arg.ty.clone())
    }

    pub(super) fn mismatch(&self, wanted: &str) -> Error {
        let (name, given) = (self.name.to_uppercase(), types(self.args.iter()));
        Error::new(format!("cannot apply {name} to ({given}): the function takes {wanted}; CAST the arguments"))
    }

    /// Returns an argument that must be a constant other than NULL.
    pub(super) fn constant(&self, index: usize) -> Result<Value<'_>> {
        match self.args.get(index).and_then(Expr::as_literal).filter(|value| !value.is_null()) {
            Some(value) => Ok(value),
            None => refuse!("cannot apply {}: argument {} must be a constant", self.name.to_uppercase(), index + 1),
        }
    }

    /// Prepares a pattern once if it is a constant. `default` stands for an absent argument.
    pub(super) fn pattern<T: Clone>(
        &self,
        (index, default): (usize, &str),
        prepare: impl Fn(&str) -> Result<T> + Send + Sync + 'static,
    ) -> Result<Pattern<T>> {
        let constant = match self.args.get(index) {
            Some(arg) => arg.as_literal().filter(|value| !value.is_null()).map(Value::text),
            None => Some(default),
        };
        Ok(Pattern { index, constant: constant.map(&prepare).transpose()?, prepare: Box::new(prepare) })
    }
}

type Prepare<T> = Box<dyn Fn(&str) -> Result<T> + Send + Sync>;

/// A string argument in its prepared form.
pub(super) struct Pattern<T> {
    index: usize,
    constant: Option<T>,
    prepare: Prepare<T>,
}

impl<T: Clone> Pattern<T> {
    pub(super) fn get(&self, args: &[Value<'_>]) -> Result<Cow<'_, T>> {
        match &self.constant {
            Some(prepared) => Ok(Cow::Borrowed(prepared)),
            None => (self.prepare)(args[self.index].text()).map(Cow::Owned),
        }
    }
}

fn types<'a>(args: impl Iterator<Item = &'a Expr>) -> String {
    args.map(|arg| arg.ty.to_string()).collect::<Vec<_>>().join(", ")
}

/// Casts an expression if its type differs. A literal number or NULL stays a literal.
pub(crate) fn convert(expr: &mut Expr, to: &Type) {
    let literal = expr.as_literal().and_then(|value| match value {
        Value::Null => Some(Value::Null),
        _ => (expr.ty.is_number() && to.is_number()).then(|| cast::convert_number(value, &expr.ty, to))?,
    });
    if expr.ty != *to {
        let cast = || Expr::new(Op::Cast, vec![expr.clone()], to.clone());
        *expr = literal.map_or_else(cast, |value| Expr::literal(value, to.clone()));
    }
}

/// Casts expressions to their common type, and returns it. `place` names the construct for the error.
pub(crate) fn unify<'a>(exprs: impl IntoIterator<Item = &'a mut Expr>, place: &str) -> Result<Type> {
    let mut exprs: Vec<&mut Expr> = exprs.into_iter().collect();
    let Some(common) = exprs.iter().try_fold(Type::Null, |common, expr| common.common(&expr.ty)) else {
        exprs.dedup_by(|one, other| one.ty == other.ty);
        refuse!("cannot mix {} in {place}; CAST the values to one type", types(exprs.iter().map(|expr| &**expr)));
    };
    exprs.into_iter().for_each(|expr| convert(expr, &common));
    Ok(common)
}
