//! The operators of plans, as functions of Tidemill's public API.

mod aggregate;
mod branch;
mod buffered_join;
mod calc;
mod distinct;
mod first_row;
mod join;
mod lookup;
mod pairing;
mod runtime;
mod sink;
mod top;
mod upserts;
mod windows;

pub(crate) use self::aggregate::aggregate;
pub(crate) use self::branch::branch;
pub(crate) use self::calc::calc;
pub(crate) use self::first_row::first_row;
pub(crate) use self::join::join;
pub(crate) use self::lookup::{LoadRows, lookup};
pub(crate) use self::runtime::{Input, Label, Runtime, row_error};
pub(crate) use self::sink::{before_sink, stored_plan};
pub(crate) use self::top::top;
pub(crate) use self::upserts::{materialize, normalize, partition};
pub(crate) use self::windows::{assign_windows, window_aggregate};
