//! The OpenAPI document of Tidemill's own calls.

use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use tidemill_model::status::json::{
    ApplyResponse, EveningRound, JobReport, JobRow, Programs, Quotas, Reshape, Subtask,
};

use super::{Page, cluster, history, job_list, jobs, trend};
use crate::runtime::server::rest::{
    apply, autoscaler, job_records, logs, priority, programs, quotas, reshapes, submissions,
};

fn query(name: &str, schema: &Value, description: &str) -> Value {
    json!({ "name": name, "in": "query", "schema": schema, "description": description })
}

fn operation(path: &str, summary: &str, (status, schema): (&str, &Schema), mut parameters: Vec<Value>) -> Value {
    let errors = json!({ "type": "object", "required": ["errors"], "properties": { "errors": { "type": "array", "items": { "type": "string" } } } });
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    parameters.extend(
        names.map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } })),
    );
    let responses = json!({
        status: { "description": summary, "content": { "application/json": { "schema": schema } } },
        "default": { "description": "A refusal; 503 while there is no leader.", "content": { "application/json": { "schema": errors } } },
    });
    json!({ "summary": summary, "parameters": parameters, "responses": responses })
}

/// Returns the paths that answer a GET.
fn readings(types: &mut SchemaGenerator) -> Map<String, Value> {
    let count = json!({ "type": "integer", "minimum": 0 });
    let paging = vec![
        query("offset", &count, "Items to skip."),
        query("limit", &count, "Items to return: 50 by default, at most 1,000."),
    ];
    let orders = json!({ "type": "string", "enum": ["busy", "back_pressured", "records", "state", "index"] });
    let choice = vec![
        query("vertex", &count, "The only vertex to list."),
        query("sort", &orders, "The order; by default the busiest first."),
    ];
    let search = vec![
        query(
            "search",
            &json!({ "type": "string" }),
            "Words that occur in the name, owner, status or labels, or begin the id.",
        ),
        query(
            "label",
            &json!({ "type": "string" }),
            "Labels that the jobs must have, as key=value or key, with commas.",
        ),
        query("show", &json!({ "type": "string", "enum": job_list::GROUPS }), "The jobs to list; by default all."),
        query(
            "sort",
            &json!({ "type": "string", "enum": job_list::ORDERS }),
            "The order; by default those with trouble first.",
        ),
        query("after", &json!({ "type": "string" }), "With sort=id, the last id of the previous page."),
    ];
    let from = vec![query("offset", &count, "The first byte; by default the last 64 KiB are read.")];
    let reshape = types.subschema_for::<Reshape>();
    let stored = types.subschema_for::<Programs>();
    let calls = [
        (
            "/cluster",
            "The coordinators, task managers and alarms.",
            types.subschema_for::<cluster::Cluster>(),
            Vec::new(),
        ),
        ("/programs", "The uploaded programs, and their budget.", stored, Vec::new()),
        (
            "/jobs",
            "The jobs, those with trouble first.",
            types.subschema_for::<Page<JobRow>>(),
            [paging.clone(), search].concat(),
        ),
        (
            "/jobs/{job}/trend",
            "A job's main figures over the last hour.",
            types.subschema_for::<trend::Trend>(),
            Vec::new(),
        ),
        ("/jobs/{job}", "A job's graph, figures and causes.", types.subschema_for::<jobs::Job>(), Vec::new()),
        ("/jobs/{job}/status", "A job's whole status.", types.subschema_for::<JobReport>(), Vec::new()),
        (
            "/jobs/{job}/history",
            "A job's statuses, checkpoints and takeovers.",
            types.subschema_for::<history::History>(),
            Vec::new(),
        ),
        (
            "/jobs/{job}/reshapes",
            "A job's last 16 changes, the newest first.",
            types.subschema_for::<Page<Reshape>>(),
            paging.clone(),
        ),
        ("/jobs/{job}/reshapes/{number}", "A change's progress or outcome.", reshape, Vec::new()),
        (
            "/jobs/{job}/subtasks",
            "A job's subtasks.",
            types.subschema_for::<Page<Subtask>>(),
            [paging, choice].concat(),
        ),
        ("/jobs/{job}/logs", "A job's logs, for its owner.", types.subschema_for::<logs::LogList>(), Vec::new()),
        (
            "/jobs/{job}/logs/{name}",
            "A page of a log, for the job's owner.",
            types.subschema_for::<logs::LogPage>(),
            from,
        ),
    ];
    let mut paths = Map::new();
    for (path, summary, schema, parameters) in calls {
        let get = operation(path, summary, ("200", &schema), parameters);
        paths.insert(format!("/v1/tidemill{path}"), json!({ "get": get }));
    }
    paths
}

/// Returns the paths of declarations and of the jobs' records.
fn name_calls(types: &mut SchemaGenerator, bodies: &mut SchemaGenerator) -> Map<String, Value> {
    let record = types.subschema_for::<job_records::JobRecord>();
    let path = "/jobs/{job}/record";
    let get = operation(path, "A job's labels and savepoint, and its name's versions.", ("200", &record), Vec::new());
    let mut paths = Map::from_iter([(format!("/v1/tidemill{path}"), json!({ "get": get }))]);
    let declaration = bodies.subschema_for::<apply::ApplyRequest>();
    let applied = types.subschema_for::<ApplyResponse>();
    let labels = bodies.subschema_for::<job_records::LabelRequest>();
    let resumed = types.subschema_for::<job_records::ResumedJob>();
    for (path, summary, body, answer) in [
        ("/apply", "Makes a name run what is declared.", Some(declaration), &applied),
        ("/jobs/{job}/resume", "Runs an ended job again from its newest state.", None, &resumed),
        ("/jobs/{job}/labels", "Changes a job's labels.", Some(labels), &record),
        ("/jobs/{job}/forget", "Ends the declaration of an ended job's name.", None, &record),
    ] {
        let mut post = operation(path, summary, ("200", answer), Vec::new());
        if let Some(schema) = body {
            post["requestBody"] = json!({ "required": true, "content": { "application/json": { "schema": schema } } });
        }
        paths.insert(format!("/v1/tidemill{path}"), json!({ "post": post }));
    }
    paths
}

/// Returns the paths that list, change and remove quotas.
fn quota_calls(types: &mut SchemaGenerator, bodies: &mut SchemaGenerator) -> Map<String, Value> {
    let all = types.subschema_for::<Quotas>();
    let content = json!({ "application/json": { "schema": bodies.subschema_for::<quotas::QuotaRequest>() } });
    let get = operation("/quotas", "The quotas in force, and their use.", ("200", &all), Vec::new());
    let mut paths = Map::from_iter([("/v1/tidemill/quotas".to_owned(), json!({ "get": get }))]);
    for (path, quota) in [("/quotas/default", "the default quota"), ("/quotas/users/{user}", "a user's own quota")] {
        let mut post = operation(path, &format!("Changes {quota}."), ("200", &all), Vec::new());
        post["requestBody"] = json!({ "required": true, "content": content });
        let delete = operation(path, &format!("Removes {quota}."), ("200", &all), Vec::new());
        paths.insert(format!("/v1/tidemill{path}"), json!({ "post": post, "delete": delete }));
    }
    paths
}

pub(super) fn document() -> Value {
    let settings =
        SchemaSettings::draft2020_12().for_serialize().with(|it| it.definitions_path = "/components/schemas".into());
    let mut bodies = settings.clone().for_deserialize().into_generator();
    let mut types = settings.into_generator();
    let mut paths = readings(&mut types);
    paths.extend(quota_calls(&mut types, &mut bodies));
    paths.extend(name_calls(&mut types, &mut bodies));
    let begun = types.subschema_for::<reshapes::BegunUpgrade>();
    let reshape = types.subschema_for::<Reshape>();
    let stored = types.subschema_for::<Programs>();
    let delete =
        operation("/programs/{sha256}", "Deletes a program that no active job needs.", ("200", &stored), Vec::new());
    paths.insert("/v1/tidemill/programs/{sha256}".to_owned(), json!({ "delete": delete }));
    let round = types.subschema_for::<EveningRound>();
    let except = query("except", &json!({ "type": "string" }), "The ids of jobs that must stay, with commas.");
    let even_out =
        operation("/even-out", "Begins the next moves that even out the task managers.", ("200", &round), vec![except]);
    paths.insert("/v1/tidemill/even-out".to_owned(), json!({ "post": even_out }));
    let program = types.subschema_for::<programs::UploadedProgram>();
    let executable = json!({ "application/octet-stream": { "schema": { "type": "string", "format": "binary" } } });
    let rescale = json!({ "application/json": { "schema": bodies.subschema_for::<reshapes::RescaleRequest>() } });
    let upgrade = json!({ "application/json": { "schema": bodies.subschema_for::<reshapes::UpgradeRequest>() } });
    let policy = json!({ "application/json": { "schema": bodies.subschema_for::<autoscaler::AutoscaleRequest>() } });
    let autoscaled = types.subschema_for::<autoscaler::AutoscaleResponse>();
    let submission = json!({ "application/json": { "schema": bodies.subschema_for::<submissions::SubmitRequest>() } });
    let submitted = types.subschema_for::<submissions::SubmittedJob>();
    let wanted = json!({ "application/json": { "schema": bodies.subschema_for::<priority::JobPriority>() } });
    let prioritized = types.subschema_for::<priority::JobPriority>();
    let actions = [
        ("/programs", "Stores an executable for a submission or an upgrade.", Some(executable), ("200", &program)),
        ("/jobs", "Plans a program or a script, and submits its job.", Some(submission), ("200", &submitted)),
        ("/jobs/{job}/rescale", "Begins a rescale.", Some(rescale), ("202", &reshape)),
        ("/jobs/{job}/autoscale", "Turns the autoscaler on or off.", Some(policy), ("200", &autoscaled)),
        ("/jobs/{job}/priority", "Changes the job's priority.", Some(wanted), ("200", &prioritized)),
        ("/jobs/{job}/upgrade", "Begins an upgrade, or the way back.", Some(upgrade), ("202", &begun)),
        ("/jobs/{job}/reshapes/{number}/cancel", "Withdraws a change, unless it has ended.", None, ("202", &reshape)),
    ];
    for (path, summary, body, answer) in actions {
        let mut post = operation(path, summary, answer, Vec::new());
        if let Some(content) = body {
            post["requestBody"] = json!({ "required": true, "content": content });
        }
        paths.entry(format!("/v1/tidemill{path}")).or_insert(json!({}))["post"] = post;
    }
    let mut schemas = types.take_definitions(true);
    schemas.extend(bodies.take_definitions(true));
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Tidemill", "version": env!("CARGO_PKG_VERSION"), "description": "The calls that Flink's REST API lacks." },
        "security": [{ "token": [] }, {}],
        "paths": paths,
        "components": { "schemas": schemas, "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } } },
    })
}

#[cfg(test)]
mod tests {
    /// The dashboard's scripts are type-checked against this file.
    #[test]
    fn checked_in_openapi_document_is_current() {
        expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json")]
            .assert_eq(&format!("{:#}\n", super::document()));
    }
}
