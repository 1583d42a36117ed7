//! The fields of `status` that tell whether a job works, what it has done, and what it runs.

use tidemill_model::job::JobStatus;
use tidemill_model::status::{CauseKind, EvidenceSubject, JobDetails, Verdict, assess};

/// A field's name and its text.
type Field = (&'static str, String);

pub(super) fn health(job: &JobDetails) -> Vec<Field> {
    let health = assess(job);
    let meaning = match health.verdict {
        Verdict::Troubled if job.waiting_reason.is_some() => ": the job waits, as said above",
        Verdict::Healthy | Verdict::Troubled => "",
        Verdict::Unconfirmed => ": no cause was found, but what is marked with ? does not show that the job works",
        Verdict::Ended => return Vec::new(),
    };
    let mut fields = vec![("Health", format!("{}{meaning}", health.verdict.name()))];
    // A reason for waiting has a field of its own.
    for cause in health.causes.iter().filter(|cause| cause.kind != CauseKind::Waiting) {
        fields.push(("Cause", cause.to_string()));
    }
    for evidence in &health.evidence {
        if health.causes.is_empty() || evidence.subject != EvidenceSubject::Subtasks {
            let name = if evidence.is_confirmed { "Seen" } else { "Seen ?" };
            fields.push((name, format!("{}: {}", evidence.subject.name(), evidence.finding)));
        }
    }
    fields
}

/// Returns `None` for an ended job whose counts are not known.
pub(super) fn totals(job: &JobDetails) -> Option<String> {
    let has_ended = job.status.is_terminal();
    let bound = if has_ended && !matches!(job.status, JobStatus::Finished(_)) { "at least " } else { "" };
    let period = if job.restarts > 0 || !job.reshapes.is_empty() { ", since the last restart or change" } else { "" };
    (!has_ended || job.records_in + job.records_out > 0)
        .then(|| format!("{bound}{} in, {} out{period}", job.records_in, job.records_out))
}

pub(super) fn definition(job: &JobDetails) -> Vec<Field> {
    let Some(definition) = &job.definition else { return Vec::new() };
    let quoted = |word: &String| {
        if word.is_empty() || word.contains(char::is_whitespace) { format!("{word:?}") } else { word.clone() }
    };
    let arguments: Vec<String> = definition.arguments.iter().map(quoted).collect();
    let options: Vec<String> = definition.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let mut fields = vec![
        ("Program", format!("{} ({:.12})", definition.program, definition.sha256)),
        ("Arguments", arguments.join(" ")),
        ("Options", options.join("\n")),
        ("Variables", definition.variables.join(", ")),
        ("Script", definition.script.clone().unwrap_or_default()),
    ];
    fields.retain(|(_, text)| !text.is_empty());
    fields
}
