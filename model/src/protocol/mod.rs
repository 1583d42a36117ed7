//! The messages between processes, one type for each. `tidemill-proto` converts them to and from the wire.

mod executor;
mod task_manager;
mod text;

pub use executor::{CollectedRecords, ExecutorCommand, ExecutorEvent, ExecutorLaunch, ExecutorMessage, Progress};
pub use task_manager::{
    AddressedCommand, ExecutorProcess, FinalizationKind, FinalizationReport, Report, TaskManagerCommand,
    TaskManagerHello, TaskManagerMessage,
};
