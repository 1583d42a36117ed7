//! The zone into which a job that spans zones could move.

use tidemill_model::time::Instant;

use crate::engine::leader::slot_pool::PackingRoom;

#[derive(Debug)]
pub(super) struct PackingProgress {
    pub(super) room: PackingRoom,
    /// The time since which the zone has had room.
    pub(super) since: Instant,
    /// `None` until the slots are requested.
    pub(super) requested: Option<Instant>,
}
