//! The program of all jobs: describes the row that its arguments name, and runs it where they say.

use std::cell::Cell;
use std::fmt::Debug;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tidemill::{DataStream, Environment, JobExecutionResult, Pipe, WatermarkStrategy};

use crate::events::{Behind, DISORDER_MS, Event, Events};
use crate::halt::{Halt, Middle};
use crate::rows::row;
use crate::valve::Valve;

/// What the first argument is when this program is a job.
pub(crate) const JOB: &str = "job";

/// The folder of what a row's jobs write, with one for each of the jobs.
pub(crate) const OUTPUT: &str = "output";

/// The job that does what is left after a savepoint; without one, the only job.
pub(crate) const LAST: &str = "last";

/// The file that says how many parts of sources will wait.
pub(crate) const WAITING: &str = "waiting";

/// When a file is complete that appears while the job runs: so that there are several, and none is waited for.
const PART_BYTES: u64 = 2_000;
const PART_INTERVAL: Duration = Duration::from_millis(20);

/// A job that a row describes.
pub(crate) struct Job {
    pub(crate) env: Environment,
    /// Where its input is, and all that is to be seen of it.
    pub(crate) folder: PathBuf,
    pub(crate) middle: Middle,
    /// Which of the row's jobs it is.
    stage: String,
    /// How many parts of sources wait in the middle.
    waiting: Cell<u32>,
}

/// Runs the job that the command line describes: `job ROW FOLDER STAGE MIDDLE`, and Tidemill's own arguments.
///
/// # Errors
///
/// The job did not end well.
pub(crate) fn run() -> Result<()> {
    let env = Environment::from_args()?;
    let [_, name, folder, stage, in_the_middle] = env.args() else {
        bail!("expected `{JOB} ROW FOLDER STAGE MIDDLE`, got {:?}", env.args())
    };
    let middle = Middle::of_name(in_the_middle).with_context(|| format!("what is {in_the_middle:?}?"))?;
    let run = row(name).with_context(|| format!("find row {name:?}"))?.run;
    let folder = folder.into();
    let stage = stage.clone();
    run(&Job { env, folder, middle, stage, waiting: Cell::new(0) })
}

impl Job {
    /// The events, with their times, from a source of this name.
    pub(crate) fn events(&self, name: &str) -> DataStream<impl Pipe<Out = Event> + use<>> {
        let times = WatermarkStrategy::new(|event: &Event| event.time, Behind::by(DISORDER_MS));
        let source = Events { halt: self.halt(name, self.env.parallelism()) };
        self.env.from_source_with_watermarks(source, times).uid(name)
    }

    /// What a source of this name does in the middle, in this many parts.
    pub(crate) fn halt(&self, source: &str, parts: u32) -> Halt {
        self.waiting.set(self.waiting.get() + parts);
        Halt { middle: self.middle, folder: self.folder.clone(), source: source.to_owned() }
    }

    /// The records of a source that cannot wait in the middle, slowly if something is to happen there.
    pub(crate) fn slowly<P: Pipe>(
        &self,
        source: &str,
        records: DataStream<P>,
    ) -> DataStream<impl Pipe<Out = P::Out> + use<P>> {
        records.process(Valve::new(self.halt(source, 1))).uid(&format!("{source}-valve"))
    }

    /// Where files with lines of the result are looked for.
    pub(crate) fn output(&self) -> PathBuf {
        self.folder.join(OUTPUT).join(&self.stage)
    }

    /// Writes records as lines, and runs the job.
    pub(crate) fn write<P: Pipe<Out: Debug>>(&self, results: DataStream<P>) -> Result<()> {
        let lines = results.map(|record| format!("{record:?}")).uid("lines");
        lines.write_as_text(self.output()).uid("output");
        self.run().map(drop)
    }

    /// The same with files that appear while the job runs.
    pub(crate) fn write_in_parts<P: Pipe<Out: Debug>>(&self, results: DataStream<P>) -> Result<()> {
        let lines = results.map(|record| format!("{record:?}")).uid("lines");
        lines.write_as_text(self.output()).uid("output").rolling(PART_BYTES, PART_INTERVAL);
        self.run().map(drop)
    }

    /// Writes lines that the program has itself.
    pub(crate) fn save(&self, lines: &[String]) -> Result<()> {
        fs::create_dir_all(self.output())?;
        Ok(fs::write(self.output().join("saved"), lines.join("\n"))?)
    }

    /// Runs the job.
    pub(crate) fn run(&self) -> Result<JobExecutionResult> {
        fs::write(self.folder.join(WAITING), self.waiting.get().to_string())?;
        Ok(self.env.execute("matrix")?)
    }
}
