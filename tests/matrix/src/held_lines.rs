//! Holds a job's output in its state until the input ends.
//!
//! A file sink's checkpoint names staged files by their path. With this function in its place, a checkpoint needs nothing
//! outside its folder, and restores on another machine.

use tidemill::{Collector, ProcessContext, ProcessFunction, SubtaskList, SubtaskStates, UserError};

#[derive(Clone, Default)]
pub(crate) struct HeldLines(SubtaskList<String>);

impl ProcessFunction<String> for HeldLines {
    type Out = String;

    fn open_state(&mut self, states: &mut SubtaskStates<'_>) -> Result<(), UserError> {
        self.0 = states.list("lines")?;
        Ok(())
    }

    fn process(
        &mut self,
        line: String,
        context: &mut ProcessContext<'_>,
        _: &mut Collector<String>,
    ) -> Result<(), UserError> {
        self.0.add(context, line);
        Ok(())
    }

    fn finish(&mut self, context: &mut ProcessContext<'_>, out: &mut Collector<String>) -> Result<(), UserError> {
        for line in self.0.clear(context) {
            out.emit(line);
        }
        Ok(())
    }
}
