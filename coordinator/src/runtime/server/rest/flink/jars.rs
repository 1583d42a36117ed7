//! Flink's calls for JARs, which take programs here. A JAR's id is the program's SHA-256, `_` and its file name.
//!
//! Equal files share their bytes, so these calls list and delete only names. The leader holds those in memory.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use tidemill_model::config::{
    CLIENT_JOB_KEY, EXECUTION_STATE_RECOVERY_IGNORE_UNCLAIMED, EXECUTION_STATE_RECOVERY_PATH,
};
use tidemill_model::id::BlobId;
use tidemill_model::job_request::{Invocation, JobSource, RequestedJob};
use tidemill_security::access::AccessLevel;
use tonic::Status;

use crate::runtime::server::membership::processes::program_platform;
use crate::runtime::server::node::Node;
use crate::runtime::server::programs::budget;
use crate::runtime::server::refusal::user;
use crate::runtime::server::rest::context::{Answer, Context, not_found, ok, parse, with_status};
use crate::runtime::server::rest::submissions;

/// The name of a file that has none.
const UNNAMED: &str = "program";

const NAME_CHARS_MAX: usize = 128;
const NAMES_MAX: usize = 1000;

const RUN_PARAMETERS: [&str; 6] =
    ["allowNonRestoredState", "entry-class", "parallelism", "program-args", "programArg", "savepointPath"];

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct RunRequest {
    #[serde(alias = "entry-class")]
    entry_class: Option<String>,
    /// One line, as before Flink 2.
    program_args: Option<String>,
    program_args_list: Option<Vec<String>>,
    parallelism: Option<u32>,
    #[serde(alias = "applicationId")]
    job_id: Option<String>,
    allow_non_restored_state: Option<bool>,
    savepoint_path: Option<String>,
    /// A job never deletes the savepoint that it starts from.
    #[serde(rename = "claimMode", alias = "restoreMode")]
    _claim_mode: Option<String>,
    flink_configuration: Option<BTreeMap<String, Value>>,
}

/// Returns an id that needs no escaping in a path.
pub(in crate::runtime::server::rest) fn jar_id(program: BlobId, file: &str) -> String {
    let name = file.rsplit(['/', '\\']).next().filter(|name| !name.trim_matches('.').is_empty()).unwrap_or(UNNAMED);
    let plain = |letter: char| if letter.is_ascii_alphanumeric() || "-.".contains(letter) { letter } else { '_' };
    format!("{program}_{}", name.chars().take(NAME_CHARS_MAX).map(plain).collect::<String>())
}

fn program_of(jar: &str) -> Result<(BlobId, &str), Status> {
    let (digits, name) = jar.split_once('_').unwrap_or((jar, UNNAMED));
    let unknown = |_| not_found(format!("cannot find the JAR {jar:?}; use the last part of the upload's filename"));
    Ok((digits.parse().map_err(unknown)?, name))
}

/// Refuses what no task manager could run, above all a real JAR.
pub(in crate::runtime::server::rest) async fn check_executable(node: &Node, upload: BlobId) -> Result<(), Status> {
    let refusal = "cannot store the program: the file is no Linux executable, and Tidemill runs no JARs; upload a Rust \
                   program, or submit a SQL script to /v1/tidemill/jobs";
    program_platform(node, upload).await.map(drop).ok_or_else(|| user(refusal))
}

/// Ends an upload on the leader: records it in the audit trail, and remembers the file's name.
pub(in crate::runtime::server::rest) async fn name(context: &Context<'_>, jar: &str) -> Answer {
    context.check_submitter("uploading a program")?;
    let (program, name) = program_of(jar)?;
    context.node.note(&context.handle, "UploadProgram", jar.to_owned()).await?;
    let id = jar_id(program, name);
    let mut jars = context.node.jars.lock().await;
    jars.retain(|other| *other != id);
    jars.push_front(id);
    jars.truncate(NAMES_MAX);
    ok(json!({ "filename": format!("/jars/{jar}"), "status": "success" }))
}

/// Lists the newest first. Viewers see no programs.
pub(super) async fn list(context: &Context<'_>) -> Answer {
    let mut stored = budget::list(context.node, &context.replica).programs;
    stored.retain(|_| AccessLevel::Submitter.admits(&context.call.caller));
    let mut files = Vec::new();
    for id in context.node.jars.lock().await.iter() {
        let (blob, name) = program_of(id)?;
        if let Some(program) = stored.iter().find(|program| program.id == blob) {
            files.push(json!({ "id": id, "name": name, "uploaded": program.last_used.0, "entry": [] }));
        }
    }
    ok(json!({ "address": "", "files": files }))
}

pub(in crate::runtime::server::rest) async fn delete(context: &Context<'_>, jar: &str) -> Answer {
    context.check_submitter("deleting a JAR")?;
    program_of(jar)?;
    context.node.jars.lock().await.retain(|other| other != jar);
    ok(json!({}))
}

/// Serves `run`, or `run-application`.
pub(in crate::runtime::server::rest) async fn run(context: &Context<'_>, jar: &str, call: &str) -> Answer {
    context.check_submitter("submitting a job")?;
    submissions::check_parameters(context, &RUN_PARAMETERS)?;
    let (program, name) = program_of(jar)?;
    let mut body = if context.request.body.trim_ascii().is_empty() { RunRequest::default() } else { context.body()? };
    let id = body.job_id.take();
    let source = JobSource::Executable(program, name.to_owned());
    let invocation = invocation(context, body)?;
    let answer = |RequestedJob { job, warnings, .. }| {
        let (status, mut ids) = match call {
            "run" => (200, json!({ "jobid": job.to_string(), "applicationId": job.to_string() })),
            _ => (202, json!({ "applicationid": job.to_string() })),
        };
        if !warnings.is_empty() {
            ids["warnings"] = warnings.into();
        }
        Ok(with_status(status, &ids))
    };
    submissions::serve(context, id.as_deref(), source, invocation, answer).await
}

/// Reads each value from the body, or else from the query.
fn invocation(context: &Context<'_>, body: RunRequest) -> Result<Invocation, Status> {
    let text = |given: Option<String>, key: &str| {
        given.into_iter().chain(context.texts(key).pop().map(str::to_owned)).find(|text| !text.trim().is_empty())
    };
    if let Some(class) = text(body.entry_class, "entry-class") {
        return Err(user(format!(
            "cannot run the class {class:?}: a program has only its main function; leave the class out"
        )));
    }
    let in_query = context.texts("programArg").into_iter().flat_map(|list| list.split(',')).map(str::to_owned);
    let list = body.program_args_list.filter(|list| !list.is_empty()).unwrap_or_else(|| in_query.collect());
    let arguments = match text(body.program_args, "program-args") {
        Some(line) if list.is_empty() => split_line(&line).map_err(user)?,
        Some(_) => {
            return Err(user("cannot submit job: the arguments are given both as a line and as a list; give one"));
        }
        None => list,
    };
    let mut options = BTreeMap::new();
    for (key, value) in body.flink_configuration.unwrap_or_default() {
        options.insert(key, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    if let Some(path) = text(body.savepoint_path, "savepointPath") {
        options.insert(EXECUTION_STATE_RECOVERY_PATH.key().to_owned(), path);
    }
    let in_query = text(None, "allowNonRestoredState").map(|flag| parse("true or false", &flag.to_lowercase()));
    if let Some(allowed) = body.allow_non_restored_state.or(in_query.transpose()?) {
        options.retain(|key, _| !key.ends_with(".ignore-unclaimed-state"));
        options.insert(EXECUTION_STATE_RECOVERY_IGNORE_UNCLAIMED.key().to_owned(), allowed.to_string());
    }
    Ok(Invocation {
        key: options.remove(CLIENT_JOB_KEY.key()),
        name: options.remove("pipeline.name"),
        arguments,
        parallelism: body.parallelism.or(context.parameter("parallelism")?),
        options: options.into_iter().map(|(key, value)| format!("{key}={value}")).collect(),
        ..Invocation::default()
    })
}

/// Splits a line at white space. An argument that begins with a quote ends at the next such quote.
fn split_line(line: &str) -> Result<Vec<String>, String> {
    let mut arguments = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let (argument, after) = if matches!(first, '"' | '\'') {
            let parts =
                rest[1..].split_once(first).filter(|(_, after)| after.chars().next().is_none_or(char::is_whitespace));
            parts.ok_or("cannot read programArgs: a quote does not enclose a whole argument; use programArgsList")?
        } else {
            rest.split_once(char::is_whitespace).unwrap_or((rest, ""))
        };
        // An apostrophe follows a letter.
        let unspelled = argument.split('\'').rev().skip(1).filter(|before| !before.ends_with(char::is_alphabetic));
        let is_open = argument.matches('"').count() % 2 == 1
            || (unspelled.count() > 0 && argument.matches('\'').count() % 2 == 1);
        if is_open && !matches!(first, '"' | '\'') {
            return Err("cannot read programArgs: a quote begins inside an argument; use programArgsList".to_owned());
        }
        arguments.push(argument.to_owned());
        rest = after.trim_start();
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_of_arguments_retains_inner_quotes_and_signs() {
        let split = split_line(" --to \"a b\"\t'' {\"n\":1} it's #1,ä ").unwrap();
        assert_eq!(split, ["--to", "a b", "", "{\"n\":1}", "it's", "#1,ä"]);
        for line in ["'a b", "'a'b", "jaas='Plain required'", "--to=\"a b\"", "-Dx\"a b\"", "host:'a b'"] {
            assert!(split_line(line).is_err(), "{line}");
        }
    }

    #[test]
    fn every_short_line_is_refused_or_loses_only_its_quotes() {
        let letters = ['a', 'ä', ' ', '"', '\''];
        for number in 0..letters.len().pow(6) {
            let line: String = (0..6).map(|place| letters[number / letters.len().pow(place) % letters.len()]).collect();
            let Ok(arguments) = split_line(&line) else { continue };
            let bare = |text: &str| text.replace([' ', '"', '\''], "");
            assert_eq!(bare(&arguments.concat()), bare(&line), "{line:?}");
        }
    }

    #[test]
    fn jar_id_has_a_plain_file_name() {
        let program = BlobId([7; 32]);
        for (file, name) in [("C:\\jobs\\my job_1.jar", "my_job_1.jar"), ("../..", UNNAMED), ("", UNNAMED)] {
            assert_eq!(program_of(&jar_id(program, file)).unwrap(), (program, name));
        }
    }
}
