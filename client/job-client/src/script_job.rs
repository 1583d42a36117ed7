//! A SQL script's jobs, as command lines of the SQL program.

use std::path::Path;
use std::process::{Command, Stdio};

/// What makes the SQL program run one job of a script on a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptJob {
    /// The job's name.
    pub name: String,
    /// The job's options, as `key=value`.
    pub options: Vec<String>,
    /// The program's own arguments, which hold the plan.
    pub arguments: Vec<String>,
}

impl ScriptJob {
    /// Tells a script from a program, by the ending `.sql`.
    #[must_use]
    pub fn is_script(path: &Path) -> bool {
        path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("sql"))
    }

    /// Lets the SQL program plan a script, with `settings` as its `-D`. Its warnings go to standard error.
    ///
    /// # Errors
    /// The program cannot start, or refuses the script.
    pub fn plan(program: &Path, script: &Path, settings: &[String]) -> Result<Vec<Self>, String> {
        let mut command = Command::new(program);
        command.args(["--print-jobs", "-f"]).arg(script).stderr(Stdio::inherit());
        command.args(settings.iter().flat_map(|setting| ["-D", setting]));
        let output = command.output().map_err(|error| format!("cannot start {}: {error}", program.display()))?;
        if !output.status.success() {
            return Err("the script has no plan; mend the error above".to_owned());
        }
        let mut jobs: Vec<Self> = Vec::new();
        for entry in String::from_utf8_lossy(&output.stdout).split_terminator('\0') {
            match (entry.split_once(' '), jobs.last_mut()) {
                (Some(("job", name)), _) => {
                    jobs.push(Self { name: name.to_owned(), options: Vec::new(), arguments: Vec::new() })
                }
                (Some(("option", option)), Some(job)) => job.options.push(option.to_owned()),
                (Some(("argument", argument)), Some(job)) => job.arguments.push(argument.to_owned()),
                _ => return Err(format!("cannot read the plan of {}; install one release", program.display())),
            }
        }
        Ok(jobs)
    }

    /// Returns what the SQL program prints for [`plan`](Self::plan): entries that end with NUL, which no argument has.
    #[must_use]
    pub fn printed(&self) -> String {
        let options = self.options.iter().map(|option| format!("option {option}\0"));
        let arguments = self.arguments.iter().map(|argument| format!("argument {argument}\0"));
        [format!("job {}\0", self.name)].into_iter().chain(options).chain(arguments).collect()
    }
}
