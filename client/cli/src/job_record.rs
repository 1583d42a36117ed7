//! Shows a job's record in `status`: its labels, computed values and savepoint, and its name's versions.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use serde_json::Value;
use tidemill_dataflow::state::decode_described;
use tidemill_model::labels::labels_text;
use tidemill_model::security::mask_option;
use tidemill_model::text_limits::shorten;

use super::text::{moment, table};
use tidemill_job_client::{JobRecord, JobVersion};

/// Limit on a computed value's text.
const VALUE_BYTES_MAX: usize = 200;

/// Returns each computed value as JSON, unless it looks like a credential.
pub(super) fn values(record: &JobRecord) -> impl Iterator<Item = (&String, String)> {
    record.values.iter().map(|(name, encoded)| {
        let bytes = BASE64_STANDARD_NO_PAD.decode(encoded).unwrap_or_default();
        let decoded = decode_described::<Value>(&bytes).map(|value| value.to_string());
        let mut text = mask_option(name, &decoded.unwrap_or_else(|_| format!("({} bytes)", bytes.len())));
        shorten(&mut text, VALUE_BYTES_MAX);
        (name, text)
    })
}

/// Returns the names and texts of the fields that have a value.
pub(super) fn fields(record: &JobRecord) -> Vec<(&'static str, String)> {
    let values: Vec<String> = values(record).map(|(name, text)| format!("{name} = {text}")).collect();
    let drift = "the job was changed without `tidemill apply`, and the next one undoes that";
    let mut fields = vec![
        ("Stopped at", record.stopped_at.clone().unwrap_or_default()),
        ("Labels", labels_text(&record.labels, ", ")),
        ("Computed", values.join("\n")),
        ("Drift", if record.has_drifted { drift.to_owned() } else { String::new() }),
    ];
    fields.retain(|(_, text)| !text.is_empty());
    fields
}

/// Returns the table of versions, or nothing for a name that is not declared.
pub(super) fn versions(record: &JobRecord) -> String {
    if record.versions.is_empty() {
        return String::new();
    }
    let row = |version: &JobVersion| {
        vec![
            version.number.to_string(),
            moment(version.applied),
            version.action.name().to_owned(),
            version.phase.name().to_owned(),
            version.revision.clone(),
            version.reason.clone().unwrap_or_default(),
        ]
    };
    table(&["VERSION", "APPLIED (UTC)", "ACTION", "PHASE", "REVISION", "REASON"], record.versions.iter().map(row))
        + "\n"
}
