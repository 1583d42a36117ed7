//! Takes the slots of one zone for a job that spans zones, once that zone has had room for `coordinator.spread-wait`.
//!
//! The job can do without the move, so it keeps no request waiting. It asks for a suitable zone after each checkpoint,
//! and requests slots only when they should be free.

use std::time::Duration;

use tidemill_model::slot::SlotId;
use tidemill_model::time::Instant;

use super::hosts::JobTaskManagers;
use super::slots::JobSlots;
use crate::engine::leader::placement::SlotKey;
use crate::engine::leader::slot_pool::PackingRoom;

/// Time after which another job must have taken the slots.
const GRANT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct PackingProgress {
    pub(super) room: PackingRoom,
    /// The time since which the zone has had room.
    pub(super) since: Instant,
    /// `None` until the slots are requested.
    requested: Option<Instant>,
}

#[derive(Debug)]
pub(super) enum PackingStep {
    Request(Vec<SlotKey>),
    Wait,
    /// The job holds all its slots in the zone.
    Begin,
    /// The caller must restore the job's own slots.
    GiveUp,
}

impl PackingProgress {
    /// Combines the earlier progress with the newest room. Returns `None` if no zone has room.
    pub(super) fn with_room(earlier: Option<Self>, now: Instant, room: Option<PackingRoom>) -> Option<Self> {
        if earlier.as_ref().is_some_and(|earlier| earlier.requested.is_some()) {
            return earlier;
        }
        let room = room?;
        let since = earlier.filter(|earlier| earlier.room.zone == room.zone).map_or(now, |earlier| earlier.since);
        Some(Self { room, since, requested: None })
    }

    /// Assigns the job's slots in the zone to `keys`, and says how to get the rest.
    pub(super) fn take_slots(
        &mut self,
        now: Instant,
        keys: Vec<SlotKey>,
        hosts: &JobTaskManagers,
        slots: &mut JobSlots,
    ) -> PackingStep {
        let is_there = |slot: SlotId| {
            let host = slot.task_manager;
            hosts.is_usable(host) && hosts.zone(host).is_some_and(|zone| zone.name == self.room.zone)
        };
        slots.is_rearranged = true;
        let missing = slots.assign(keys, is_there);
        match self.requested {
            None if !missing.is_empty() && missing.len() == self.room.hosts.len() => {
                slots.former.extend(missing.iter().cloned().zip(self.room.hosts.iter().copied()));
                self.requested = Some(now);
                PackingStep::Request(missing)
            }
            Some(_) if missing.is_empty() => PackingStep::Begin,
            Some(at) if slots.are_awaited() && now.since(at) < GRANT_TIMEOUT => PackingStep::Wait,
            Some(_) | None => PackingStep::GiveUp,
        }
    }
}
