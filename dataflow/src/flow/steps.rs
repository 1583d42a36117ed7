//! Makes operators parts of a step, under whose name users see them.

use tidemill_model::facts::{ENUMERATOR, StepRole};

use super::FlowBuilder;
use crate::id::OperatorIndex;

impl FlowBuilder {
    /// Returns the number of operators so far.
    #[must_use]
    pub fn operator_count(&self) -> usize {
        self.operators.len()
    }

    /// Makes the operators from number `first` on parts of `step`. The one named `main` stands for the step.
    pub fn group_operators(&mut self, first: usize, step: &str, main: &str) {
        for operator in self.operators.iter_mut().skip(first) {
            let role = if operator.name == main { StepRole::Shown } else { StepRole::Inner };
            operator.step = Some((role, step.to_owned()));
        }
    }

    /// Returns a chain's notes on steps. Its first operator is always accounted for, so that every chain has a name.
    pub(super) fn step_notes(&self, chain: &[OperatorIndex]) -> Vec<String> {
        let steps = || chain.iter().map(|operator| &self.operators[operator.0].step);
        let note = |(position, step): (usize, &Option<(StepRole, String)>)| {
            let (role, step) = step.as_ref()?;
            if position > 0 || steps().flatten().any(|(role, other)| *role == StepRole::Shown && other == step) {
                return Some(role.note(position, step));
            }
            let part = if self.operators[chain[0].0].name == ENUMERATOR { "Find input" } else { "Part" };
            Some(StepRole::Shown.note(position, &format!("{part} of {step}")))
        };
        steps().enumerate().filter_map(note).collect()
    }
}
