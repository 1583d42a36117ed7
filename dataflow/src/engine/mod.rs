//! The decisions of the data flow, pure: alignment of inputs and of sources, pacing of sources, which sub-task of theirs
//! emits what, splits of files, frames, credits, how large batches are for slow consumers, windows, the order of
//! asynchronous results, what a snapshot consists of and what it shares with its task, what state is, what was in flight
//! when it was taken, in which pieces slow tasks process batches, which transactions a checkpoint commits, which
//! checkpoints are waited for.

pub mod alignment;
pub(crate) mod awaited;
pub mod copy_on_write;
pub mod credit;
pub(crate) mod few;
pub mod flight;
pub mod frame;
pub mod in_flight;
pub(crate) mod interval_join;
pub mod pace;
pub mod pending;
pub mod pieces;
pub mod share;
pub mod snapshot;
pub mod split;
pub mod split_watermarks;
pub mod state_shape;
pub(crate) mod timer_wheel;
pub mod timers;
pub mod topology;
pub mod transactions;
pub mod watermark_clock;
pub mod watermark_groups;
pub mod window;
