//! The arguments of `tidemill chaos`, and their placeholders.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use tidemill::submission::ScriptJob;
use tidemill_model::config::{Configuration, EXECUTION_CHECKPOINTING_INTERVAL, Scope, parse_duration};

use super::columns::ColumnRules;
use super::disturbance::ChaosFaultKind;
use crate::binaries::Binaries;

/// Placeholder for a run's empty output folder.
const OUTPUT: &str = "{output}";
/// Placeholder for a run's unique name.
const RUN: &str = "{run}";

/// Options of the job unless the user sets them: faults need frequent checkpoints, and repeated faults a short delay.
const DEFAULTS: [&str; 2] =
    ["execution.checkpointing.interval=200 ms", "restart-strategy.exponential-delay.max-backoff=1 s"];

const HELP: &str = "\
In ARGS, a script and the commands, {output} stands for a new folder, and {run} for a new name that fits a table or topic.

Examples:
  tidemill chaos target/debug/my-job -- input.csv {output}/sums
  tidemill chaos job.sql
  tidemill chaos ./mirror --before 'psql -c \"truncate totals\"' --check 'psql -Atc \"table totals\"'

Exit codes:
  0  the output under faults equals the undisturbed output
  1  it differs, or the job failed under faults
  2  nothing was proven
  3  the test could not run
  64 the command line is wrong";

/// Run a job program undisturbed and under faults on a temporary cluster, and compare the outputs.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP, override_usage = "tidemill chaos [OPTIONS] <PROGRAM> [-- <ARGS>...]")]
pub struct Arguments {
    /// The job program: a path, or a name that is looked up in $PATH. A path that ends in .sql is a script.
    program: PathBuf,
    /// The parallelism of operators that do not set their own.
    #[arg(short, long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(super) parallelism: u32,
    /// An option of the job; may be given several times.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Length of the undisturbed run of a streaming job that does not use its input up sooner.
    #[arg(long, default_value = "30s", value_parser = time)]
    pub(super) time: Duration,
    /// The faults, which come in a seeded order [default: each up to upgrade, once].
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',', ignore_case = true, hide_default_value = true,
          default_values_t = ChaosFaultKind::usual())]
    faults: Vec<ChaosFaultKind>,
    /// Add the faults that slow disks, links and processors down: those from slow-disks on.
    #[arg(long)]
    slow: bool,
    /// Faults to leave out.
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',', ignore_case = true, hide_possible_values = true)]
    pub(super) without: Vec<ChaosFaultKind>,
    /// The seed of the faults [default: random].
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// A shell command whose printed lines are compared instead of {output}. It runs often, so it must only read.
    #[arg(long, value_name = "COMMAND")]
    pub(super) check: Option<String>,
    #[command(flatten)]
    pub(super) columns: ColumnRules,
    /// A shell command that prepares the destination before each run.
    #[arg(long, value_name = "COMMAND")]
    pub(super) before: Option<String>,
    /// A new folder for the report, outputs and logs [default: in the temporary directory].
    #[arg(long, value_name = "FOLDER")]
    pub(super) out: Option<PathBuf>,
    /// Retain the servers' data, all outputs and whole logs, which may take hundreds of megabytes.
    #[arg(long)]
    pub(super) keep_all: bool,
    /// Print the verdict as JSON, and all else to standard error.
    #[arg(long)]
    pub(super) json: bool,
    /// The program's own arguments.
    #[arg(last = true, value_name = "ARGS")]
    pub(super) arguments: Vec<String>,
}

/// Reads a time. A bare number means seconds, as in the harness's other commands.
fn time(text: &str) -> Result<Duration, String> {
    let time = text.parse().map(Duration::from_secs).or_else(|_| parse_duration(text))?;
    let is_usable = (Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&time);
    is_usable.then_some(time).ok_or_else(|| "give a time from 1 s to 1 d".to_owned())
}

impl Arguments {
    /// Refuses arguments that cannot lead to a comparison.
    pub(super) fn check(&self, folder: &Path) -> anyhow::Result<()> {
        let configuration = Configuration::parse(Scope::Job, [], &self.settings(folder))?;
        let interval = configuration.get(&EXECUTION_CHECKPOINTING_INTERVAL).filter(|interval| !interval.is_zero());
        interval.context("cannot pace faults without checkpoints; leave execution.checkpointing.interval out")?;
        self.program()?;
        let script = self.script()?;
        ensure!(
            script.is_none() || self.arguments.is_empty(),
            "a script takes no arguments; put {OUTPUT} into its tables"
        );
        ensure!(!self.faults().is_empty(), "cannot test the program: --without leaves no fault; name fewer");
        ensure!(
            self.check.is_some() || self.arguments.iter().chain(&script).any(|argument| argument.contains(OUTPUT)),
            "cannot find the job's output: no argument has {OUTPUT}; put it where the program expects its output \
             folder, or give --check COMMAND"
        );
        let path = folder.to_str().context("cannot use the folder: its name is not UTF-8; give another by --out")?;
        ensure!(
            is_plain(path) || !self.check.iter().chain(&self.before).any(|command| command.contains(OUTPUT)),
            "cannot put {path} into a command: a shell would split or expand it; give a plainer folder by --out"
        );
        Ok(())
    }

    /// Lists the faults to fire.
    pub(super) fn faults(&self) -> Vec<ChaosFaultKind> {
        let slow = ChaosFaultKind::value_variants().iter().filter(|fault| self.slow && fault.is_slow());
        self.faults.iter().chain(slow).filter(|fault| !self.without.contains(fault)).copied().collect()
    }

    /// Returns the program or script as the user has named it.
    pub(super) fn name(&self) -> String {
        self.program.display().to_string()
    }

    /// Returns the job's options. Unless the user names another folder, checkpoints go to `checkpoints`.
    fn settings(&self, checkpoints: &Path) -> Vec<String> {
        let folder = format!("execution.checkpointing.dir={}", checkpoints.display());
        DEFAULTS.map(str::to_owned).into_iter().chain([folder]).chain(self.settings.clone()).collect()
    }

    /// Returns the script's text, or `None` if the job is a program.
    fn script(&self) -> anyhow::Result<Option<String>> {
        let text = ScriptJob::is_script(&self.program).then(|| std::fs::read_to_string(&self.program)).transpose();
        text.with_context(|| format!("cannot read {}", self.program.display()))
    }

    /// Returns the options and the arguments of one run. The test's options override a script's, whose folder of
    /// checkpoints may be that of a real job.
    pub(super) fn invocation(
        &self,
        checkpoints: &Path,
        output: &Path,
        run: &str,
    ) -> anyhow::Result<(Vec<String>, Vec<String>)> {
        let settings = self.settings(checkpoints);
        let Some(script) = self.script()? else {
            return Ok((settings, self.arguments.iter().map(|it| filled(it, output, run)).collect()));
        };
        let path = output.with_extension("sql");
        let in_quotes = output.to_string_lossy().replace('\'', "''");
        std::fs::write(&path, filled(&script, in_quotes.as_ref(), run))?;
        let mut jobs = ScriptJob::plan(&self.program()?, &path, &[]).map_err(anyhow::Error::msg)?;
        ensure!(jobs.len() == 1, "cannot test a script of {} jobs; put its INSERTs into one STATEMENT SET", jobs.len());
        let job = jobs.remove(0);
        let mut options = Vec::new();
        for option in job.options {
            // An option may have a former key, which would not be overridden.
            let alone = Configuration::parse(Scope::Job, [], std::slice::from_ref(&option));
            options.extend(alone.map_or(vec![option], |alone| alone.job_options()));
        }
        Ok(([options, settings].concat(), job.arguments))
    }

    /// Finds the program, in the current folder before `$PATH`.
    pub(super) fn program(&self) -> anyhow::Result<PathBuf> {
        if ScriptJob::is_script(&self.program) {
            return Binaries::installed("tidemill-sql");
        }
        let is_bare = self.program.parent() == Some(Path::new(""));
        let path = std::env::var_os("PATH").filter(|_| is_bare).unwrap_or_default();
        let folders = [PathBuf::from(".")].into_iter().chain(std::env::split_paths(&path));
        let runs =
            |path: &PathBuf| path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
        let found = folders.map(|folder| folder.join(&self.program)).find(runs);
        found.with_context(|| {
            format!("cannot run {}: it is missing or not executable; name the built program", self.program.display())
        })
    }

    /// Returns the shell command that repeats this test with a seed.
    pub(super) fn command(&self, seed: u64) -> String {
        let mut words = vec![self.name()];
        words.extend(self.slow.then(|| "--slow".to_owned()));
        let mut option = |name: &str, value: String| words.extend([name.to_owned(), value]);
        option("--seed", seed.to_string());
        option("-p", self.parallelism.to_string());
        let (seconds, millis) = (self.time.as_secs(), self.time.as_millis());
        option("--time", if self.time.subsec_millis() == 0 { format!("{seconds}s") } else { format!("{millis}ms") });
        if self.faults != ChaosFaultKind::usual() {
            option("--faults", self.faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
        }
        self.without.iter().for_each(|fault| option("--without", fault.to_string()));
        self.settings.iter().for_each(|setting| option("-D", setting.clone()));
        self.before.iter().for_each(|command| option("--before", command.clone()));
        self.check.iter().for_each(|command| option("--check", command.clone()));
        for (name, columns) in [("--ignore-columns", &self.columns.ignore_columns), ("--key", &self.columns.key)] {
            if !columns.is_empty() {
                option(name, columns.join(","));
            }
        }
        if let Some(separator) = self.columns.separator {
            option("--separator", if separator == '\t' { "tab".to_owned() } else { separator.to_string() });
        }
        words.extend((!self.arguments.is_empty()).then(|| "--".to_owned()).into_iter().chain(self.arguments.clone()));
        let words = shlex::try_join(words.iter().map(String::as_str)).expect("arguments have no zero byte");
        format!("tidemill chaos {words}")
    }
}

/// Tells whether a word means the same to a shell wherever it stands in a user's command.
fn is_plain(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|it| it.is_ascii_alphanumeric() || "/.:@%+,_-=".contains(it))
}

/// Replaces the placeholders in an argument or a command.
pub(super) fn filled(text: &str, output: &Path, run: &str) -> String {
    text.replace(RUN, run).replace(OUTPUT, &output.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCommandLine {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn parse(words: &[&str]) -> Arguments {
        TestCommandLine::parse_from([&["chaos"], words].concat()).arguments
    }

    #[test]
    fn reproduction_command_quotes_user_arguments() {
        let arguments =
            parse(&["./job", "--faults", "Rescale", "--time", "2min", "--check", "echo 'a' b", "--", "", "$x"]);
        let expected =
            r#"tidemill chaos ./job --seed 7 -p 3 --time 120s --faults rescale --check "echo 'a' b" -- '' '$x'"#;
        assert_eq!(arguments.command(7), expected);
        assert!(parse(&["./job", "--time", "1500ms"]).command(7).ends_with("--time 1500ms"));
    }

    #[test]
    fn unusable_arguments_are_refused() {
        let refusal = |words, folder| parse(words).check(Path::new(folder)).expect_err("unusable").to_string();
        assert!(refusal(&["sh", "--", "out"], "/a").contains("no argument has {output}"));
        assert!(refusal(&["sh", "--check", "cat {output}/x"], "/a b").contains("plainer folder"));
        assert!(parse(&["sh", "--", "--to={output}"]).check(Path::new("/a b")).is_ok());
    }
}
