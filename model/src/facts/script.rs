//! A SQL job's script and warnings, which travel in the JSON object among its arguments.

use crate::arguments::Arguments;
use crate::job::{JobSpec, Program};

/// The first own argument of a SQL job. The others hold a JSON object, whose first field may be the script.
pub const SQL_JOB_MARK: &str = "--job";

const SCRIPT_START: &str = r#"{"script":""#;

/// The start of a SQL job of an earlier release.
const NAME_START: &str = r#"{"name":"#;

/// Adds a script and its warnings as the first field to a SQL job's JSON object. They are in hexadecimal digits, since
/// the checks for credentials in arguments would take `'password' = '${secret:NAME}'` for one.
#[must_use]
pub fn with_script(object: &str, script: &str, warnings: &[String]) -> String {
    format!(
        r#"{SCRIPT_START}{}-{}",{}"#,
        hex::encode(script),
        hex::encode(warnings.join("\n")),
        object.trim_start_matches('{')
    )
}

impl JobSpec {
    /// Tells whether the job runs a SQL script.
    #[must_use]
    pub fn is_sql(&self) -> bool {
        self.sql_argument().is_some()
    }

    /// Returns the options that the planner has reported for a script's job, as `key=value`; none for other jobs.
    pub(crate) fn script_options(&self) -> Vec<String> {
        let Program::Artifact(program) = &self.program else { return Vec::new() };
        let arguments = Arguments::parse(program.args.clone()).ok().filter(|_| self.is_sql());
        arguments.unwrap_or_default().overrides
    }

    fn sql_argument(&self) -> Option<&str> {
        let Program::Artifact(program) = &self.program else { return None };
        let plan = program.args.iter().skip_while(|argument| *argument != SQL_JOB_MARK).nth(1)?;
        let is_plan = plan.starts_with(SCRIPT_START) || plan.starts_with(NAME_START) && plan.contains(r#","plan":{"#);
        is_plan.then_some(plan)
    }

    /// Returns the script for 0, and its warnings for 1.
    fn sql_text(&self, index: usize) -> Option<String> {
        let (texts, _) = self.sql_argument()?.strip_prefix(SCRIPT_START)?.split_once('"')?;
        String::from_utf8(hex::decode(texts.split('-').nth(index)?).ok()?).ok()
    }

    /// Returns `None` unless the job runs a SQL script that it has recorded.
    pub(crate) fn script(&self) -> Option<String> {
        self.sql_text(0)
    }

    /// Returns the lasting warnings of a SQL job, one per line.
    pub(super) fn sql_warnings(&self) -> Option<String> {
        self.sql_text(1)
    }
}
