//! Reads the file of `tidemill apply`. Each fault has its line.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use tidemill_model::config::{Configuration, JOB_PRIORITY, Scope, parse_duration};
use tidemill_model::declaration::{Permission, check_name, check_option, check_script, check_word};
use tidemill_model::labels::check_labels;
use tidemill_model::variables::check_variable;

use super::shared_arguments::positive;
use super::yaml::{self, LineError, Node, Value};
use tidemill_job_client::{Declaration, Program, Request, ScalingPolicy, Script};

const KEYS: [&str; 16] = [
    "name",
    "program",
    "script",
    "arguments",
    "working-directory",
    "parallelism",
    "options",
    "variables",
    "labels",
    "state",
    "revision",
    "trial",
    "initial-savepoint",
    "reset",
    "allow-non-restored-state",
    "accept-partial",
];

/// Limit on a declaration and on a script. The cluster takes half as much.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a file, or standard input for `-`. An error completes "cannot read ...".
pub(super) fn read(path: &Path) -> Result<Declaration, String> {
    let text = read_text(path).map_err(|reason| format!("{}: {reason}", path.display()))?;
    let folder = path.parent().unwrap_or(Path::new(""));
    parse(&text, folder).map_err(|LineError { line, reason }| format!("{}, line {line}: {reason}", path.display()))
}

/// Reads UTF-8, or UTF-16 with a byte order mark.
fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
    };
    if read.map_err(|error| format!("{error}; check the path"))? as u64 > FILE_BYTES_MAX {
        return Err(format!(
            "the file has over {FILE_BYTES_MAX} bytes; name a declaration, and in it the program or script"
        ));
    }
    let wide = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
        String::from_utf16(&units).ok()
    };
    let text = match bytes[..] {
        [0xFF, 0xFE, ..] => wide(u16::from_le_bytes),
        [0xFE, 0xFF, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8(bytes.clone()).ok(),
    };
    let text = text.filter(|text| !text.contains('\0')).ok_or("the file is not UTF-8; convert it")?;
    // A checkout on another system must not make a new version.
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n"))
}

/// A mapping's values, by keys in lower case and with hyphens.
struct Fields<'a>(BTreeMap<&'static str, &'a Node>);

impl<'a> Fields<'a> {
    fn of(node: &'a Node, keys: &[&'static str]) -> Result<Self, LineError> {
        let Value::Pairs(pairs) = &node.value else {
            return Err(node.fault("`key: value` pairs are expected; put a blank after each key's colon"));
        };
        let mut fields = BTreeMap::new();
        for (given, value) in pairs {
            let plain = given.to_lowercase().replace('_', "-");
            let unknown = || value.fault(format!("the key {given:?} is unknown; choose from {}", keys.join(", ")));
            let key = keys.iter().find(|key| **key == plain).ok_or_else(unknown)?;
            if fields.insert(*key, value).is_some() {
                return Err(value.fault(format!("{key} is given twice; remove one")));
            }
        }
        Ok(Self(fields))
    }

    /// Returns `None` if the key is missing or has no value.
    fn get(&self, key: &str) -> Option<&'a Node> {
        self.0.get(key).copied().filter(|node| node.value != Value::Empty)
    }

    /// Converts a key's single value. An error of `convert` is the reason for the user.
    fn value<T>(&self, key: &str, convert: impl FnOnce(&'a str) -> Result<T, String>) -> Result<Option<T>, LineError> {
        let converted =
            |node: &'a Node| convert(text(node, key)?).map_err(|reason| node.fault(format!("{key}: {reason}")));
        self.get(key).map(converted).transpose()
    }

    /// Returns a mapping's pairs, each with its node. Nested keys are joined by dots.
    fn pairs(&self, key: &str) -> Result<Vec<(String, &'a str, &'a Node)>, LineError> {
        let mut pairs = Vec::new();
        if let Some(node) = self.get(key) {
            flatten(node, key, "", &mut pairs)?;
        }
        Ok(pairs)
    }
}

fn text<'a>(node: &'a Node, subject: &str) -> Result<&'a str, LineError> {
    match &node.value {
        Value::Text(text) => Ok(text),
        Value::Empty => Err(node.fault(format!("{subject} has no value; give one, or quote an empty text"))),
        Value::List(_) | Value::Pairs(_) => Err(node.fault(format!("{subject} takes a single value; quote it"))),
    }
}

fn flatten<'a>(
    node: &'a Node,
    section: &str,
    start: &str,
    pairs: &mut Vec<(String, &'a str, &'a Node)>,
) -> Result<(), LineError> {
    let Value::Pairs(own) = &node.value else { return Err(node.fault(format!("{section} takes `key: value` pairs"))) };
    for (key, value) in own {
        let key = format!("{start}{key}");
        if let Value::Pairs(_) = value.value {
            flatten(value, section, &format!("{key}."), pairs)?;
        } else if pairs.iter().any(|(earlier, ..)| *earlier == key) {
            return Err(value.fault(format!("{key} is given twice; remove one")));
        } else {
            pairs.push((key.clone(), text(value, &key)?, value));
        }
    }
    Ok(())
}

/// `folder` is the base of the program's or the script's relative path.
fn parse(text: &str, folder: &Path) -> Result<Declaration, LineError> {
    let document = yaml::parse(text)?;
    let fields = Fields::of(&document, &KEYS)?;
    let name = fields.value("name", |name| check_name(name).map(|()| name))?;
    let name = name.ok_or_else(|| document.fault("the name is missing; add `name: NAME`"))?;
    let script = fields.value("script", |path| {
        let script = read_text(&folder.join(path)).map_err(|reason| format!("cannot read {path}: {reason}"))?;
        check_script(&script, fields.get("parallelism").is_some()).map(|()| script)
    })?;
    let program = fields.value("program", |path| {
        let file = Some(folder.join(path)).filter(|file| file.is_file());
        file.ok_or_else(|| {
            format!("cannot find {path}; give an absolute path, or one that starts at this file's folder")
        })
    })?;
    let declaration = match (program, script) {
        (Some(path), None) => Declaration::new(name, invoked(own_input(Program::at(path), &fields)?, &fields, true)?),
        (None, Some(script)) => {
            if let Some(node) = fields.get("arguments").or(fields.get("working-directory")) {
                return Err(
                    node.fault("a script takes no arguments or working directory; write the values into the script")
                );
            }
            Declaration::new(name, invoked(Script::new(script), &fields, false)?)
        }
        (Some(_), Some(_)) | (None, None) => {
            return Err(fields.get("script").unwrap_or(&document).fault("exactly one of program and script is needed"));
        }
    };
    with_settings(declaration, &fields)
}

fn own_input(mut program: Program, fields: &Fields<'_>) -> Result<Program, LineError> {
    if let Some(node) = fields.get(Permission::AcceptPartial.name()) {
        return Err(node.fault("accept-partial applies only to a script; leave it out"));
    }
    if let Some(node) = fields.get("arguments") {
        let Value::List(items) = &node.value else {
            return Err(node.fault("arguments takes a list, such as [--topic, orders]"));
        };
        program = program.args(items.iter().map(|item| text(item, "an argument")).collect::<Result<Vec<_>, _>>()?);
    }
    let absolute =
        |path: &str| path.starts_with('/').then(|| path.to_owned()).ok_or("give an absolute path".to_owned());
    Ok(program.current_dir(fields.value("working-directory", absolute)?.unwrap_or_default()))
}

/// Adds what programs and scripts share. Only the planner knows a script's options.
fn invoked<Kind>(
    mut request: Request<Kind>,
    fields: &Fields<'_>,
    is_program: bool,
) -> Result<Request<Kind>, LineError> {
    for (key, value, node) in fields.pairs("options")? {
        check_option(&key).map_err(|reason| node.fault(reason))?;
        if is_program || key == JOB_PRIORITY.key() {
            Configuration::check_option(Scope::Job, &key, value).map_err(|error| node.fault(error.to_string()))?;
        }
        request = request.option(&key, value);
    }
    for (name, value, node) in fields.pairs("variables")? {
        check_variable(&name, value).map_err(|reason| node.fault(reason))?;
        request = request.env(name, value);
    }
    for (key, value, node) in fields.pairs("labels")? {
        check_labels(&[(key.clone(), value.to_owned())].into()).map_err(|reason| node.fault(reason))?;
        request = request.label(key, value);
    }
    if fields.get("parallelism").is_some_and(|node| !matches!(node.value, Value::Pairs(_)))
        && let Some(count) = fields.value("parallelism", count)?
    {
        request = request.parallelism(count);
    }
    let located = |path: &str| {
        let is_absolute = path.starts_with('/') || path.contains("://");
        is_absolute.then(|| path.to_owned()).ok_or("give an absolute path or a URL".to_owned())
    };
    Ok(match fields.value("initial-savepoint", located)? {
        Some(path) => request.restore(&path),
        None => request,
    })
}

fn count(text: &str) -> Result<u32, String> {
    Ok(positive(text)?.get())
}

fn with_settings(mut declaration: Declaration, fields: &Fields<'_>) -> Result<Declaration, LineError> {
    let is_suspended = |word: &str| match word.to_lowercase().as_str() {
        "running" => Ok(false),
        "suspended" => Ok(true),
        _ => Err(format!("{word:?} is unknown; choose running or suspended")),
    };
    if fields.value("state", is_suspended)? == Some(true) {
        declaration = declaration.suspended();
    }
    if let Some(node) = fields.get("parallelism").filter(|node| matches!(node.value, Value::Pairs(_))) {
        declaration = declaration.autoscale(scaling_policy(node)?);
    }
    if let Some(trial) = fields.value("trial", time)? {
        declaration = declaration.trial(trial);
    }
    for permission in Permission::ALL {
        let Some(label) = fields.value(permission.name(), |label| Permission::check_label(label).map(|()| label))?
        else {
            continue;
        };
        declaration = match permission {
            Permission::Reset => declaration.reset(label),
            Permission::AllowNonRestoredState => declaration.allow_non_restored_state(label),
            Permission::AcceptPartial => declaration.accept_partial(label),
        };
    }
    let revision = fields.value("revision", |revision| check_word(revision).map(|()| revision))?;
    Ok(declaration.revision(revision.unwrap_or_default()))
}

fn time(text: &str) -> Result<std::time::Duration, String> {
    parse_duration(text).map_err(|reason| reason.to_string())
}

fn scaling_policy(node: &Node) -> Result<ScalingPolicy, LineError> {
    let fields = Fields::of(node, &["min", "max", "grow-after", "shrink-after"])?;
    let bounds = fields.value("min", count)?.zip(fields.value("max", count)?).filter(|(min, max)| min <= max);
    let (min, max) =
        bounds.ok_or_else(|| node.fault("a range of parallelism needs a min, and a max that is no lower"))?;
    let mut policy = ScalingPolicy::new(min, max);
    policy.grow_after = fields.value("grow-after", time)?.unwrap_or(policy.grow_after);
    policy.shrink_after = fields.value("shrink-after", time)?.unwrap_or(policy.shrink_after);
    Ok(policy)
}

#[cfg(test)]
mod tests;
