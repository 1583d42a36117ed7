//! The table of all options for `docs/configuration.md`.

use std::fmt::Write;

use super::flink;
use super::option::{OptionDeclaration, OptionDefault};
use super::options::ALL;

const INTRODUCTION: &str = "\
# Configuration

This page is generated from the table of options in `model/src/config/options.rs` by `make golden`.

The servers, `tidemill run` and `tidemill info` read options from the file given by `--config FILE`. `-D key=value` overrides the file.
The file is TOML, or YAML if its name ends in `.yaml` or `.yml`. Keys may be dotted or nested. All processes may share one file.
Its encoding is UTF-8, or UTF-16 with a byte order mark.
Unknown keys, repeated keys and invalid values are refused. An option without effect causes a warning.

A job's options come from `-D`, else from `--config`, else from its program, else from the leader's configuration.
The leader's job options are thus the cluster's defaults; give all coordinators the same. `execution.state-recovery.path` and `client.*` have no such default.
`tidemill info` ignores these defaults.

Times take a unit (`ms`, `s`, `min`, `h`, `d`) or ISO 8601 (`PT1M`); a bare number is milliseconds.
Memory sizes take `b`, `kb`, `mb`, `gb` or `tb`, which are powers of 1024. Choices ignore letter case, `-` and `_`.
Port 0 lets the system choose a port, which the process prints.

| Key | Type | Default | Read by | Meaning |
| --- | --- | --- | --- | --- |
";

/// Renders the documentation of all options as Markdown.
#[must_use]
pub fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for declaration in ALL {
        let OptionDeclaration { key, kind, .. } = declaration;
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
    page += "\n## Flink's keys\n\nFlink's values, such as `hashmap` and `off`, are accepted too.\n\n| Flink's key | sets |\n| --- | --- |\n";
    page.extend(flink::aliases().map(|(flinks, own)| format!("| `{flinks}` | `{own}` |\n")));
    page += "\n| keys that cause a warning begin with | counterpart |\n| --- | --- |\n";
    page.extend(
        flink::COUNTERPARTS.iter().map(|(starts, advice)| format!("| `{}` | {advice} |\n", starts.join("`, `"))),
    );
    page
}

fn default(declaration: &OptionDeclaration) -> String {
    match declaration.fallback {
        OptionDefault::Value("") => "none".to_owned(),
        OptionDefault::Value(text) => format!("`{text}`"),
        OptionDefault::Unset { meaning } => meaning.to_owned(),
        OptionDefault::Required => "must be given".to_owned(),
    }
}
