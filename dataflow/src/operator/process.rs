//! `process` on an unkeyed stream: user functions with access to time and side outputs.

use std::marker::PhantomData;

use bytes::Bytes;
use tidemill_model::execution::{Failure, FailureKind};

use crate::engine::output_watermark::OutputWatermark;
use crate::function::{Collector, OperatorListStates, ProcessContext, ProcessFunction, SideOutputs, WATERMARK};
use crate::id::{OperatorIndex, Subtask};
use crate::operator_name::OperatorName;
use crate::pipe::{ChainedOrExchangedInput, OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped, blame, showing};
use crate::record::{ControlElement, Data, NO_TIME, Timestamp};
use crate::task::{OperatorUid, Task, TaskContext, TaskSetup};
use crate::user_error::{UserError, failure_kind};

/// A pipe followed by a process function.
pub struct Process<P, F> {
    upstream: P,
    function: F,
    operator: OperatorIndex,
}

impl<P, F> Process<P, F> {
    /// Applies `function` to each record of `upstream`.
    pub fn new(upstream: P, function: F, operator: OperatorIndex) -> Self {
        Self { upstream, function, operator }
    }

    /// Returns the function, to change its settings.
    pub fn function_mut(&mut self) -> &mut F {
        &mut self.function
    }
}

impl<P: Pipe, F: ProcessFunction<P::Out>> Process<P, F> {
    fn open_lists(&self, function: &mut F, setup: &TaskSetup) -> Result<OperatorListStates, Failure> {
        let (context, operator) = (setup.context(), setup.context().operator_name(self.operator));
        OperatorListStates::open(&context.operator_uid(self.operator), setup, |states| {
            blame(&operator, || function.open_state(states)).map_err(|error| user_failure(context, &operator, &error))
        })
    }
}

impl<P: Pipe, F: ProcessFunction<P::Out>> Pipe for Process<P, F> {
    type Out = F::Out;
    type Placed = Process<ChainedOrExchangedInput<P>, F>;

    fn fuse<N: Push<F::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let context = setup.context();
        let mut function = self.function.clone();
        let operator = context.operator_name(self.operator);
        let subtask = Subtask { index: context.subtask().0, parallelism: context.parallelism() };
        let lists = self.open_lists(&mut function, setup)?;
        blame(&operator, || function.open(subtask)).map_err(|error| user_failure(context, &operator, &error))?;
        let uid = context.operator_uid(self.operator);
        let kept = restored_snapshots(setup, self.operator, F::can_rescale)?;
        if !kept.is_empty() {
            blame(&operator, || function.restore(kept)).map_err(|error| user_failure(context, &operator, &error))?;
        }
        let mut output = OutputWatermark::default();
        output.hold = setup.restored_values(&uid.state(HOLD))?.into_iter().min();
        let operator = ProcessOperator {
            function,
            operator,
            watermark: setup.restored_watermark(&uid.state(WATERMARK))?,
            uid,
            lists,
            output,
            out: Collector::default(),
            sides: SideOutputs::open(self.operator, setup)?,
            next,
            context: context.clone(),
            records: PhantomData::<fn(P::Out)>,
        };
        self.upstream.fuse(operator, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.open_lists(&mut self.function.clone(), setup)?;
        restored_snapshots(setup, self.operator, F::can_rescale)?;
        self.upstream.check_state(setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self::Placed {
        Process { upstream: placement.after(self.upstream), function: self.function, operator: self.operator }
    }
}

/// State name of the function's snapshot.
pub(crate) const FUNCTION: &str = "function";

/// State name of the time at which the function holds the watermark.
const HOLD: &str = "$held-time";

/// Returns the snapshots for a function's `restore`. At another parallelism each subtask gets those of all earlier
/// subtasks, which would multiply a sum or a buffer, so the function must permit that.
fn restored_snapshots(
    setup: &TaskSetup,
    operator: OperatorIndex,
    can_rescale: fn(&[Vec<u8>]) -> bool,
) -> Result<Vec<Vec<u8>>, Failure> {
    let context = setup.context();
    let state = context.operator_uid(operator).state(FUNCTION);
    let snapshots: Vec<Vec<u8>> = setup.union_values::<Bytes>(&state)?.into_iter().map(Vec::from).collect();
    let Some(before) = setup.other_parallelism(&state).filter(|_| !can_rescale(&snapshots)) else {
        return Ok(snapshots);
    };
    let message = format!(
        "cannot change the parallelism from {before} to {}: each subtask's restore() would get the snapshots of all; \
         keep the parallelism {before}, move the state into the lists of open_state(), or set SHARES_SNAPSHOTS if \
         restore() takes only its share",
        context.parallelism()
    );
    Err(context.failure(FailureKind::InvalidInput, Some(&context.operator_name(operator)), message))
}

#[cold]
pub(crate) fn user_failure(context: &TaskContext, operator: &str, error: &UserError) -> Failure {
    context.failure(failure_kind(error.as_ref()), Some(operator), error.to_string())
}

struct ProcessOperator<T, F: ProcessFunction<T>, N> {
    function: F,
    operator: OperatorName,
    uid: OperatorUid,
    lists: OperatorListStates,
    watermark: Timestamp,
    output: OutputWatermark,
    out: Collector<F::Out>,
    sides: SideOutputs,
    next: N,
    context: TaskContext,
    records: PhantomData<fn(T)>,
}

impl<T, F: ProcessFunction<T>, N: Push<F::Out>> ProcessOperator<T, F, N> {
    /// Adds the function's state to the current barrier's snapshot.
    fn keep(&self) -> Result<(), TaskStopped> {
        if !self.context.takes_checkpoints() {
            return Ok(());
        }
        let kept = blame(&self.operator, || self.function.snapshot());
        let failed = |error| self.context.fail(user_failure(&self.context, &self.operator, &error));
        if let Some(kept) = kept.map_err(failed)? {
            self.context.keep_value(self.uid.state(FUNCTION), Bytes::from(kept));
        }
        self.lists.keep(&self.context);
        if self.watermark > Timestamp::MIN {
            self.context.keep_value(self.uid.state(WATERMARK), self.watermark);
        }
        self.output.hold.into_iter().for_each(|time| self.context.keep_value(self.uid.state(HOLD), time));
        Ok(())
    }

    /// Calls the function and forwards its output.
    #[inline]
    fn call(
        &mut self,
        time: Timestamp,
        call: impl FnOnce(&mut F, &mut ProcessContext<'_>, &mut Collector<F::Out>) -> Result<(), UserError>,
    ) -> Result<(), TaskStopped> {
        self.out.set_time(time);
        let function = &mut self.function;
        let out = &mut self.out;
        let task = &self.context;
        let hold = self.output.hold;
        let (sides, lists, output) = (&mut self.sides, &mut self.lists, &mut self.output);
        let mut context = ProcessContext { time, watermark: self.watermark, sides, lists, output, task };
        let result = blame(&self.operator, || call(function, &mut context, out));
        result.map_err(|error| task.fail(user_failure(task, &self.operator, &error)))?;
        self.sides.check()?;
        self.out.drain_into(&mut self.next)?;
        if self.output.hold == hold { Ok(()) } else { self.output.due().try_for_each(|control| self.send(control)) }
    }

    fn send(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.sides.control(control)?;
        self.next.control(control)
    }
}

impl<T: Data, F: ProcessFunction<T>, N: Push<F::Out>> Push<T> for ProcessOperator<T, F, N> {
    #[inline]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        self.call(time, |function, context, out| showing(record, |record| function.process(record, context, out)))
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        match control {
            ControlElement::Watermark(time) => self.watermark = self.watermark.max(time),
            ControlElement::EndOfInput => self.call(NO_TIME, F::finish)?,
            ControlElement::Barrier(_) => self.keep()?,
            ControlElement::Idle
            | ControlElement::Vacant
            | ControlElement::Active
            | ControlElement::ProcessingTime(_)
            | ControlElement::SplitBegins
            | ControlElement::SplitTurn(..)
            | ControlElement::SplitsWait(_)
            | ControlElement::Round(_)
            | ControlElement::Ending
            | ControlElement::Completed(_)
            | ControlElement::FinishedBefore => {}
        }
        self.output.pass(control).try_for_each(|control| self.send(control))
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.sides.flush()?;
        self.next.flush()
    }
}
