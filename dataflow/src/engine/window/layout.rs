//! Stored window definitions and their compatibility on restore.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::assigner::{AlignedWindows, Assigner, Kind};
use super::{AnyTrigger, TimeDomain};

/// Window definition, stored with the window state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowLayout {
    pub(super) assigner: Assigner,
    /// Allowed lateness in milliseconds of event time.
    pub(super) lateness: i64,
    /// Trigger description for display and comparison. `None`: windows use panes and fire at their end.
    pub(super) trigger: Option<String>,
}

impl WindowLayout {
    /// Returns whether `other` can restore this layout's state. Size, slide and offset may differ.
    #[must_use]
    pub fn becomes(&self, other: &Self) -> bool {
        let same_kind = matches!(
            (self.assigner.kind, other.assigner.kind),
            (Kind::Aligned(_) | Kind::Custom, Kind::Aligned(_) | Kind::Custom)
                | (Kind::Session { .. }, Kind::Session { .. })
                | (Kind::Global, Kind::Global)
        );
        let fits_trigger =
            self.trigger.is_some() == other.trigger.is_some() || self.fires_at_end() && other.fires_at_end();
        same_kind && self.assigner.domain == other.assigner.domain && fits_trigger
    }

    /// Returns whether the trigger is the default, in whichever form the windows are stored.
    fn fires_at_end(&self) -> bool {
        self.trigger
            .as_deref()
            .is_none_or(|trigger| trigger == AnyTrigger::<()>::default_of(self.assigner.domain).name())
    }

    /// Returns the allowed lateness in milliseconds.
    #[must_use]
    pub fn lateness(&self) -> i64 {
        self.lateness
    }
}

fn long(milliseconds: i64) -> Duration {
    Duration::from_millis(milliseconds.unsigned_abs())
}

impl fmt::Display for WindowLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.assigner.kind {
            Kind::Aligned(AlignedWindows { size, slide, offset }) => {
                write!(f, "windows of {:?}", long(size))?;
                if slide != size {
                    write!(f, " every {:?}", long(slide))?;
                }
                if offset != 0 {
                    write!(f, ", moved by {:?}", long(offset))?;
                }
            }
            Kind::Session { gap: Some(gap) } => write!(f, "sessions with gaps of {:?}", long(gap))?,
            Kind::Session { gap: None } => f.write_str("sessions with gaps of the records' own")?,
            Kind::Custom => f.write_str("windows of the program's own")?,
            Kind::Global => f.write_str("windows without end")?,
        }
        f.write_str(match self.assigner.domain {
            TimeDomain::Event => ", in event time",
            TimeDomain::Processing => ", in processing time",
        })?;
        if self.lateness > 0 {
            write!(f, ", kept for {:?} longer", long(self.lateness))?;
        }
        self.trigger.as_ref().map_or(Ok(()), |trigger| write!(f, ", each by itself, trigger {trigger}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{PaneSharingMode, WindowDefinition};
    use super::*;

    fn layout(assigner: Assigner, trigger: Option<AnyTrigger<()>>, lateness: i64) -> WindowLayout {
        WindowDefinition::new(assigner, trigger, lateness, PaneSharingMode::Panes).unwrap().layout()
    }

    #[test]
    fn window_layouts_have_readable_descriptions() {
        let table = [
            (layout(Assigner::tumbling(60_000, 0).unwrap(), None, 0), "windows of 60s, in event time"),
            (
                layout(Assigner::sliding(60_000, 1_500, 20).unwrap().in_processing_time(), None, 0),
                "windows of 60s every 1.5s, moved by 20ms, in processing time",
            ),
            (
                layout(Assigner::session(5).unwrap(), None, 10),
                "sessions with gaps of 5ms, in event time, kept for 10ms longer, each by itself, trigger event time",
            ),
            (
                layout(Assigner::global(), Some(AnyTrigger::Count(3).purging()), 0),
                "windows without end, in event time, each by itself, trigger purging count(3)",
            ),
        ];
        for (layout, text) in table {
            assert_eq!(layout.to_string(), text);
        }
    }

    #[test]
    fn restore_allows_new_window_parameters_but_not_a_new_window_kind() {
        let tumbling = || Assigner::tumbling(60, 0).unwrap();
        let plain = layout(tumbling(), None, 0);
        let by_count = layout(tumbling(), Some(AnyTrigger::Count(3)), 0);
        assert!(plain.becomes(&layout(Assigner::sliding(60, 20, 7).unwrap(), None, 9)));
        assert!(by_count.becomes(&layout(tumbling(), Some(AnyTrigger::Never), 0)));
        let session = layout(Assigner::session(5).unwrap(), None, 0);
        assert!(session.becomes(&layout(Assigner::dynamic_session(), None, 0)));
        for other in [&by_count, &session, &layout(tumbling().in_processing_time(), None, 0)] {
            assert!(!plain.becomes(other), "{other}");
        }
    }
}
