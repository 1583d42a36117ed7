//! Follows a page's steps as its reader would. Commands deviate from the page only here.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tidemill_test_servers::{await_cluster_turn, pace, poll};

use super::output::shows;
use super::page::Step;
use super::servers::Servers;
use super::shell::Shell;
use super::{command, crates};

/// The gap between repeats of a command, which leaves the processors to the job.
const REPEAT_GAP: Duration = Duration::from_millis(200);

pub(super) struct Reader {
    shell: Shell,
    servers: Servers,
    /// The values for `export NAME=...`, as commands have most recently printed them.
    values: BTreeMap<String, String>,
    /// The last logged command and output, used to suppress duplicates.
    logged: String,
}

impl Reader {
    pub(super) fn start() -> Result<Self> {
        await_cluster_turn();
        Ok(Self { shell: Shell::start()?, servers: Servers::default(), values: BTreeMap::new(), logged: String::new() })
    }

    /// Returns the folder that stands for `/tmp`.
    pub(super) fn folder(&self) -> &Path {
        self.shell.folder()
    }

    pub(super) async fn follow(&mut self, steps: &[Step]) -> Result<()> {
        for step in steps {
            match step {
                Step::Commands { commands, shown } => self.run_block(commands, shown).await?,
                Step::File { path, text } => {
                    let file = self.shell.current_folder()?.join(self.redirect(path));
                    std::fs::write(file, self.redirect(text))?;
                }
                Step::Edit { old, new } => self.edit(&self.redirect(old), &self.redirect(new))?,
            }
        }
        Ok(())
    }

    async fn run_block(&mut self, commands: &[String], shown: &[String]) -> Result<()> {
        let shown: Vec<String> = shown.iter().map(|line| self.redirect(line)).collect();
        let (last, before) = commands.split_last().context("a command")?;
        let mut earlier = String::new();
        for command in before {
            earlier += &self.type_in(command)?;
        }
        let mut attempt = || {
            let printed = earlier.clone() + &self.type_in(last)?;
            ensure!(shows(&printed, &shown), "the page shows {shown:#?}, but {commands:#?} printed:\n{printed}");
            let warns = printed.lines().any(|line| line.starts_with("warning"));
            let shows_warning = shown.iter().any(|line| line.starts_with("warning"));
            ensure!(!warns || shows_warning, "the page omits a warning of {commands:#?}:\n{printed}");
            Ok(())
        };
        let mut result = attempt();
        if result.is_ok() || !command::may_repeat(last) {
            return result;
        }
        let repeat = async || {
            pace(REPEAT_GAP).await;
            result = attempt();
            result.is_ok().then_some(())
        };
        let waited = poll("the output appears", repeat).await;
        result.and(waited)
    }

    /// Runs a command of the page and returns what it prints.
    fn type_in(&mut self, command: &str) -> Result<String> {
        let filled = self.fill(&self.redirect(command))?;
        let outcome = self.shell.run(&filled)?;
        let entry = format!("$ {filled}\n{}", outcome.printed);
        if entry != self.logged {
            println!("{entry}");
            self.logged = entry;
        }
        match (outcome.succeeded, command::must_fail(command)) {
            (true, true) => bail!("a command succeeded, although the page says that it fails:\n{}", self.logged),
            (false, false) => bail!("a command failed:\n{}", self.logged),
            _ => self.note_values(&outcome.printed),
        }
        if let ["tidemill" | "cargo", "new", name, ..] = command.split_whitespace().collect::<Vec<_>>()[..] {
            crates::share_target(&mut self.shell, name)?;
        }
        Ok(outcome.printed)
    }

    fn redirect(&self, text: &str) -> String {
        text.replace("/tmp/", &format!("{}/", self.folder().display()))
    }

    /// Replaces the placeholders of `export NAME=...`.
    fn fill(&mut self, command: &str) -> Result<String> {
        let mut filled = command.to_owned();
        let assignments = command.strip_prefix("export ").unwrap_or_default().split_whitespace();
        for name in assignments.filter_map(|word| word.strip_suffix("=...")) {
            let value = match self.values.get(name) {
                Some(value) => value.clone(),
                None => self.servers.value(name, &mut self.shell)?,
            };
            filled = filled.replacen(&format!("{name}=..."), &format!("{name}={value}"), 1);
        }
        Ok(filled)
    }

    fn note_values(&mut self, printed: &str) {
        for word in printed.split_whitespace() {
            let assigned = word.split_once('=').filter(|(name, _)| name.starts_with("TIDEMILL_"));
            let dashboard = word.strip_suffix("/ui/").map(|address| ("DASHBOARD", address));
            if let Some((name, value)) = assigned.or(dashboard) {
                self.values.insert(name.to_owned(), value.to_owned());
            }
        }
    }

    fn edit(&mut self, old: &str, new: &str) -> Result<()> {
        let here = self.shell.current_folder()?;
        let mut edits = Vec::new();
        for entry in [here.join("src"), here].iter().flat_map(std::fs::read_dir).flatten() {
            let file = entry?.path();
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            edits.extend(text.matches(old).map(|_| (file.clone(), text.replace(old, new))));
        }
        let [(file, text)] = edits.as_slice() else { bail!("found {} times instead of once:\n{old}", edits.len()) };
        Ok(std::fs::write(file, text)?)
    }
}

#[test]
fn command_must_fail_exactly_if_the_page_says_so() -> Result<()> {
    let mut reader = Reader::start()?;
    for (command, passes) in [("true", true), ("false", false), ("false # fails", true), ("true # fails", false)] {
        assert_eq!(reader.type_in(command).is_ok(), passes, "{command}");
    }
    Ok(())
}
