//! A source that generates records from consecutive numbers, at a given rate.

use tidemill_model::execution::Failure;

use super::{Reading, SequenceSource, SplitlessReader, SplitlessSource, StartPosition};
use crate::engine::share::Share;
use crate::id::OperatorIndex;
use crate::operator_name::OperatorName;
use crate::push::{Push, TaskStopped, blame};
use crate::record::{ControlElement, Data, Timestamp};
use crate::task::TaskContext;

/// Emits a function's result for each number of a sequence.
#[derive(Debug, Clone)]
pub struct GeneratorSource<F> {
    numbers: SequenceSource,
    function: F,
    operator: OperatorIndex,
}

impl<F> GeneratorSource<F> {
    /// Creates a source that applies `function` to `numbers`.
    pub fn new(numbers: SequenceSource, function: F, operator: OperatorIndex) -> Self {
        Self { numbers, function, operator }
    }
}

/// Generates one subtask's records.
pub struct Generator<R, F> {
    numbers: R,
    function: F,
    operator: OperatorName,
}

impl<T: Data, F: FnMut(u64) -> T + Clone + Send + Sync + 'static> SplitlessSource for GeneratorSource<F> {
    type Out = T;
    type Reader = Generator<<SequenceSource as SplitlessSource>::Reader, F>;

    fn open(&self, context: &TaskContext, begin: StartPosition<Share>) -> Result<Self::Reader, Failure> {
        let function = self.function.clone();
        let operator = context.operator_name(self.operator);
        Ok(Generator { numbers: self.numbers.open(context, begin)?, function, operator })
    }
}

impl<T, R: SplitlessReader<u64>, F: FnMut(u64) -> T> SplitlessReader<T> for Generator<R, F> {
    type Position = R::Position;

    fn position(&self) -> R::Position {
        self.numbers.position()
    }

    fn has_ended(&self) -> bool {
        self.numbers.has_ended()
    }

    fn read<N: Push<T>>(&mut self, next: &mut N, context: &TaskContext) -> Result<Reading, TaskStopped> {
        let Self { numbers, function, operator } = self;
        numbers.read(&mut GeneratorAdapter { function, operator, next }, context)
    }
}

/// Maps each number to a record and pushes it downstream.
struct GeneratorAdapter<'a, F, N> {
    function: &'a mut F,
    operator: &'a OperatorName,
    next: &'a mut N,
}

impl<T, F: FnMut(u64) -> T, N: Push<T>> Push<u64> for GeneratorAdapter<'_, F, N> {
    #[inline(always)]
    fn push(&mut self, number: u64, time: Timestamp) -> Result<(), TaskStopped> {
        let function = &mut self.function;
        let record = blame(self.operator, || function(number));
        self.next.push(record, time)
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.next.flush()
    }
}
