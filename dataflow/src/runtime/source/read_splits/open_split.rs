//! What a sub-task knows of a split that it reads.

use std::rc::Rc;

use crate::push::blame;
use crate::record::Timestamp;
use crate::runtime::source::SplitTimes;
use crate::runtime::watermark_group::GroupMember;

/// A split that is being read.
pub(super) struct OpenSplit<R, C> {
    pub(super) number: u64,
    pub(super) reader: R,
    pub(super) times: C,
    /// When it said that it may have more; none: it has.
    pub(super) resume_at: Option<Timestamp>,
    /// Whether a record came since the last look at the clock.
    pub(super) seen: bool,
    /// When the clock was looked at and a record had come.
    pub(super) last_record: Timestamp,
    /// Until when it is known to have had nothing: it was read in vain then, or says so. Of the time for which it waits for
    /// its turn nobody knows.
    pub(super) silent_until: Timestamp,
    /// What it is in the group that its source is in.
    pub(super) member: Option<GroupMember>,
    /// A watermark that the group knows and downstream does not yet.
    pub(super) unsaid: Option<Timestamp>,
}

impl<R, C> OpenSplit<R, C> {
    /// Asks how far event time has come in it.
    pub(super) fn ask<T>(&mut self, operator: &Rc<str>)
    where
        C: SplitTimes<T>,
    {
        let times = &mut self.times;
        self.unsaid = self.unsaid.max(blame(operator, || times.on_interval()));
    }

    /// Whether it has to wait for others of its group.
    pub(super) fn is_paused(&self) -> bool {
        self.member.as_ref().is_some_and(GroupMember::is_paused)
    }
}
