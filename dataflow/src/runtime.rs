//! The module paths of released versions.

pub use crate::support::{any_batch, clock, counter, instruments, spawn};
pub use crate::{exchange, executor, network, process, state_check, task};

pub mod sink {
    pub use crate::files::sink::*;
    pub use crate::format::csv::{CsvRows, CsvStyle};
    pub use crate::sink::*;
}

pub mod source {
    pub use crate::files::source::*;
    pub use crate::source::*;
}
