//! Indices that identify the parts of a program.

/// Index of an operator, in creation order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperatorIndex(pub(crate) usize);

/// Index of a file output, in creation order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutputIndex(pub(crate) usize);

/// Identifies a vertex's output: the end of its chain, or a side output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutputPort(pub(crate) u32);

impl OutputPort {
    /// The end of the chain.
    pub const MAIN: Self = Self(0);
}

/// One of an operator's parallel subtasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subtask {
    /// Index of the subtask, from 0.
    pub index: u32,
    /// Number of subtasks.
    pub parallelism: u32,
}
