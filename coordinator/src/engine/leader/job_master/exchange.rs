//! Exchanges slots for better ones on chosen task managers.
//!
//! The job can do without such a move, so it keeps no request waiting. It requests the slots only when they should be
//! free, and gives up if the grant is late or lies elsewhere.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::id::TaskManagerId;
use tidemill_model::slot::SlotId;
use tidemill_model::time::Instant;

use super::slots::JobSlots;
use crate::engine::leader::evening::SlotShift;
use crate::engine::leader::placement::SlotKey;
use crate::engine::leader::slot_pool::PackingRoom;

/// Time after which another job must have taken the slots.
const GRANT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time after which the loads that a shift was planned for may have changed.
const SHIFT_LIFETIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct SlotExchange {
    /// A task manager for each new slot.
    pub(super) hosts: Vec<TaskManagerId>,
    /// `None` until the slots are requested.
    requested: Option<Instant>,
}

#[derive(Debug)]
pub(super) enum ExchangeStep {
    Request(Vec<SlotKey>),
    Wait,
    /// The job holds all the slots that it wants.
    Begin,
    /// The caller must restore the job's own slots.
    GiveUp,
}

impl ExchangeStep {
    pub(super) fn is_last(&self) -> bool {
        matches!(self, Self::Begin | Self::GiveUp)
    }
}

impl SlotExchange {
    fn new(hosts: Vec<TaskManagerId>) -> Self {
        Self { hosts, requested: None }
    }

    /// Assigns the job's wanted slots to `keys`, and says how to get the rest.
    pub(super) fn take_slots(
        &mut self,
        now: Instant,
        keys: Vec<SlotKey>,
        slots: &mut JobSlots,
        is_wanted: impl Fn(SlotId) -> bool,
    ) -> ExchangeStep {
        slots.is_rearranged = true;
        let missing = slots.assign(keys, is_wanted);
        match self.requested {
            None if !missing.is_empty() && missing.len() == self.hosts.len() => {
                slots.former.extend(missing.iter().cloned().zip(self.hosts.iter().copied()));
                self.requested = Some(now);
                ExchangeStep::Request(missing)
            }
            Some(_) if missing.is_empty() => ExchangeStep::Begin,
            Some(at) if slots.are_awaited() && now.since(at) < GRANT_TIMEOUT => ExchangeStep::Wait,
            Some(_) | None => ExchangeStep::GiveUp,
        }
    }
}

/// The zone into which a job that spans zones could move. The job asks for one after each checkpoint.
#[derive(Debug)]
pub(super) struct PackingProgress {
    pub(super) zone: String,
    /// The time since which the zone has had room.
    pub(super) since: Instant,
    pub(super) exchange: SlotExchange,
}

impl PackingProgress {
    /// Combines the earlier progress with the newest room. Returns `None` if no zone has room.
    pub(super) fn with_room(earlier: Option<Self>, now: Instant, room: Option<PackingRoom>) -> Option<Self> {
        if earlier.as_ref().is_some_and(|earlier| earlier.exchange.requested.is_some()) {
            return earlier;
        }
        let PackingRoom { zone, hosts } = room?;
        let since = earlier.filter(|earlier| earlier.zone == zone).map_or(now, |earlier| earlier.since);
        Some(Self { zone, since, exchange: SlotExchange::new(hosts) })
    }
}

/// The job's part in evening out the task managers.
#[derive(Debug)]
pub(super) struct EveningProgress {
    pub(super) leaving: BTreeSet<SlotId>,
    asked: Instant,
    pub(super) exchange: SlotExchange,
}

impl EveningProgress {
    pub(super) fn new(now: Instant, SlotShift { leaving, hosts }: SlotShift) -> Self {
        Self { leaving, asked: now, exchange: SlotExchange::new(hosts) }
    }

    pub(super) fn is_current(&self, now: Instant) -> bool {
        now.since(self.asked) < SHIFT_LIFETIME
    }
}
