//! Event time: gives records their times, and tells downstream how far time has come.

use std::rc::Rc;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::job::RuntimeMode;

use crate::engine::snapshot::StateId;
use crate::engine::watermark_clock::WatermarkClock;
use crate::function::WatermarkGenerator;
use crate::id::OperatorIndex;
use crate::pipe::{Pipe, Placement, Upstream};
use crate::push::{Push, Stopped, blame, blame_on};
use crate::record::{Control, Data, END_OF_TIME, NO_TIME, Timestamp};
use crate::runtime::task::{Task, TaskContext, TaskSetup};

/// A pipe whose records are given event times, and watermarks.
pub struct AssignTimestamps<P, F, G> {
    upstream: P,
    assigner: F,
    generator: G,
    clock: WatermarkClock,
    /// Whether splits that wait hold back event time.
    awaits_splits: bool,
    operator: OperatorIndex,
}

impl<P, F, G> AssignTimestamps<P, F, G> {
    /// Times by `assigner`, watermarks by `generator`.
    pub fn new(upstream: P, (assigner, generator): (F, G), clock: WatermarkClock, operator: OperatorIndex) -> Self {
        Self { upstream, assigner, generator, clock, awaits_splits: true, operator }
    }

    /// The splits of the source come in the order of their times: nothing is earlier in those that wait.
    #[must_use]
    pub fn with_splits_in_order(self) -> Self {
        Self { awaits_splits: false, ..self }
    }
}

impl<P: Pipe, F, G: WatermarkGenerator<P::Out>> Pipe for AssignTimestamps<P, F, G>
where
    F: FnMut(&P::Out, Timestamp) -> Timestamp + Clone + Send + Sync + 'static,
{
    type Out = P::Out;
    type Placed = AssignTimestamps<Upstream<P>, F, G>;

    fn fuse<N: Push<P::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let context = setup.context();
        let state = context.operator_uid(self.operator).state(LATEST_TIME);
        let mut operator = AssignTimestampsOperator {
            assigner: self.assigner.clone(),
            first_generator: self.generator.clone(),
            generator: self.generator.clone(),
            clock: self.clock,
            awaits_splits: self.awaits_splits,
            splits_wait: false,
            latest: setup.restored_watermark(&state)?,
            state,
            sent: Timestamp::MIN,
            seen: false,
            last_record: context.processing_time(),
            next_look: Timestamp::MIN,
            overdue: false,
            busy_looks: 0,
            idle: false,
            // In batch mode nothing is to be late.
            timed: context.mode() == RuntimeMode::Streaming,
            operator: context.operator_name(self.operator),
            next,
            context: context.clone(),
        };
        if operator.timed {
            operator.sleep();
        }
        self.upstream.fuse(operator, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.upstream.check_state(setup)
    }

    fn place(self, placement: &mut Placement<'_>) -> Self::Placed {
        let Self { upstream, assigner, generator, clock, awaits_splits, operator } = self;
        let upstream = placement.after(upstream);
        AssignTimestamps { upstream, assigner, generator, clock, awaits_splits, operator }
    }
}

/// The name of the state that says how far event time has come.
const LATEST_TIME: &str = "$latest-time";

struct AssignTimestampsOperator<F, G, N> {
    assigner: F,
    /// What each split begins with.
    first_generator: G,
    generator: G,
    clock: WatermarkClock,
    awaits_splits: bool,
    /// Whether event time stands still, since it may be earlier in splits that wait.
    splits_wait: bool,
    /// How far event time has come, whether it was sent or not.
    latest: Timestamp,
    state: StateId,
    /// The last watermark that was sent.
    sent: Timestamp,
    /// Whether a record came since the last look at the clock.
    seen: bool,
    /// When the clock was looked at and a record had come.
    last_record: Timestamp,
    /// When the clock is looked at next: others in the chain may have it looked at sooner.
    next_look: Timestamp,
    /// Whether nothing had come for long at the last look.
    overdue: bool,
    /// How many looks in a row found no record though the task never ran out of input.
    busy_looks: i64,
    idle: bool,
    /// Whether it sends watermarks before the last record has come.
    timed: bool,
    operator: Rc<str>,
    next: N,
    context: TaskContext,
}

impl<F, G, N> AssignTimestampsOperator<F, G, N> {
    fn sleep(&mut self) {
        self.next_look = self.context.processing_time().saturating_add(self.clock.interval_ms());
        self.context.wake_at(self.next_look);
    }

    fn send<T>(&mut self, watermark: Timestamp) -> Result<(), Stopped>
    where
        N: Push<T>,
    {
        if watermark <= self.sent {
            return Ok(());
        }
        self.sent = watermark;
        self.next.control(Control::Watermark(watermark))
    }

    /// Event time has come this far in what is read.
    fn reach<T>(&mut self, watermark: Timestamp) -> Result<(), Stopped>
    where
        N: Push<T>,
    {
        self.latest = self.latest.max(watermark);
        if self.timed && !self.splits_wait { self.send(watermark) } else { Ok(()) }
    }

    /// Asks the generator how far event time has come.
    fn ask<T>(&mut self) -> Result<(), Stopped>
    where
        G: WatermarkGenerator<T>,
        N: Push<T>,
    {
        let generator = &mut self.generator;
        blame(&self.operator, || generator.on_interval()).map_or(Ok(()), |watermark| self.reach(watermark))
    }

    /// Says that nothing comes, if nothing has come for long and nothing waits. That is known when the task has run out of
    /// input: before, records may wait because it was held up. While a barrier is awaited, they may wait for that.
    fn say_idle<T>(&mut self) -> Result<(), Stopped>
    where
        N: Push<T>,
    {
        if !self.overdue || self.seen || self.idle || self.context.wanted_trigger().is_some() {
            return Ok(());
        }
        self.idle = true;
        self.next.control(Control::Idle)
    }

    #[cold]
    fn refuse(&self) -> Stopped {
        let message = "assign event time: i64::MIN stands for \"no time\"; give the record a later one".to_owned();
        self.context.fail(self.context.failure(FailureKind::InvalidInput, Some(&self.operator), message))
    }

    /// Looks at the clock: sends what is due, and notices when nothing has come for long.
    fn on_interval<T>(&mut self, now: Timestamp) -> Result<(), Stopped>
    where
        G: WatermarkGenerator<T>,
        N: Push<T>,
    {
        self.busy_looks += 1;
        if std::mem::take(&mut self.seen) {
            self.last_record = now;
            self.busy_looks = 0;
        }
        self.ask()?;
        let silent = now.saturating_sub(self.last_record);
        self.overdue = self.clock.idle_after_ms().is_some_and(|limit| silent >= limit);
        // What is before it in the chain may drop all that comes, without an end.
        if self
            .clock
            .idle_after_ms()
            .is_some_and(|limit| self.busy_looks.saturating_mul(self.clock.interval_ms()) > limit)
        {
            self.say_idle()?;
        }
        self.sleep();
        Ok(())
    }
}

impl<T, F, G, N> Push<T> for AssignTimestampsOperator<F, G, N>
where
    T: Data,
    F: FnMut(&T, Timestamp) -> Timestamp,
    G: WatermarkGenerator<T>,
    N: Push<T>,
{
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), Stopped> {
        let assigner = &mut self.assigner;
        let generator = &mut self.generator;
        let (time, watermark) = blame_on(&self.operator, &record, || {
            let time = assigner(&record, time);
            (time, generator.on_record(&record, time))
        });
        if time == NO_TIME {
            return Err(self.refuse());
        }
        self.seen = true;
        if self.idle {
            self.idle = false;
            self.next.control(Control::Active)?;
        }
        self.next.push(record, time)?;
        watermark.map_or(Ok(()), |watermark| self.reach(watermark))
    }

    fn control(&mut self, control: Control) -> Result<(), Stopped> {
        match control {
            // What upstream says of time is overruled, except that it has ended.
            Control::Watermark(END_OF_TIME) => {
                self.ask()?;
                self.send(self.latest)?;
                self.send(END_OF_TIME)
            }
            Control::Watermark(_) | Control::Idle | Control::Active => Ok(()),
            Control::ProcessingTime(now) => {
                if self.timed && now >= self.next_look {
                    self.on_interval(now)?;
                } else if self.timed {
                    self.context.wake_at(self.next_look);
                }
                self.next.control(control)
            }
            Control::SplitBegins => {
                self.ask()?;
                self.generator.clone_from(&self.first_generator);
                self.next.control(control)
            }
            Control::SplitsWait(wait) => {
                self.splits_wait = wait && self.awaits_splits;
                self.next.control(control)
            }
            Control::Barrier(_) => {
                if self.context.takes_checkpoints() {
                    self.ask()?;
                    self.context.keep_value(self.state.clone(), self.latest);
                } else {
                    // It is a test's mark, behind which nothing waits.
                    self.say_idle()?;
                }
                self.next.control(control)
            }
            Control::EndOfInput | Control::Completed(_) | Control::FinishedBefore => self.next.control(control),
        }
    }

    fn flush(&mut self) -> Result<(), Stopped> {
        self.busy_looks = 0;
        self.say_idle()?;
        self.next.flush()
    }
}

#[cfg(test)]
mod tests;
