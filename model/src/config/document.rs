//! The table of all options for `docs/configuration.md`.

use std::fmt::Write;

use super::option::{Declaration, Fallback};
use super::options::ALL;

const INTRODUCTION: &str = "\
# Configuration

This page is generated from the table of options in `model/src/config/options.rs` by `make golden`.

A process reads options from the TOML file given by `--config FILE`. `-D key=value` on the command line overrides the file.
The file may use dotted keys or tables: `heartbeat.interval = \"500 ms\"` equals `[heartbeat]` with `interval = \"500 ms\"`.
All processes may share one file, since each ignores the other processes' options.
Every process refuses unknown keys and invalid values.

Times need a unit (`ms`, `s`, `min`, `h`, `d`), as do memory sizes (`b`, `kb`, `mb`, `gb`, `tb`; powers of 1024).
Port 0 lets the system choose a port, which the process prints.

| Key | Type | Default | Read by | Meaning |
| --- | --- | --- | --- | --- |
";

/// Renders the documentation of all options as Markdown.
#[must_use]
pub fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for declaration in ALL {
        let Declaration { key, kind, .. } = declaration;
        let scopes: Vec<String> = declaration.scopes.iter().map(ToString::to_string).collect();
        let line = format!(
            "| `{key}` | {} | {} | {} | {} |",
            kind.name(),
            default(declaration),
            scopes.join(", "),
            declaration.summary()
        );
        writeln!(page, "{line}").expect("writing to a string does not fail");
    }
    page
}

fn default(declaration: &Declaration) -> String {
    match declaration.fallback {
        Fallback::Value("") => "none".to_owned(),
        Fallback::Value(text) => format!("`{text}`"),
        Fallback::Unset { meaning } => meaning.to_owned(),
        Fallback::Required => "must be given".to_owned(),
    }
}
