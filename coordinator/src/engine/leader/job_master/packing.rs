//! Hands a job that spans zones over into one zone, once that has had room for `coordinator.spread-wait`.
//!
//! The job can do without the move, so it keeps no request waiting. It asks for a suitable zone after each checkpoint,
//! and requests slots only when they should be free.

use std::collections::BTreeSet;
use std::time::Duration;

use tidemill_model::slot::SlotId;
use tidemill_model::status::ReshapeKind;
use tidemill_model::time::Instant;

use super::packing_progress::PackingProgress;
use super::slots::scheduled_slots;
use super::{JobMaster, JobMasterAction};
use crate::engine::leader::placement::slot_keys;
use crate::engine::leader::resource_manager::ResourceManagerEvent;
use crate::engine::leader::slot_pool::PackingRoom;
use crate::engine::replicated::ReshapeCommand;

/// Time after which another job must have taken the slots.
const GRANT_TIMEOUT: Duration = Duration::from_secs(1);

impl JobMaster {
    pub(super) fn look_for_one_zone(&mut self, actions: &mut Vec<JobMasterAction>) {
        let slots = scheduled_slots(self.job.schedule.as_ref());
        let zones: BTreeSet<&str> =
            slots.iter().filter_map(|slot| self.hosts.zone(slot.task_manager)?.given_name()).collect();
        if zones.len() > 1 {
            actions.push(JobMasterAction::Ask(ResourceManagerEvent::PackingWanted { job: self.job.spec.id }));
        } else {
            self.packing = None;
        }
    }

    pub(super) fn note_packing_room(&mut self, now: Instant, room: Option<PackingRoom>) {
        if self.packing.as_ref().is_some_and(|packing| packing.requested.is_some()) {
            return;
        }
        let earlier = self.packing.take();
        self.packing = room.map(|room| {
            let since = earlier.filter(|earlier| earlier.room.zone == room.zone).map_or(now, |earlier| earlier.since);
            PackingProgress { room, since, requested: None }
        });
    }

    /// Returns whether the job is taking the zone's slots. Otherwise the caller must restore the job's own.
    pub(super) fn drive_packing(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> bool {
        let Some(packing) = self.packing.take_if(|it| now.since(it.since) >= self.settings.spread_wait) else {
            return false;
        };
        if !self.can_move(now) || !self.leaving().is_empty() || self.shrinking.shortage > 0 {
            return false;
        }
        let PackingRoom { zone, hosts } = &packing.room;
        let is_there = |slot: SlotId| {
            let host = slot.task_manager;
            self.hosts.is_usable(host) && self.hosts.zone(host).is_some_and(|its| its.name == *zone)
        };
        self.slots.is_rearranged = true;
        let missing = self.slots.assign(slot_keys(&self.job.spec.graph), is_there);
        if missing.is_empty() && packing.requested.is_some() {
            let description = format!("into zone {zone}");
            self.decide_reshape(ReshapeCommand::Move { kind: ReshapeKind::Spread, description }, actions);
            return true;
        }
        match packing.requested {
            None if !missing.is_empty() && missing.len() == hosts.len() => {
                self.slots.former.extend(missing.iter().cloned().zip(hosts.iter().copied()));
                self.request_missing(missing, hosts.len(), false, actions);
            }
            Some(at) if self.slots.are_awaited() && now.since(at) < GRANT_TIMEOUT => {}
            Some(_) | None => return false,
        }
        self.packing = Some(PackingProgress { requested: packing.requested.or(Some(now)), ..packing });
        true
    }
}
