//! The task manager's Prometheus metrics.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use prometheus_client::metrics::family::Family;
use tidemill_metrics::{Labels, MetricsPage, MonotonicCounter, free_bytes};
use tidemill_model::execution::FailureKind;
use tidemill_model::id::JobId;
use tidemill_security::SecurityContext;

use super::agent_loop::AgentStatus;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionRefusalReason {
    /// The handshake was malformed or timed out.
    NoHandshake,
    /// The peer uses another protocol version.
    Version,
    /// The handshake names a wrong cluster, task manager, job or attempt.
    Misled,
}

impl ConnectionRefusalReason {
    fn label(self) -> &'static str {
        match self {
            Self::NoHandshake => "no handshake",
            Self::Version => "version",
            Self::Misled => "misled",
        }
    }
}

/// All label values start at 0. Otherwise, an alert on an increase would miss the first occurrence.
const REASONS: [ConnectionRefusalReason; 3] =
    [ConnectionRefusalReason::NoHandshake, ConnectionRefusalReason::Version, ConnectionRefusalReason::Misled];
const KINDS: [FailureKind; 9] = [
    FailureKind::Panic,
    FailureKind::InvalidInput,
    FailureKind::InvalidArtifact,
    FailureKind::GraphMismatch,
    FailureKind::ExecutorLost,
    FailureKind::ConnectionLost,
    FailureKind::Io,
    FailureKind::Checkpoint,
    FailureKind::Restore,
];

/// Counters. Other metrics are derived from the agent's status on each scrape.
#[derive(Debug)]
pub(crate) struct Metrics {
    name: String,
    /// `metrics.subtasks`.
    by_subtask: bool,
    slots: u32,
    /// `taskmanager.dir`.
    directory: PathBuf,
    /// Heartbeats sent to leaders.
    pub(crate) heartbeats: MonotonicCounter,
    /// Sessions that ended without the agent closing them.
    pub(crate) session_losses: MonotonicCounter,
    refused_connections: Family<Labels, MonotonicCounter>,
    failed_attempts: Family<Labels, MonotonicCounter>,
}

impl Metrics {
    pub(crate) fn new(name: String, by_subtask: bool, slots: u32, directory: &Path) -> Self {
        let refused_connections = Family::default();
        let failed_attempts = Family::default();
        for reason in REASONS {
            drop(refused_connections.get_or_create(&by_reason(reason)));
        }
        for kind in KINDS {
            drop(failed_attempts.get_or_create(&by_kind(kind)));
        }
        let heartbeats = MonotonicCounter::default();
        let session_losses = MonotonicCounter::default();
        Self {
            name,
            by_subtask,
            slots,
            directory: directory.to_owned(),
            heartbeats,
            session_losses,
            refused_connections,
            failed_attempts,
        }
    }

    pub(crate) fn refuse_connection(&self, reason: ConnectionRefusalReason) {
        self.refused_connections.get_or_create(&by_reason(reason)).increase();
    }

    /// Counts an attempt failure that an executor reported.
    pub(crate) fn fail_attempt(&self, kind: FailureKind) {
        self.failed_attempts.get_or_create(&by_kind(kind)).increase();
    }

    /// Renders the `/metrics` page.
    pub(crate) fn render(&self, status: &AgentStatus, guard: &SecurityContext) -> String {
        let mut page = MetricsPage::new("tidemill_taskmanager");
        let executors = status.generations.iter().filter(|generation| generation.process_id.is_some()).count();
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        for (name, help, value) in [
            ("slots", "Slots that this task manager offers", u64::from(self.slots)),
            ("slots_used", "Slots with attempts that have not ended", count(status.slots_used)),
            ("executors", "Executor processes that run", count(executors)),
            ("registered", "1 while a leader knows this task manager", u64::from(status.connected)),
            ("leader_epoch", "The highest leader epoch seen", status.fence.0),
        ] {
            page.gauge(name, help, value);
        }
        page.metric(
            "access_denied_total",
            "Requests refused for lack of rights",
            MonotonicCounter::from(guard.refusals()),
        );
        let expiries =
            guard.expiries().into_iter().map(|it| (vec![("certificate", it.name.to_owned())], it.ends.as_secs()));
        page.gauges("certificate_expiry_timestamp_seconds", "Expiry time of a certificate in use", expiries);
        if let Some(free) = free_bytes(&self.directory) {
            page.gauge("disk_free_bytes", "Free bytes on the disk of taskmanager.dir", free);
        }
        page.metric("heartbeats_total", "Heartbeats sent to leaders", self.heartbeats.clone());
        page.metric("session_losses_total", "Sessions with leaders that were lost", self.session_losses.clone());
        let refused = self.refused_connections.clone();
        page.metric("data_connections_refused_total", "Refused connections to the data port", refused);
        let failed = self.failed_attempts.clone();
        page.metric("attempts_failed_total", "Attempts that executors reported as failed", failed);
        register_records(&mut page, status);
        let flink = super::job_metrics::register(&mut page, status, &self.name, self.by_subtask);
        page.text() + &flink.text()
    }
}

/// Adds the record counts. Each executor counts from 0, so the totals are labelled by attempt.
fn register_records(page: &mut MetricsPage, status: &AgentStatus) {
    let by_job = |job: JobId| vec![("job_id", job.to_string())];
    let attempts: BTreeMap<Labels, _> = status
        .generations
        .iter()
        .map(|overview| {
            let generation = overview.generation;
            let labels = vec![("job_id", generation.job.to_string()), ("attempt", generation.attempt.to_string())];
            (labels, &overview.progress)
        })
        .collect();
    let jobs = status.progress();
    let records_in = attempts.iter().map(|(labels, progress)| (labels.clone(), progress.records_in));
    page.totals("job_records_in_total", "Records that a job's sources emitted here", records_in);
    let records_out = attempts.iter().map(|(labels, progress)| (labels.clone(), progress.records_out));
    page.totals("job_records_out_total", "Records that a job's sinks took here", records_out);
    let outages = jobs.iter().map(|(job, progress)| (by_job(*job), u64::from(progress.outage.is_some())));
    page.gauges("job_outage", "1 while a source or sink of the job waits for another system", outages);
}

fn by_reason(reason: ConnectionRefusalReason) -> Labels {
    vec![("reason", reason.label().to_owned())]
}

fn by_kind(kind: FailureKind) -> Labels {
    vec![("kind", kind.to_string())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{ExecutorGenerationId, ExecutorGenerationStatus};
    use tidemill_model::id::{AttemptNumber, JobId};
    use tidemill_model::job::{JobSpec, Program};
    use tidemill_model::protocol::Progress;

    #[test]
    fn the_metrics_show_slots_executors_and_each_jobs_records() {
        let metrics = Metrics::new("w1".to_owned(), false, 4, Path::new("/"));
        metrics.heartbeats.increase();
        metrics.refuse_connection(ConnectionRefusalReason::Version);
        metrics.fail_attempt(FailureKind::ConnectionLost);
        let progress = Progress { records_in: 7, records_out: 5, ..Progress::default() };
        let generation = |attempt| ExecutorGenerationStatus {
            generation: ExecutorGenerationId { job: JobId(uuid::Uuid::nil()), attempt: AttemptNumber(attempt) },
            spec: std::sync::Arc::new(JobSpec {
                id: JobId(uuid::Uuid::nil()),
                name: "job".to_owned(),
                graph: Default::default(),
                program: Program::InProcess,
                settings: Default::default(),
            }),
            progress: progress.clone(),
            process_id: Some(1),
        };
        let generations = vec![generation(0), generation(3)];
        let status = AgentStatus { slots_used: 2, generations, ..AgentStatus::default() };
        let text = metrics.render(&status, &SecurityContext::default());
        for line in [
            "tidemill_taskmanager_slots 4",
            "tidemill_taskmanager_slots_used 2",
            "tidemill_taskmanager_executors 2",
            "tidemill_taskmanager_heartbeats_total 1",
            "tidemill_taskmanager_data_connections_refused_total{reason=\"version\"} 1",
            "tidemill_taskmanager_attempts_failed_total{kind=\"data connection lost\"} 1",
            "tidemill_taskmanager_attempts_failed_total{kind=\"panic\"} 0",
            "# TYPE tidemill_taskmanager_attempts_failed_total counter",
            "tidemill_taskmanager_job_records_in_total{job_id=\"00000000000000000000000000000000\",attempt=\"3\"} 7",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
        assert!(text.contains("tidemill_taskmanager_disk_free_bytes "), "{text}");
    }
}
