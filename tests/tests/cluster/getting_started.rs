//! Runs the commands of `docs/getting-started.md` and compares their output with the page. Also checks exactly-once
//! output across both versions of the program.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tidemill::cli::local_cluster::Programs;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::sorted_lines;

const PAGE: &str = include_str!("../../../docs/getting-started.md");
/// The file that the page's `diff` changes, relative to the new crate.
const CHANGED: &str = "src/main.rs";
/// Timeout per command, long enough for the first build to compile all dependencies.
const COMMAND_MAX: Duration = Duration::from_secs(900);

#[tokio::test]
async fn tutorial_commands_deploy_and_upgrade_a_job_exactly_once() -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let shell = Shell::start(scratch.path())?;
    let steps = steps(PAGE)?;
    let (clean_up, steps) = steps.split_last().context("the page has commands")?;
    for step in steps {
        step.run(&shell).await?;
    }
    check_sales(&scratch.path().join("my-job-sales"))?;
    clean_up.run(&shell).await?;
    let left: Vec<_> = std::fs::read_dir(scratch.path())?.collect::<std::io::Result<_>>()?;
    let left: Vec<_> = left.iter().map(std::fs::DirEntry::file_name).filter(|name| name != "home").collect();
    ensure!(left == ["my-job"], "the page leaves more than the job behind: {left:?}");
    Ok(())
}

#[derive(Debug)]
enum TutorialStep {
    /// Commands and their expected output lines.
    Commands { commands: Vec<String>, shown: Vec<String> },
    /// An edit to the program.
    Change { old: String, new: String },
}

impl TutorialStep {
    async fn run(&self, shell: &Shell) -> Result<()> {
        match self {
            Self::Change { old, new } => {
                let file = shell.scratch.join("my-job").join(CHANGED);
                let text = std::fs::read_to_string(&file)?;
                ensure!(text.matches(old).count() == 1, "{CHANGED} has once: {old}");
                Ok(std::fs::write(&file, text.replace(old, new))?)
            }
            Self::Commands { commands, shown } => {
                let (last, before) = commands.split_last().context("a command")?;
                let mut printed = String::new();
                for command in before {
                    printed += &shell.type_in(command)?;
                }
                if last.starts_with("cat ") || last.starts_with("tidemill status ") {
                    // Retry, since the running job may not have reached the expected state.
                    let seen = || async { shell.type_in(last).is_ok_and(|text| shows(&text, shown)).then_some(()) };
                    return poll(&format!("{last} prints {shown:?}"), seen).await;
                }
                printed += &shell.type_in(last)?;
                ensure!(shows(&printed, shown), "{commands:?} prints {shown:?}, not:\n{printed}");
                Ok(())
            }
        }
    }
}

/// Returns whether the `shown` lines appear in order in `printed`. `...` is a wildcard.
fn shows(printed: &str, shown: &[String]) -> bool {
    let fits = |line: &str, shown: &str| {
        let mut rest = line;
        for (index, part) in shown.split("...").enumerate() {
            match rest.find(part) {
                Some(at) if at == 0 || index > 0 => rest = &rest[at + part.len()..],
                Some(_) | None => return false,
            }
        }
        rest.is_empty() || shown.ends_with("...")
    };
    let mut printed = printed.lines();
    shown.iter().all(|shown| printed.any(|line| fits(without_subtask(line), without_subtask(shown))))
}

/// Strips the subtask prefix, which depends on the number of cores.
fn without_subtask(line: &str) -> &str {
    let printed = line.split_once("> ").filter(|(number, _)| number.parse::<u32>().is_ok());
    printed.map_or(line, |(_, record)| record).trim()
}

/// Parses the page's code blocks: `sh` for commands, `text` for their output and `diff` for edits.
fn steps(page: &str) -> Result<Vec<TutorialStep>> {
    let mut steps = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        let Some(kind) = line.strip_prefix("```") else { continue };
        let block: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
        match (kind, steps.last_mut()) {
            ("sh", _) => {
                let commands = block.join("\n").replace("\\\n", "").lines().map(str::to_owned).collect();
                steps.push(TutorialStep::Commands { commands, shown: Vec::new() });
            }
            ("text", Some(TutorialStep::Commands { shown, .. })) => shown.extend(block.into_iter().map(str::to_owned)),
            ("diff", _) => {
                let side = |other: char| -> String {
                    block
                        .iter()
                        .filter(|line| !line.starts_with(other))
                        .map(|line| format!("{}\n", &line[1..]))
                        .collect()
                };
                steps.push(TutorialStep::Change { old: side('+'), new: side('-') });
            }
            (kind, _) => bail!("the test does not know what a reader does with a block of {kind:?}"),
        }
    }
    Ok(steps)
}

/// The shell that the reader types into, in an empty folder.
struct Shell {
    scratch: PathBuf,
    process: Child,
    input: ChildStdin,
    output: Receiver<String>,
    /// Output of all commands so far.
    printed: RefCell<String>,
    /// The last logged command and output, used to suppress duplicates.
    told: RefCell<String>,
}

impl Shell {
    fn start(scratch: &Path) -> Result<Self> {
        let programs = Programs::find()?.coordinator.parent().context("a folder")?.to_owned();
        ensure!(programs.join("tidemill").is_file(), "tidemill is not built: run `make test-all`");
        let path = std::env::join_paths(
            std::iter::once(programs).chain(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())),
        )?;
        // Use a temporary home, but keep the user's toolchain and crate cache.
        let home = std::env::home_dir().context("a home")?;
        let kept = |name: &str, usual: &str| std::env::var_os(name).unwrap_or_else(|| home.join(usual).into());
        let mut process = Command::new("sh")
            .current_dir(scratch)
            .env("PATH", path)
            .env("CARGO_HOME", kept("CARGO_HOME", ".cargo"))
            .env("RUSTUP_HOME", kept("RUSTUP_HOME", ".rustup"))
            .env("HOME", scratch.join("home"))
            .env("CARGO_NET_OFFLINE", "true")
            .env_remove("CARGO_TARGET_DIR")
            .env_remove("TIDEMILL_COORDINATORS")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("start sh")?;
        let input = process.stdin.take().context("a pipe")?;
        let stdout = BufReader::new(process.stdout.take().context("a pipe")?);
        let (line, output) = channel();
        // The thread ends when the shell exits or the test drops the receiver.
        std::thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|text| line.send(text)));
        let scratch = scratch.to_owned();
        Ok(Self { scratch, process, input, output, printed: RefCell::default(), told: RefCell::default() })
    }

    /// Runs a command of the page and returns what it prints.
    fn type_in(&self, command: &str) -> Result<String> {
        let printed = self.run(&self.as_run(command)?)?;
        if command.starts_with("tidemill new ") {
            self.share_target()?;
        }
        Ok(printed)
    }

    /// Adapts a command to the test environment. Commands deviate from the page only here.
    fn as_run(&self, command: &str) -> Result<String> {
        if let Some(package) = command.strip_prefix("cargo install --git URL ") {
            // Use the workspace's built binaries instead of installing.
            check_package(package)?;
            return Ok("true".to_owned());
        }
        let printed = self.printed.borrow();
        // Fill the page's placeholder with the most recently printed coordinator addresses.
        let value = printed.rsplit("TIDEMILL_COORDINATORS=").next();
        let value = value.and_then(|rest| rest.split_whitespace().next()).unwrap_or("...");
        Ok(command.replace("=...", &format!("={value}")).replace("/tmp/", &format!("{}/", self.scratch.display())))
    }

    fn run(&self, command: &str) -> Result<String> {
        const END: &str = "the command has ended with ";
        // Braces avoid a subshell, so `cd` and `export` persist.
        writeln!(&self.input, "{{ {command}\n}} </dev/null 2>&1; echo; echo \"{END}$?\"")?;
        let mut printed = String::new();
        loop {
            let line = self.output.recv_timeout(COMMAND_MAX).with_context(|| format!("{command}: {printed}"))?;
            if let Some(code) = line.strip_prefix(END) {
                let told = format!("$ {command}\n{printed}");
                if self.told.replace(told.clone()) != told {
                    println!("{told}");
                }
                ensure!(!printed.contains("warning"), "{command} warns:\n{printed}");
                ensure!(code == "0", "{command} ends with {code}:\n{printed}");
                return Ok(printed);
            }
            printed += &format!("{line}\n");
            *self.printed.borrow_mut() += &format!("\n{line}");
        }
    }

    /// Gives the new crate a persistent target folder and the workspace's lock file.
    fn share_target(&self) -> Result<()> {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("getting-started");
        std::fs::create_dir_all(&target)?;
        let job = self.scratch.join("my-job");
        std::os::unix::fs::symlink(target, job.join("target"))?;
        std::fs::copy(root().join("Cargo.lock"), job.join("Cargo.lock"))?;
        // Cargo treats each run's job as a new crate, so build outputs would accumulate.
        self.run("cargo clean --quiet --package my-job --manifest-path my-job/Cargo.toml").map(drop)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let cluster = self.scratch.join("my-job-cluster");
        if cluster.exists() {
            // The test has already failed with its own error. Stop the cluster that it left running.
            let _ = self.run(&format!("tidemill cluster stop --dir {}", cluster.display()));
        }
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace")
}

/// Checks that `PACKAGE [--features FEATURE]` names a workspace package with a binary, and its required feature.
fn check_package(wanted: &str) -> Result<()> {
    let mut words = wanted.split_whitespace();
    let name = words.next().context("a package")?;
    let features = words.nth(1);
    let metadata = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()?;
    let metadata: Value = serde_json::from_slice(&metadata.stdout)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == name).with_context(|| format!("no package {name}"))?;
    let mut targets = package["targets"].as_array().into_iter().flatten();
    let program = targets.find(|target| target["kind"][0] == "bin").with_context(|| format!("no program in {name}"))?;
    let needed = program["required-features"].as_array().and_then(|features| features[0].as_str());
    ensure!(features == needed, "{name} needs the feature {needed:?}, not {features:?}");
    Ok(())
}

/// Compares the job's output with the totals of the orders that it read.
fn check_sales(folder: &Path) -> Result<()> {
    let mut written = BTreeMap::new();
    let mut orders = 0;
    let mut versions = [0, 0];
    for line in sorted_lines(folder)? {
        let value: Value = serde_json::from_str(&line)?;
        // The second version writes the average before the rest.
        let (average, sales) = if value.is_array() { (Some(&value[0]), &value[1]) } else { (None, &value) };
        let number = |name: &str| sales[name].as_u64().with_context(|| format!("{name} in {line}"));
        let count = number("orders")?;
        let cents = number("cents")?;
        ensure!(average.is_none_or(|average| *average == cents / count), "{line}");
        let shop = sales["shop"].as_str().context("a shop")?.to_owned();
        let before = written.insert((number("minute")?, shop), (count, cents));
        ensure!(before.is_none(), "written twice: {line}");
        orders += count;
        versions[usize::from(average.is_some())] += 1;
    }
    ensure!(versions.iter().all(|lines| *lines > 0), "both versions have written lines: {versions:?}");
    let mut expected = BTreeMap::new();
    for number in 0..orders {
        let shop = ["harbour", "market", "station"][usize::try_from(number % 3)?].to_owned();
        let (count, cents) = expected.entry((number / 60, shop)).or_insert((0, 0));
        *count += 1;
        *cents += 100 + number * 37 % 900;
    }
    ensure!(written == expected, "written: {written:?}\nexpected: {expected:?}");
    Ok(())
}

#[test]
fn tutorial_output_matcher_honours_order_and_wildcards() {
    let shown = |shown: &[&str]| shows("  a 1 b\nc\n", &shown.iter().map(ToString::to_string).collect::<Vec<_>>());
    assert!(shown(&["a 1 b", "c"]) && shown(&["a ... b"]) && shown(&["a ...", "..."]) && shown(&[]));
    assert!(shows("1> c\n", &["2> c".to_owned()]));
    assert!(!shown(&["c", "a 1 b"]) && !shown(&["a 1"]) && !shown(&["1 b"]) && !shown(&["a ... c"]) && !shown(&["d"]));
}
