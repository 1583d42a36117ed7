//! Operators. Each has a description ([`Pipe`](crate::pipe::Pipe)) and a fused form ([`Push`](crate::push::Push)).

mod async_io;
mod broadcast_process;
mod combine;
mod dedup;
mod distinct;
mod filter;
mod flat_map;
mod interval_join;
mod keyed_process;
mod map;
mod process;
mod rolling;
mod sorted;
mod untimed;
mod watermarks;
pub mod window;

pub use async_io::AsyncFlatMap;
pub use broadcast_process::KeyedBroadcastProcess;
pub use combine::CombineScope;
pub use dedup::Dedup;
pub use distinct::Distinct;
pub use filter::Filter;
pub use flat_map::{FlatMap, FlatMapInto};
pub use interval_join::IntervalJoin;
pub use keyed_process::KeyedProcess;
pub use map::Map;
pub(crate) use process::FUNCTION;
pub use process::Process;
pub use rolling::{AggregateFunction, FoldFunction, ReduceFunction, Rolling, RollingFunction};
pub use sorted::SortedProcess;
pub use untimed::NoEventTimePipe;
pub use watermarks::AssignTimestamps;

pub(crate) use combine::Combiner;
pub(crate) use watermarks::SENT_WATERMARK;
