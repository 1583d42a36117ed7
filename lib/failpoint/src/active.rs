//! Sets and performs the actions of a build with fail points.
//!
//! The crate `fail` handles chances, counts and sequences. It cannot abort, or tell that an action has fired, so each
//! fault is given to it as a value to return, such as `3*return(abort@FILE)`, and is performed here.

use std::fs::File;
use std::io::{self, Write};
use std::time::Duration;

use super::FailPoint;

enum Fault {
    Abort,
    Error,
    Panic,
    Sleep(Duration),
}

/// Parses `what` or `what@FILE`. Returns `None` for the actions that `fail` performs or refuses itself.
fn parse(text: &str) -> Option<(Fault, Option<&str>)> {
    let mut parts = text.splitn(2, '@');
    let fault = match parts.next()? {
        "abort" => Fault::Abort,
        "error" => Fault::Error,
        "panic" => Fault::Panic,
        other => Fault::Sleep(Duration::from_millis(other.strip_prefix("sleep(")?.strip_suffix(')')?.parse().ok()?)),
    };
    Some((fault, parts.next()))
}

pub(super) fn evaluate(point: FailPoint) -> io::Result<()> {
    fail::fail_point!(point.name(), |text| fire(point, &text.unwrap_or_default()));
    Ok(())
}

fn fire(point: FailPoint, text: &str) -> io::Result<()> {
    let (fault, record) = parse(text).unwrap_or((Fault::Error, None));
    if let Some(path) = record {
        let line = format!("{} in process {}\n", point.name(), std::process::id());
        File::options().create(true).append(true).open(path)?.write_all(line.as_bytes())?;
    }
    match fault {
        // Simulates a crash: no destructors, no flush.
        Fault::Abort => std::process::abort(),
        Fault::Error => Err(io::Error::other(format!("fail point {}", point.name()))),
        Fault::Panic => panic!("failpoint {} panic", point.name()),
        Fault::Sleep(duration) => {
            std::thread::sleep(duration);
            Ok(())
        }
    }
}

pub(super) fn set(point: FailPoint, action: &str) -> Result<(), String> {
    let wrap = |what: &str| parse(what).map(|_| format!("return({what})"));
    fail::cfg(point.name(), &rewrite(action, wrap))
}

pub(super) fn list() -> Vec<(String, String)> {
    let unwrap = |what: &str| Some(what.strip_prefix("return(")?.strip_suffix(')')?.to_owned());
    fail::list().into_iter().map(|(name, action)| (name, rewrite(&action, unwrap))).collect()
}

/// Replaces the `what` of each step for which `replace` returns a text, and retains chances and counts.
fn rewrite(action: &str, replace: impl Fn(&str) -> Option<String>) -> String {
    let mut steps = Vec::new();
    for step in action.split("->").map(str::trim) {
        let (frequency, what) = step.split_at(step.find(char::is_alphabetic).unwrap_or_default());
        steps.push(format!("{frequency}{}", replace(what).as_deref().unwrap_or(what)));
    }
    steps.join("->")
}
