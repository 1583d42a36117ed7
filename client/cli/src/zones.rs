//! Shows what the loss of each zone would stop, for `cluster status` and `cluster may-stop`.

use super::text::{table, visible_lines};
use tidemill_job_client::ZoneStatus;

/// Names that a cell lists before it only counts them.
const LISTED_MAX: usize = 4;

/// Returns an empty text for a cluster without zones.
pub(super) fn text(zones: &[ZoneStatus]) -> String {
    if zones.is_empty() {
        return String::new();
    }
    let cell = |names: &[String]| match names.len() {
        0 => "-".to_owned(),
        1..=LISTED_MAX => names.join(" "),
        count => count.to_string(),
    };
    let row = |zone: &ZoneStatus| {
        vec![zone.name.clone(), cell(&zone.coordinators), cell(&zone.task_managers), zone.slots.to_string()]
    };
    let rows = table(&["ZONE", "COORDINATORS", "TASK MANAGERS", "SLOTS"], zones.iter().map(row));
    format!("\n{rows}\n{}", zones.iter().map(loss).collect::<String>())
}

pub(super) fn loss(zone: &ZoneStatus) -> String {
    visible_lines(&format!("If zone {} is lost: {}\n", zone.name, zone.consequences().join("; ")))
}
