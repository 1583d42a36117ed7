//! User function traits and their services: collector, side outputs, time, timers and state.

mod aggregate;
mod as_of_join;
mod async_call;
mod broadcast;
mod co_process;
mod collector;
mod combine;
mod context;
mod once_join;
mod outer_join;
mod process;
mod services;
mod side_output;
mod state;
mod subtask_state;
mod time_order;
mod watermarks;
mod window;

pub use crate::engine::timers::TimeDomain;
pub use aggregate::Aggregate;
pub use as_of_join::{AsOfJoin, LATE_VERSIONS};
pub use async_call::{AsyncCall, AsyncOptions};
pub use broadcast::{
    BroadcastProcess, BroadcastProcessFunction, KeyedBroadcastProcessFunction, NonBroadcastKeySelector,
};
pub use co_process::{CoProcess, CoProcessFunction, Either, EitherKey, KeyedCoProcessFunction};
pub use collector::Collector;
pub use combine::{Combine, reducing};
pub use context::{KeyedContext, LATE_RECORDS_DROPPED, ProcessContext};
pub use once_join::{OnceJoin, UNPAIRED_RECORDS};
pub use outer_join::OuterJoin;
pub use process::{KeyedProcessFunction, ProcessFunction};
pub use services::{EVENT_TIMERS, PROCESSING_TIMERS, TIMERS_AFTER_END, Timer};
pub use side_output::{OutputTag, UNREAD_RECORDS_DROPPED};
pub use state::{AggregatingState, Error as StateError, ListState, MapState, ReducingState, StateRegistry, ValueState};
pub use subtask_state::{SubtaskList, SubtaskStates};
pub use time_order::EventTimeSorter;
pub use watermarks::{BoundedOutOfOrderness, WatermarkGenerator};
pub use window::{ProcessWindowFunction, WindowContext};

pub(crate) use async_call::AsyncOutcome;
pub(crate) use services::{KeyedOperatorServices, ParkedServices, TimeUse, WATERMARK};
pub(crate) use side_output::{SideOutputs, open_side_port};
pub(crate) use state::{PREPARED_TOGETHER, StateStore, TableHandle};
pub(crate) use subtask_state::OperatorListStates;
