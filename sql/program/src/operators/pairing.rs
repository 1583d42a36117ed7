//! What all joins share: which rows match, and the joined row.

use tidemill::{UserError, permanent};
use tidemill_sql_planner::data::{Cells, Zone};
use tidemill_sql_planner::evaluate::{Evaluator, Input};
use tidemill_sql_planner::plan::Join;
use tidemill_sql_planner::{Bump, Result};

use super::slots::copy;

/// A side is 0 for left, and 1 for right.
#[derive(Clone)]
pub(super) struct Pairing {
    pub(super) is_outer: [bool; 2],
    pub(super) widths: [usize; 2],
    joins_null: Vec<bool>,
    condition: Option<Evaluator>,
}

impl Pairing {
    pub(super) fn new(join: &Join, widths: [usize; 2], zone: &Zone) -> Result<Self> {
        let condition = join.condition.as_ref().map(|condition| Evaluator::new(condition, zone)).transpose()?;
        Ok(Self { is_outer: join.is_outer, widths, joins_null: join.joins_null.clone(), condition })
    }

    pub(super) fn of(join: &Join, inputs: &[super::Input<'_>; 2], zone: &Zone) -> Result<Self> {
        Self::new(join, inputs.each_ref().map(|input| input.node.columns.len()), zone)
    }

    /// Returns whether two rows of one key meet the further condition.
    #[inline]
    pub(super) fn matches(&self, left: &Cells, right: &Cells) -> Result<bool, UserError> {
        let Some(condition) = &self.condition else { return Ok(true) };
        condition.holds(&Input::pair(left, self.widths[0], right), &Bump::new()).map_err(permanent)
    }

    /// Returns whether all rows of one key match.
    pub(super) fn needs_only_keys(&self) -> bool {
        self.condition.is_none()
    }

    /// Returns whether rows with this key can have partners.
    pub(super) fn is_joinable(&self, key: &Cells) -> bool {
        self.joins_null.iter().enumerate().all(|(index, joins_null)| *joins_null || !key.view().is_null(index))
    }

    /// Joins a row of `side` with a row of the other side and the same key. `None`: they do not match.
    #[inline]
    pub(super) fn joined(&self, side: usize, own: &Cells, other: &Cells) -> Result<Option<Cells>, UserError> {
        let (left, right) = if side == 0 { (own, other) } else { (other, own) };
        if !self.matches(left, right)? {
            return Ok(None);
        }
        Ok(Some(Cells::write(self.widths[0] + self.widths[1], |cells| {
            copy(cells, 0, left, self.widths[0]);
            copy(cells, self.widths[0], right, self.widths[1]);
        })))
    }

    /// Returns a row of `side` without a partner.
    pub(super) fn padded(&self, side: usize, own: &Cells) -> Cells {
        Cells::write(self.widths[0] + self.widths[1], |cells| {
            copy(cells, side * self.widths[0], own, self.widths[side])
        })
    }
}
