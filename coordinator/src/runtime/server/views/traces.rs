//! Exports the steps of jobs as OpenTelemetry spans.
//!
//! A job's id is its trace's id, and its submission is the root. The spans of several leaders thus form one trace.

use std::time::{Duration, UNIX_EPOCH};

use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanProcessor};
use uuid::Uuid;

use crate::runtime::journal::JobTraceSpan;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::Replica;

const ENDPOINTS: [&str; 2] = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];
const STEPS_MAX: usize = 4096;

/// A killed leader loses the spans of this last period.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Exports the steps that this coordinator decides, until the log stops. Returns at once without an endpoint.
pub(crate) async fn export_traces(name: String, replica: Replica) {
    if !ENDPOINTS.iter().any(|variable| std::env::var_os(variable).is_some_and(|value| !value.is_empty())) {
        return;
    }
    let mut steps = replica.log.state().journal().steps(STEPS_MAX);
    tidemill_storage::install_tls_provider();
    let exporter = match SpanExporter::builder().with_http().build() {
        Ok(exporter) => exporter,
        Err(_) if tidemill_storage::lacks_ca_certificates() => {
            return tracing::error!(
                "cannot export traces: the exporter needs CA certificates, and this machine has none; \
                 install the package ca-certificates, or set SSL_CERT_FILE, and restart this coordinator"
            );
        }
        Err(error) => return tracing::error!("cannot export traces: {error}; check OTEL_EXPORTER_OTLP_*"),
    };
    let batches = BatchConfigBuilder::default().with_scheduled_delay(EXPORT_INTERVAL).build();
    let mut processor = BatchSpanProcessor::builder(exporter).with_batch_config(batches).build();
    let mut resource = Resource::builder().with_attribute(KeyValue::new("service.instance.id", name));
    let attributes = std::env::var("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    if std::env::var_os("OTEL_SERVICE_NAME").is_none() && !attributes.contains("service.name=") {
        resource = resource.with_service_name("tidemill");
    }
    processor.set_resource(&resource.build());
    let mut leaders = replica.leader.clone();
    loop {
        tokio::select! {
            Some(step) = steps.recv() => {
                // A replay after a restart, and a follower, see the steps of other leaderships.
                if replica.log.leads() && replica.log.state().read(|state| (state.epoch, state.leader)) == (step.epoch, Some(replica.node)) {
                    processor.on_end(span(step));
                }
            }
            changed = leaders.changed() => if changed.is_err() { return },
        }
    }
}

fn span(step: JobTraceSpan) -> SpanData {
    let root = SpanId::from(step.job.0.as_u64_pair().1);
    let (own, parent) =
        if step.name == "submission" { (root, SpanId::INVALID) } else { (Uuid::new_v4().as_u64_pair().1.into(), root) };
    let trace = TraceId::from(step.job.0.as_u128());
    let status = step.failure.map_or(Status::Unset, Status::error);
    let general =
        [("job_id", step.job.to_string()), ("job_name", step.job_name), ("leader_epoch", step.epoch.to_string())];
    let attributes =
        general.into_iter().chain(step.attributes).map(|(key, value)| KeyValue::new(format!("tidemill.{key}"), value));
    SpanData {
        span_context: SpanContext::new(trace, own, TraceFlags::SAMPLED, false, TraceState::default()),
        parent_span_id: parent,
        parent_span_is_remote: false,
        span_kind: SpanKind::Internal,
        name: step.name.into(),
        start_time: UNIX_EPOCH + Duration::from_millis(step.times.0.0),
        end_time: UNIX_EPOCH + Duration::from_millis(step.times.1.0),
        attributes: attributes.collect(),
        dropped_attributes_count: 0,
        events: Default::default(),
        links: Default::default(),
        status,
        instrumentation_scope: InstrumentationScope::builder("tidemill")
            .with_version(env!("CARGO_PKG_VERSION"))
            .build(),
    }
}
